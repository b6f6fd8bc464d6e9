//! Keeps the keys of the identity providers of OAUTHBEARER listeners up to date.

use std::rc::Rc;
use std::sync::Arc;

use millrace_config::BrokerConfig;
use millrace_config::sasl::Users;

use super::certificates::is_responsible;
use super::{LaunchError, engine_error};
use crate::api::Broker;
use crate::sasl::oauth::key_source::KeySource;

/// How often the broker checks whether a request is due. Milliseconds.
const CHECK_INTERVAL_MS: u64 = 250;

fn sources(config: &BrokerConfig) -> impl Iterator<Item = (&String, &Arc<KeySource>)> {
    config.sasl.listeners.iter().flat_map(|(name, listener)| {
        listener.mechanisms.iter().filter_map(move |mechanism| match &mechanism.users {
            Users::OAuthBearer(verifier) => Some((name, &verifier.keys)),
            Users::Plain(_) | Users::Scram(_) => None,
        })
    })
}

/// Fetches the keys before the shards start, which blocks.
pub(super) fn open(config: &BrokerConfig) -> Result<(), LaunchError> {
    sources(config).try_for_each(|(name, keys)| {
        keys.open().map_err(|cause| {
            engine_error(format!("listener {name}: sasl.oauthbearer.jwks.endpoint.url: {cause}"))
        })
    })
}

/// Shard 0 schedules the later requests, which run on other threads.
pub(super) fn watch(broker: &Rc<Broker>) {
    for (_, keys) in sources(&broker.config).filter(|_| broker.client.shard() == 0) {
        broker.client.env().spawn(refresh(Rc::clone(broker), Arc::clone(keys)));
    }
}

async fn refresh(broker: Rc<Broker>, keys: Arc<KeySource>) {
    let env = broker.client.env();
    let mut last = env.now();
    while is_responsible(&broker) {
        env.sleep_until(env.now().plus_ms(CHECK_INTERVAL_MS)).await;
        if env.now().ms_since(last) >= keys.interval_ms() {
            let keys = Arc::clone(&keys);
            if let Err(error) = env.run_blocking(move || keys.refresh()).await {
                tracing::warn!(%error, "cannot look for new keys of the identity provider");
            }
            last = env.now();
        }
    }
}
