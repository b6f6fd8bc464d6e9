//! Keeps a broker out whose node id is in use, so that it cannot take that id while its owner restarts.

use std::sync::Arc;

use millrace_config::BrokerConfig;
use millrace_engine::boot::cluster::JoinCluster;
use millrace_engine::boot::{METADATA_DIR, refused_node};
use millrace_io::Env;
use millrace_metadata::record::Endpoint;

use super::connection::{HostPort, resolve};
use super::lifecycle::JoinError;
use super::probe::{Probe, probe};

/// How long to wait for a connection to the owner of the id. Milliseconds.
const PROBE_TIMEOUT_MS: u64 = 3_000;

/// Records the refusal of `join` if the owner of the id listens at another address. The time that the broker has waited proves nothing,
/// because the controllers decide how long the session of its last process lasts. A controller in the same process is refused earlier,
/// and records that itself.
pub(crate) fn remember_refusal(
    join: JoinCluster,
    config: Arc<BrokerConfig>,
    endpoints: Vec<Endpoint>,
) -> JoinCluster {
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
                config.log_dirs.first().filter(|_| is_proven && !config.mode().has_controller())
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

async fn is_listening(env: &Env, endpoints: &[Endpoint]) -> bool {
    for endpoint in endpoints {
        let address = HostPort { host: endpoint.host.to_string(), port: endpoint.port };
        for address in resolve(env, &address).await.unwrap_or_default() {
            if probe(env, address, PROBE_TIMEOUT_MS).await == Probe::Accepted {
                return true;
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use millrace_config::{HostEnvironment, load};
    use millrace_engine::boot::cluster::JoinContext;
    use millrace_engine::rpc::BrokerIdentity;
    use millrace_metadata::MetadataImage;
    use millrace_metadata::image_builder::ImageBuilder;
    use millrace_metadata::record::RegisterBroker;

    use super::*;
    use crate::cluster::test_node::{client_of, on_shard, start_node};

    const PROPERTIES: &str = "process.roles=broker\nnode.id=4\ncontroller.listener.names=CONTROLLER\nlog.dirs=/data\n\
                              listeners=PLAINTEXT://127.0.0.1:9092\ncontroller.quorum.bootstrap.servers=127.0.0.1:1\n";

    /// Whether a join that fails with `error` is refused for good.
    fn stays_refused(error: JoinError, is_listening: bool, is_own_address: bool) -> bool {
        on_shard(move |env| async move {
            let host = HostEnvironment { cores: 1, host_name: None };
            let config = Arc::new(load(PROPERTIES.as_bytes(), &[], &host).unwrap().config);
            let dir = config.log_dirs[0].join(METADATA_DIR);
            env.create_dir(&config.log_dirs[0]).await.unwrap();
            let port = if is_listening { start_node(&env, |_, _| None).await.port } else { 2 };
            let end_points =
                vec![Endpoint { host: "127.0.0.1".into(), port, ..Endpoint::default() }];
            let own = if is_own_address { end_points.clone() } else { Vec::new() };
            let (client, mut builder) =
                (client_of(&env), ImageBuilder::new(&MetadataImage::default()));
            builder
                .apply(RegisterBroker { broker_id: 4, end_points, ..Default::default() }.into())
                .unwrap();
            client.set_image(Arc::new(builder.image().clone()));
            let context = JoinContext {
                identity: BrokerIdentity {
                    cluster_id: "mine".to_owned(),
                    log_dirs: client.log_dirs().clone(),
                },
                previous_broker_epoch: -1,
                flushed_broker_epoch: -1,
                disk_epoch: -1,
            };
            let join: JoinCluster = Box::new(|_, _| Box::pin(async { Err(error.into()) }));
            remember_refusal(join, config, own)(client, context).await.unwrap_err();
            refused_node::find(&env, &dir, 4).await.unwrap().is_some()
        })
    }

    #[test]
    fn a_broker_stays_refused_only_if_the_owner_of_its_id_listens_elsewhere() {
        let duplicate = || JoinError::NodeIdInUse { node_id: 4 };
        assert!(stays_refused(duplicate(), true, false));
        assert!(!stays_refused(duplicate(), false, false));
        assert!(!stays_refused(duplicate(), true, true));
        assert!(!stays_refused(JoinError::Stopped, true, false));
    }
}
