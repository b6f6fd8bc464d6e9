//! Keeps a broker out whose node id is in use, so that it cannot take that id while its owner restarts.

use std::sync::Arc;

use millrace_engine::boot::cluster::JoinCluster;
use millrace_engine::boot::{METADATA_DIR, refused_node};
use millrace_engine::io::Env;
use millrace_engine::metadata::record::Endpoint;

use super::lifecycle::JoinError;
use crate::config::BrokerConfig;

/// The owner of the id is alive if the broker has waited for this many sessions, because a new active controller begins each one again.
const SESSIONS_MIN: u64 = 4;

/// Records the refusal of `join`, unless the registration may be that of this broker's last process. A controller in the same process
/// is refused earlier, and records that itself.
pub(crate) fn remember_refusal<E: Env>(
    join: JoinCluster<E>,
    config: Arc<BrokerConfig>,
    endpoints: Vec<Endpoint>,
) -> JoinCluster<E> {
    Box::new(move |client, context| {
        Box::pin(async move {
            let Err(error) = join(client.clone(), context).await else { return Ok(()) };
            let is_duplicate = matches!(error.downcast_ref(), Some(JoinError::NodeIdInUse { .. }));
            let has_waited = config.cluster.as_ref().is_some_and(|it| {
                it.registration_timeout_ms / SESSIONS_MIN >= it.session_timeout_ms
            });
            let is_elsewhere = client.image().cluster.broker(config.node_id).is_some_and(|owner| {
                let is_shared = |own: &Endpoint| {
                    owner.endpoints.iter().any(|it| (&it.host, it.port) == (&own.host, own.port))
                };
                !endpoints.iter().any(is_shared)
            });
            let is_proven = is_duplicate && has_waited && is_elsewhere;
            let Some(first) =
                config.log_dirs.first().filter(|_| is_proven && config.controller.is_none())
            else {
                return Err(error);
            };
            let (dir, reason) = (first.join(METADATA_DIR), error.to_string());
            match refused_node::record(client.env(), &dir, config.node_id, &reason).await {
                Ok(()) => Err(refused_node::message(&dir, &reason).into()),
                Err(failure) => Err(format!("{reason} (cannot record this: {failure})").into()),
            }
        })
    })
}
