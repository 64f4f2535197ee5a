//! Requests that the client crate cannot send: its `member_list` always requests the local answer, which may be stale,
//! and it does not have `AuthStatus`. It does not expose the token of a user, so these requests get their own. The
//! field numbers are etcd's (`rpc.proto`).

use etcd_client::proto::PbMemberListResponse;
use http::uri::PathAndQuery;
use tonic::client::Grpc;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use crate::transport::Channel;

#[derive(Clone, PartialEq, prost::Message)]
struct MemberListRequest {
    #[prost(bool, tag = "1")]
    linearizable: bool,
}

/// The token that authenticates each request of a user.
pub(super) type Token = MetadataValue<Ascii>;

fn request<T>(message: T, token: Option<Token>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token);
    }
    request
}

#[derive(Clone, PartialEq, prost::Message)]
struct AuthenticateRequest {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    password: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct AuthenticateResponse {
    #[prost(string, tag = "2")]
    token: String,
}

pub(super) async fn authenticate(channel: Channel, name: &str, password: &str) -> Result<Token, Status> {
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.map_err(Status::from_error)?;
    let path = PathAndQuery::from_static("/etcdserverpb.Auth/Authenticate");
    let codec: ProstCodec<AuthenticateRequest, AuthenticateResponse> = ProstCodec::default();
    let message = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    let answer = grpc.unary(Request::new(message), path, codec).await?.into_inner();
    answer.token.parse().map_err(|_| Status::internal("etcd gave a token that cannot be sent"))
}

pub(super) async fn member_list(
    channel: Channel,
    token: Option<Token>,
    linearizable: bool,
) -> Result<PbMemberListResponse, Status> {
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.map_err(Status::from_error)?;
    let path = PathAndQuery::from_static("/etcdserverpb.Cluster/MemberList");
    let request = request(MemberListRequest { linearizable }, token);
    Ok(grpc.unary(request, path, ProstCodec::default()).await?.into_inner())
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct AuthStatusRequest {}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct AuthStatusResponse {
    #[prost(bool, tag = "2")]
    enabled: bool,
    #[prost(uint64, tag = "3")]
    revision: u64,
}

/// Whether users have to authenticate, and the auth revision, which rises with each change of users and roles.
pub(super) async fn auth_status(channel: Channel, token: Option<Token>) -> Result<(bool, u64), Status> {
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.map_err(Status::from_error)?;
    let path = PathAndQuery::from_static("/etcdserverpb.Auth/AuthStatus");
    let codec: ProstCodec<AuthStatusRequest, AuthStatusResponse> = ProstCodec::default();
    let answer = grpc.unary(request(AuthStatusRequest {}, token), path, codec).await?.into_inner();
    Ok((answer.enabled, answer.revision))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn linearizable_is_on_the_wire() {
        assert_eq!(MemberListRequest { linearizable: true }.encode_to_vec(), [0x08, 0x01]);
        assert_eq!(MemberListRequest { linearizable: false }.encode_to_vec(), b"");
    }
}
