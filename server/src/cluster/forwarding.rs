//! Requests that the controllers decide: clients' requests in an envelope with the client's identity (KIP-590), and blocks of producer ids.

use std::net::IpAddr;

use bytes::Bytes;
use millrace_formats::codec::{Message, Reader, Str};
use millrace_formats::message;
use millrace_formats::types::{NodeId, ProducerId};

use super::connection::{NodeError, NodeErrorCause};
use super::controller_channel::{ControllerChannel, Versions};
use crate::protocol::frame::{SIZE_BYTES, request_frame};
use crate::protocol::header::get_response_header;
use crate::protocol::messages::{AllocateProducerIdsRequest, EnvelopeRequest, Request};
use crate::protocol::{ApiKey, ErrorCode};

message! {
    /// An authenticated client, in the format of Kafka's `DefaultKafkaPrincipalBuilder`.
    pub struct PrincipalData(0..=0, flexible 0..) {
        kind: Str,
        name: Str,
        token_authenticated: bool,
    }
}

/// The client on whose behalf a request is forwarded. The controllers check its permissions.
#[derive(Debug, Clone)]
pub struct ForwardedClient {
    /// The user name.
    pub user: Str,
    /// The IP address, if known.
    pub address: Option<IpAddr>,
    /// Whether it has logged in with a delegation token.
    pub is_delegated: bool,
}

impl ForwardedClient {
    /// The client that an envelope names.
    ///
    /// # Errors
    /// The error of the envelope, if the principal is not a user in Kafka's default format, or the address is invalid.
    pub fn of(envelope: &EnvelopeRequest) -> Result<Self, ErrorCode> {
        let bytes = envelope.request_principal.as_ref().filter(|bytes| bytes.starts_with(&[0, 0]));
        let principal = bytes.and_then(|bytes| PrincipalData::from_bytes(0, bytes.slice(2..)).ok());
        let principal = principal.filter(|principal| principal.kind == *"User");
        let principal = principal.ok_or(ErrorCode::PrincipalDeserializationFailure)?;
        let octets = &envelope.client_host_address[..];
        let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
        let address = v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from));
        let address = Some(address.map_err(|_| ErrorCode::InvalidRequest)?);
        Ok(Self { user: principal.name, address, is_delegated: principal.token_authenticated })
    }

    fn principal(&self) -> Bytes {
        let principal = PrincipalData {
            kind: Str::from_static("User"),
            name: self.user.clone(),
            token_authenticated: self.is_delegated,
        };
        let version = 0_i16;
        let data = principal.to_bytes(version).expect("strings have no maximum length");
        [&version.to_be_bytes()[..], &data].concat().into()
    }

    fn address(&self) -> Bytes {
        match self.address {
            Some(IpAddr::V4(address)) => Bytes::copy_from_slice(&address.octets()),
            Some(IpAddr::V6(address)) => Bytes::copy_from_slice(&address.octets()),
            None => Bytes::from_static(&[0; 4]),
        }
    }
}

/// The controllers did not process a request.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ForwardError {
    /// There was no response.
    #[error(transparent)]
    Unavailable(#[from] NodeError),
    /// The controller has rejected the envelope or the request.
    #[error("the controller returned {}", .0.name())]
    Rejected(ErrorCode),
}

impl ForwardError {
    /// The error for the client.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            // The client would not expect an error that concerns this broker and the controller only.
            Self::Rejected(ErrorCode::UnsupportedVersion) => ErrorCode::UnsupportedVersion,
            Self::Rejected(_) => ErrorCode::UnknownServerError,
            Self::Unavailable(_) => ErrorCode::RequestTimedOut,
        }
    }
}

/// The controllers of the cluster, as seen by the request handlers of one shard.
#[derive(Debug)]
pub struct Controllers {
    channel: ControllerChannel,
    node_id: NodeId,
}

impl Controllers {
    /// Sends the requests of this broker over `channel`.
    #[must_use]
    pub const fn new(channel: ControllerChannel, node_id: NodeId) -> Self {
        Self { channel, node_id }
    }

