//! DescribeDelegationToken, versions 1 to 3.
//!
//! The response is that of a Kafka broker without delegation tokens.

use super::create_delegation_token::refusal;
use super::{Broker, RequestContext};
use crate::protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};

pub(super) async fn handle(
    _broker: &Broker,
    context: &RequestContext,
    _request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse {
        error_code: refusal(context).code(),
        ..DescribeDelegationTokenResponse::default()
    }
}
