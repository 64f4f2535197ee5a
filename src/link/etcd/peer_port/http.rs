//! One request of HTTP/1.1 on an open stream.
//!
//! An agent has thousands of probes in flight when all its federations are active. A client of hyper takes 50 KB for
//! each, and the process would keep that memory.

use std::io;

use http::StatusCode;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
};

/// More than any answer needs, in bytes.
const LIMIT: u64 = 1024 * 1024;
/// The request for this path fills a packet, as raft's messages do: a link that loses only large packets must not seem
/// to work.
pub(super) const LARGE_PATH: &str = "/members";
const LARGE: usize = 1_600;
const CLUSTER_ID: &str = "x-etcd-cluster-id";

/// A complete answer.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) cluster_id: Option<u64>,
    pub(super) body: Vec<u8>,
    /// Whether the connection can be used again.
    pub(super) stays_open: bool,
}

/// A `GET`. With a `cluster_id` a member of another cluster refuses.
pub(super) fn request(authority: &str, path: &str, cluster_id: Option<u64>, body: &str) -> String {
    let cluster = cluster_id.map_or_default(|id| format!("{CLUSTER_ID}: {id:x}\r\n"));
    let padding =
        if path == LARGE_PATH { format!("x-padding: {}\r\n", "x".repeat(LARGE)) } else { String::new() };
    format!(
        "GET {path} HTTP/1.1\r\nhost: {authority}\r\n{cluster}{padding}content-length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn invalid(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("no answer of HTTP: {what}"))
}

/// Sends a request, and reads exactly its answer.
pub(super) async fn exchange(
    stream: &mut (impl AsyncBufRead + AsyncWrite + Unpin),
    request: &str,
) -> io::Result<Response> {
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut input = stream.take(LIMIT);
    let (mut response, chunked, length) = parse(&until_empty_line(&mut input).await?)?;
    let body = &mut response.body;
    if chunked {
        loop {
            let mut line = Vec::new();
            input.read_until(b'\n', &mut line).await?;
            match httparse::parse_chunk_size(&line).map_err(invalid)? {
                httparse::Status::Complete((_, 0)) => break,
                httparse::Status::Complete((_, size)) => exactly(&mut input, size, body).await?,
                httparse::Status::Partial => return Err(io::ErrorKind::UnexpectedEof.into()),
            }
            input.read_exact(&mut [0; 2]).await?;
        }
        until_empty_line(&mut input).await?;
    } else {
        exactly(&mut input, length.ok_or_else(|| invalid("it has no length"))?, body).await?;
    }
    Ok(response)
}

/// The answer without its body, whether that comes in chunks, and its length.
fn parse(head: &[u8]) -> io::Result<(Response, bool, Option<u64>)> {
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut parsed = httparse::Response::new(&mut headers);
    parsed.parse(head).map_err(invalid)?;
    let header = |name: &str| {
        let found = parsed.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
        std::str::from_utf8(found.value).ok()
    };
    let response = Response {
        status: StatusCode::from_u16(parsed.code.unwrap_or_default()).map_err(invalid)?,
        cluster_id: header(CLUSTER_ID).and_then(|text| u64::from_str_radix(text, 16).ok()),
        body: Vec::new(),
        stays_open: header("connection") != Some("close"),
    };
    let length = header("content-length").and_then(|text| text.parse().ok());
    Ok((response, header("transfer-encoding") == Some("chunked"), length))
}

async fn until_empty_line(input: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut lines = Vec::new();
    loop {
        match input.read_until(b'\n', &mut lines).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            1 | 2 => return Ok(lines),
            _ => {}
        }
    }
}

async fn exactly(input: &mut (impl AsyncRead + Unpin), length: u64, body: &mut Vec<u8>) -> io::Result<()> {
    let read = input.take(length).read_to_end(body).await?;
    if read as u64 == length { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The answer, and what is left unread, if it arrives byte by byte.
    async fn read(text: &str) -> io::Result<(Response, String)> {
        let input = tokio::io::BufReader::with_capacity(1, text.as_bytes());
        let (mut stream, mut rest) = (tokio::io::join(input, tokio::io::sink()), String::new());
        let response = exchange(&mut stream, "").await?;
        stream.read_to_string(&mut rest).await.map(|_| (response, rest))
    }

    #[tokio::test]
    async fn an_answer_is_read_to_its_end_and_no_part_of_one_counts() {
        for framed in [
            "Content-Length: 5\r\n\r\nhello",
            "Transfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n",
        ] {
            let text = format!("HTTP/1.1 200 OK\r\nX-Etcd-Cluster-Id: 1f\r\n{framed}");
            let whole = Response {
                status: StatusCode::OK,
                cluster_id: Some(31),
                body: "hello".into(),
                stays_open: true,
            };
            assert_eq!(read(&format!("{text}next")).await.unwrap(), (whole, "next".into()));
            for end in 0..text.len() - 1 {
                assert!(read(&text[..end]).await.is_err(), "{:?}", &text[..end]);
            }
        }
    }

    #[tokio::test]
    async fn an_answer_cannot_be_endless() {
        let body = "x".repeat(2 << 20);
        assert!(
            read(&format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())).await.is_err()
        );
        assert!(read(&body).await.is_err());
    }
}
