//! Keeps a broker out whose node id is in use, so that it cannot take that id while its owner restarts.

use std::sync::Arc;

use millrace_engine::boot::cluster::JoinCluster;
use millrace_engine::boot::{METADATA_DIR, refused_node};
use millrace_engine::io::Env;
use millrace_engine::metadata::record::Endpoint;

use super::connection::{HostPort, resolve};
use super::lifecycle::JoinError;
use crate::config::BrokerConfig;
use crate::event::race;

/// How long to wait for a connection to the owner of the id. Milliseconds.
const PROBE_TIMEOUT_MS: u64 = 3_000;

/// Records the refusal of `join` if the owner of the id listens at another address. The time that the broker has waited proves nothing,
/// because the controllers decide how long the session of its last process lasts. A controller in the same process is refused earlier,
/// and records that itself.
pub(crate) fn remember_refusal<E: Env>(
    join: JoinCluster<E>,
    config: Arc<BrokerConfig>,
    endpoints: Vec<Endpoint>,
) -> JoinCluster<E> {
    Box::new(move |client, context| {
        Box::pin(async move {
            let Err(error) = join(client.clone(), context).await else { return Ok(()) };
            let is_duplicate = matches!(error.downcast_ref(), Some(JoinError::NodeIdInUse { .. }));
            let owner =
                client.image().cluster.broker(config.node_id).map(|it| it.endpoints.clone());
            let is_shared = |theirs: &Endpoint| {
                endpoints.iter().any(|own| (&own.host, own.port) == (&theirs.host, theirs.port))
            };
            let owner = owner.filter(|owner| is_duplicate && !owner.iter().any(is_shared));
            let is_proven = is_listening(client.env(), &owner.unwrap_or_default()).await;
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

async fn is_listening<E: Env>(env: &E, endpoints: &[Endpoint]) -> bool {
    for endpoint in endpoints {
        let address = HostPort { host: endpoint.host.to_string(), port: endpoint.port };
        let connect = async {
            for address in resolve(env, &address).await.unwrap_or_default() {
                if env.connect(address).await.is_ok() {
                    return true;
                }
            }
            false
        };
        let timeout = async {
            env.sleep_until(env.now().plus_ms(PROBE_TIMEOUT_MS)).await;
            false
        };
        if race(connect, timeout).await {
            return true;
        }
    }
    false
}
