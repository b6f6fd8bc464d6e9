//! The requests of the console's users to brokers without MillraceConsole. These see only this broker's principal, so this broker
//! applies the user's ACLs and byte rates.

use millrace_formats::codec::{Message, Reader};
use millrace_metadata::configs::ResourceKind;
use millrace_metadata::quota_kind::QuotaKind;

use crate::api::authorization::Operation::{Describe, DescribeConfigs, Read};
use crate::api::authorization::Resource::{Cluster, Group, Topic};
use crate::api::{Broker, RequestContext};
use crate::fetch_sessions::is_follower;
use crate::protocol::{ApiKey, ErrorCode, messages as m};

/// The last version of Fetch that names its topics.
const FETCH_VERSION_MAX: i16 = 12;

/// Checks that the user gains nothing if this broker sends the request as its own. Fails with `UNSUPPORTED_VERSION` if only the other
/// broker could decide that, or if the request changes something, which its audit log would attribute to this broker.
pub(crate) fn admit_plain(
    broker: &Broker,
    context: &RequestContext,
    body: Reader,
) -> Result<(), ErrorCode> {
    let Some(authorizer) = &broker.authorizer else { return Ok(()) };
    let topic = |operation, name: &str| broker.authorize(context, operation, Topic(name));
    match context.header.api {
        ApiKey::Fetch if context.version() <= FETCH_VERSION_MAX => {
            let request: m::FetchRequest = decode(context, body)?;
            if is_follower(&request) || request.session_id != 0 {
                return Err(ErrorCode::UnsupportedVersion);
            }
            request.topics.iter().try_for_each(|it| topic(Read, &it.topic))
        }
        ApiKey::ListOffsets => {
            let request: m::ListOffsetsRequest = decode(context, body)?;
            request.topics.iter().try_for_each(|it| topic(Describe, &it.name))
        }
        ApiKey::DescribeProducers => {
            let request: m::DescribeProducersRequest = decode(context, body)?;
            request.topics.iter().try_for_each(|it| topic(Read, &it.name))
        }
        ApiKey::DescribeGroups => {
            let request: m::DescribeGroupsRequest = decode(context, body)?;
            request.groups.iter().try_for_each(|it| broker.authorize(context, Describe, Group(it)))
        }
        ApiKey::DescribeConfigs => {
            let request: m::DescribeConfigsRequest = decode(context, body)?;
            request.resources.iter().try_for_each(|it| {
                let kind = ResourceKind(it.resource_type);
                broker.authorize_configs(context, DescribeConfigs, kind, &it.resource_name)
            })
        }
        ApiKey::DescribeLogDirs => broker.authorize(context, Describe, Cluster),
        ApiKey::ListGroups if broker.is_authorized(context, Describe, Cluster) => Ok(()),
        // Their responses name resources that the requests do not.
        ApiKey::OffsetFetch
        | ApiKey::DescribeTransactions
        | ApiKey::ListTransactions
        | ApiKey::ConsumerGroupDescribe
        | ApiKey::ShareGroupDescribe
        | ApiKey::StreamsGroupDescribe
        | ApiKey::DescribeShareGroupOffsets
            if authorizer.is_super_user(&context.peer) =>
        {
            Ok(())
        }
        _ => Err(ErrorCode::UnsupportedVersion),
    }
}

/// Counts the bytes of a request and its response for the user's quotas. Returns how long the user has to pause, in milliseconds.
pub(crate) fn charge_plain(broker: &Broker, context: &RequestContext, bytes: usize) -> u64 {
    let kind = match context.header.api {
        ApiKey::Produce => QuotaKind::Produce,
        ApiKey::Fetch => QuotaKind::Fetch,
        _ => return 0,
    };
    if let Some(rate) = broker.quota(context, kind) {
        broker.throttle(context, kind, rate.record(&broker.client, bytes as f64));
    }
    super::pause_ms(broker.client.env(), &context.peer)
}

fn decode<M: Message>(context: &RequestContext, mut body: Reader) -> Result<M, ErrorCode> {
    M::decode(context.version(), &mut body).map_err(|_| ErrorCode::InvalidRequest)
}
