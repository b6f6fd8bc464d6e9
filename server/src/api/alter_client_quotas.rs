//! AlterClientQuotas, versions 0 to 1.
//!
//! Not supported: client quotas. Setting one fails with `UNSUPPORTED_VERSION`. On a single node, removing one succeeds, as in
//! Kafka if there is none. In a cluster it fails, too, because brokers of Apache Kafka would continue to enforce the quota.

use millrace_engine::io::Env;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::alter_client_quotas::AlterClientQuotasResponseEntry;
use crate::protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};

pub(super) async fn handle<E: Env>(
    broker: &Broker<E>,
    context: &RequestContext,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let authorization = broker.authorize(context, Operation::AlterConfigs, Resource::Cluster);
    let entries = request.entries.into_iter().map(|entry| {
        let error = match authorization {
            Err(error) => error.into(),
            Ok(()) if broker.controllers.is_none() && entry.ops.iter().all(|op| op.remove) => {
                ApiError::NONE
            }
            Ok(()) => {
                let message = "Client quotas are not supported.";
                ApiError::with_message(ErrorCode::UnsupportedVersion, message)
            }
        };
        AlterClientQuotasResponseEntry {
            error_code: error.code,
            error_message: error.message,
            entity: entry.entity,
        }
    });
    AlterClientQuotasResponse { entries: entries.collect(), ..AlterClientQuotasResponse::default() }
}
