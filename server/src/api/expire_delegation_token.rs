//! ExpireDelegationToken, versions 1 to 2.
//!
//! The response is that of a Kafka broker without delegation tokens.

use super::create_delegation_token::{NO_TIMESTAMP, refusal};
use super::{Broker, RequestContext};
use crate::protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

pub(super) async fn handle(
    _broker: &Broker,
    context: &RequestContext,
    _request: ExpireDelegationTokenRequest,
) -> ExpireDelegationTokenResponse {
    ExpireDelegationTokenResponse {
        error_code: refusal(context).code(),
        expiry_timestamp_ms: NO_TIMESTAMP,
        ..ExpireDelegationTokenResponse::default()
    }
}