    /// Connects, so that [`Self::versions_of`] knows the versions of the controllers.
    pub async fn connect(&self) {
        if let Err(error) = self.channel.connect_in_advance().await {
            tracing::warn!(%error, "cannot connect to the controllers yet");
        }
    }

    /// The lowest and the highest version that the controllers support, as far as known.
    #[must_use]
    pub fn versions_of(&self, api: ApiKey) -> Option<(i16, i16)> {
        self.channel.versions_of(api)
    }

    /// The same for all APIs.
    pub(crate) fn versions(&self) -> Versions {
        self.channel.versions.borrow().clone()
    }

    /// Uses the versions that another shard has learned, until this one connects.
    pub(crate) fn assume_versions(&self, versions: Versions) {
        self.channel.versions.replace(versions);
    }

    /// Forwards the header and body of a client's request. Returns the header and body of the response.
    ///
    /// # Errors
    /// [`ForwardError`] if the controllers did not process the request.
    pub async fn forward(
        &self,
        request: Bytes,
        client: &ForwardedClient,
    ) -> Result<Bytes, ForwardError> {
        let envelope = EnvelopeRequest {
            request_data: request,
            request_principal: Some(client.principal()),
            client_host_address: client.address(),
        };
        let response = self.channel.call(&envelope).await?;
        let error = ErrorCode::from_code(response.error_code);
        match (error.unwrap_or(ErrorCode::UnknownServerError), response.response_data) {
            (ErrorCode::None, Some(data)) => Ok(data),
            (ErrorCode::None, None) => Err(ForwardError::Rejected(ErrorCode::UnknownServerError)),
            (error, _) => Err(ForwardError::Rejected(error)),
        }
    }

    /// Sends a request on behalf of a client, in a version that the client need not support.
    ///
    /// # Errors
    /// [`ForwardError`] if the controllers did not process the request.
    pub async fn call_for<R: Request>(
        &self,
        request: &R,
        version: i16,
        client: &ForwardedClient,
    ) -> Result<R::Response, ForwardError> {
        let api = R::API;
        let error = |cause| ForwardError::Unavailable(self.channel.error(cause));
        let frame = request_frame(request, version, 0, Some(&self.node_id.to_string()))
            .map_err(|cause| error(NodeErrorCause::Unencodable { api, cause }))?;
        let response = self.forward(frame.into_bytes().slice(SIZE_BYTES..), client).await?;
        let malformed = |cause| error(NodeErrorCause::Malformed { api, cause });
        let mut reader = Reader::trusted(response);
        get_response_header(api, version, &mut reader).map_err(malformed)?;
        R::Response::decode(version, &mut reader).map_err(malformed)
    }

    /// Sends a request with the identity of this broker.
    ///
    /// # Errors
    /// [`ForwardError`] if the controllers did not process the request.
    pub async fn call<R: Request>(&self, request: &R) -> Result<R::Response, ForwardError> {
        Ok(self.channel.call(request).await?)
    }

    /// Reserves producer ids for this broker. Returns the first one and their number.
    ///
    /// # Errors
    /// [`ForwardError`] if the controllers did not process the request.
    pub async fn allocate_producer_ids(
        &self,
        broker_epoch: i64,
    ) -> Result<(ProducerId, i32), ForwardError> {
        let request = AllocateProducerIdsRequest { broker_id: self.node_id, broker_epoch };
        let response = self.channel.call(&request).await?;
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => Ok((response.producer_id_start, response.producer_id_len)),
            error => Err(ForwardError::Rejected(error.unwrap_or(ErrorCode::UnknownServerError))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_is_encoded_like_by_kafka() {
        let client = |address: &str| ForwardedClient {
            user: "bob".into(),
            is_delegated: false,
            address: Some(address.parse().expect("an address")),
        };
        assert_eq!(client("10.1.2.3").principal(), &b"\0\0\x05User\x04bob\0\0"[..]);
        assert_eq!(client("10.1.2.3").address(), &[10, 1, 2, 3][..]);
        assert_eq!(client("::1").address().len(), 16);
    }
}
