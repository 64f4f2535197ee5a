//! One request and its answer on an HTTP/2 connection, with the body types of tonic.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::poll_fn;
use h2::client::SendRequest;
use h2::{Reason, RecvStream, SendStream};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Frame};
use hyper::rt::Executor as _;
use hyper_util::rt::TokioExecutor;
use tonic::Status;
use tonic::body::Body;

use super::channel::Call;

/// Sends a request; returns with the head of the answer. Dropped before that, it cancels the call.
pub(super) async fn exchange(
    sender: &mut SendRequest<Bytes>,
    request: Request<Body>,
    call: Call,
) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let empty = body.is_end_stream();
    let (answer, stream) = sender.send_request(Request::from_parts(head, ()), empty).map_err(lost)?;
    if !empty {
        let mut sending = Box::pin(send(body, stream));
        // Most bodies are one message, which is sent by now. Others continue in parallel, and end with the stream.
        if futures::poll!(&mut sending).is_pending() {
            TokioExecutor::new().execute(sending);
        }
    }
    let answer = answer.await.map_err(lost)?;
    Ok(answer.map(|stream| Body::new(Answer { stream, trailers: false, _call: call })))
}

/// The status for a broken stream. Whether the server has acted on the request is not known.
fn lost(error: h2::Error) -> Status {
    if error.is_io() {
        Status::unavailable(format!("the connection broke: {error}"))
    } else {
        Status::from_error(error.into())
    }
}

async fn send(mut body: Body, mut stream: SendStream<Bytes>) {
    loop {
        let frame = tokio::select! {
            frame = body.frame() => frame,
            // The server does not need the rest.
            _ = poll_fn(|cx| stream.poll_reset(cx)) => return,
        };
        let end = frame.is_none() || body.is_end_stream();
        let data = match frame {
            Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
            Some(Err(_)) => return stream.send_reset(Reason::CANCEL),
            None => Bytes::new(),
        };
        if !push(data, end, &mut stream).await || end {
            return;
        }
    }
}

/// Sends as much as the server accepts, and waits until it accepts more; false if the stream has ended.
async fn push(mut data: Bytes, end: bool, stream: &mut SendStream<Bytes>) -> bool {
    while !data.is_empty() {
        stream.reserve_capacity(data.len());
        let room = match stream.capacity() {
            0 => match poll_fn(|cx| stream.poll_capacity(cx)).await {
                Some(Ok(room)) => room,
                Some(Err(_)) | None => return false,
            },
            room => room,
        };
        let part = data.split_to(room.min(data.len()));
        if stream.send_data(part, end && data.is_empty()).is_err() {
            return false;
        }
        if data.is_empty() {
            return true;
        }
    }
    !end || stream.send_data(data, true).is_ok()
}

/// The body of an answer.
struct Answer {
    stream: RecvStream,
    /// Whether only the trailers are left.
    trailers: bool,
    _call: Call,
}

impl HttpBody for Answer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.trailers {
            match ready!(self.stream.poll_data(cx)) {
                Some(Ok(data)) => {
                    // A slow reader receives no more than the window. An error only means that the stream has ended.
                    let _ = self.stream.flow_control().release_capacity(data.len());
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                Some(Err(error)) => return Poll::Ready(Some(Err(lost(error)))),
                None => self.trailers = true,
            }
        }
        let trailers = ready!(self.stream.poll_trailers(cx)).map_err(lost);
        Poll::Ready(trailers.transpose().map(|trailers| trailers.map(Frame::trailers)))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }
}
