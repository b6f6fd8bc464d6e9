//! The SASL state of a connection, without I/O: the first authentication, and its renewals (KIP-368).
//!
//! Other requests may be in flight when a renewal begins. No further ones may be sent until it is complete.

use std::time::{Duration, Instant};

use bytes::Bytes;
use millrace_formats::codec::{Message, Reader};
use millrace_protocol::frame::request_frame;
use millrace_protocol::header::get_response_header;
use millrace_protocol::messages::{Request, SaslAuthenticateRequest, SaslHandshakeRequest};
use millrace_security::sasl::client::{Authentication, Login, LoginError, Next};

use crate::clock::now;

/// Tells the responses of SASL from the others. Kafka's client reserves it too.
const CORRELATION_ID: i32 = i32::MAX;
const HANDSHAKE_VERSION: i16 = 1;

enum Stage {
    /// With the time of the next authentication.
    Idle(Option<Instant>),
    Handshake(Authentication),
    Exchange(Authentication),
}

/// The SASL state of a connection.
pub struct SaslSession {
    login: Login,
    /// Of the broker.
    address: String,
    client_id: String,
    /// Of SaslAuthenticate.
    version: i16,
    stage: Stage,
}

impl SaslSession {
    pub(crate) fn new(login: Login, address: String, client_id: String, version: i16) -> Self {
        Self { login, address, client_id, version, stage: Stage::Idle(Some(now())) }
    }

    /// Whether an authentication has begun and has not succeeded yet.
    pub fn is_authenticating(&self) -> bool {
        !matches!(self.stage, Stage::Idle(_))
    }

    /// Begins an authentication if the next request needs one. Returns the frame to send.
    pub fn begin_if_due(&mut self) -> Result<Option<Bytes>, LoginError> {
        if !matches!(self.stage, Stage::Idle(Some(due)) if due <= now()) {
            return Ok(None);
        }
        let authentication = Authentication::new(&self.login, &self.address);
        let request = authentication.handshake_request();
        self.stage = Stage::Handshake(authentication);
        self.encode(&request, HANDSHAKE_VERSION).map(Some)
    }

    /// Whether a response, without its length, belongs to [`advance`](Self::advance).
    pub fn expects(&self, response: &[u8]) -> bool {
        self.is_authenticating() && response.starts_with(&CORRELATION_ID.to_be_bytes())
    }

    /// Processes a response. Returns the next frame to send, or `None` when the client is authenticated.
    pub fn advance(&mut self, response: &[u8]) -> Result<Option<Bytes>, LoginError> {
        let next = match &mut self.stage {
            Stage::Idle(_) => return Ok(None),
            Stage::Handshake(authentication) => {
                authentication.after_handshake(&decode::<SaslHandshakeRequest>(
                    response,
                    HANDSHAKE_VERSION,
                )?)?
            }
            Stage::Exchange(authentication) => {
                authentication
                    .after_response(&decode::<SaslAuthenticateRequest>(response, self.version)?)?
            }
        };
        match next {
            Next::Send(request) => {
                self.stage = match std::mem::replace(&mut self.stage, Stage::Idle(None)) {
                    Stage::Handshake(authentication) => Stage::Exchange(authentication),
                    stage => stage,
                };
                self.encode(&request, self.version).map(Some)
            }
            Next::Done { renew_after_ms } => {
                let due =
                    renew_after_ms.and_then(|ms| now().checked_add(Duration::from_millis(ms)));
                self.stage = Stage::Idle(due);
                Ok(None)
            }
        }
    }

    fn encode<R: Request>(&self, request: &R, version: i16) -> Result<Bytes, LoginError> {
        let frame = request_frame(request, version, CORRELATION_ID, Some(&self.client_id));
        let frame =
            frame.map_err(|error| LoginError(format!("cannot encode {}: {error}", R::API)))?;
        Ok(frame.into_bytes())
    }
}

fn decode<R: Request>(frame: &[u8], version: i16) -> Result<R::Response, LoginError> {
    let mut reader = Reader::trusted(Bytes::copy_from_slice(frame));
    get_response_header(R::API, version, &mut reader)
        .and_then(|_| R::Response::decode(version, &mut reader))
        .map_err(|error| LoginError(format!("the response to {} is malformed: {error}", R::API)))
}
