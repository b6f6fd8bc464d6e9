//! Gives the bucket of tiered storage to a restored, recovered or copied cluster, which leaves it alone until then.

use std::time::Duration;

use millrace_config::BrokerConfig;
use millrace_formats::types::TimestampMs;
use millrace_store::{Condition, StoreClient, StoreConfig};
use millrace_tiering::checkpoint::format::{Content, ObjectName, folder};
use millrace_tiering::holder::{Claim, Holder};
use millrace_tiering::ownership::Owner;

use crate::backup::output::sleep;
use crate::bucket_restore::{RestoreError, SILENT_INTERVALS_MIN, tiering_of};
use crate::directory::random_uuid;

/// What the store has, before anything is changed.
pub struct TakeOver {
    /// The bucket and the prefix.
    pub location: String,
    /// When a cluster with this id has last shown that it runs.
    pub last_write_ms: Option<TimestampMs>,
    /// Why the operator has to insist.
    pub objection: Option<String>,
    claim: Claim,
    store: StoreClient,
    config: StoreConfig,
    owner: Owner,
    has_owner: bool,
    condition: Condition,
}

impl TakeOver {
    /// Reads the store.
    ///
    /// # Errors
    /// The store has failed, or belongs to a cluster with another id.
    pub async fn examine(
        config: &BrokerConfig,
        claim: Claim,
        now_ms: TimestampMs,
    ) -> Result<Self, RestoreError> {
        let tiering = tiering_of(config)?;
        let (store, config) = (StoreClient::start(&tiering.store)?, tiering.store.clone());
        let (prefix, id, location) = (&config.key_prefix, &claim.cluster_id, config.location());
        let found = Owner::read(&store, prefix).await?.map(|(owner, _)| owner);
        if let Some(other) = found.as_ref().filter(|it| it.cluster_id != *id) {
            return Err(RestoreError::Refused(format!(
                "{location} belongs to cluster {}, and not to {id}: check the claim, the bucket and rsm.config.key.prefix",
                other.cluster_id.escape_debug()
            )));
        }
        let (holder, condition) = Holder::read(&store, prefix, id).await?;
        let names = ObjectName::list(&store, &folder(prefix, id)).await?;
        let rounds =
            names.iter().filter(|it| it.content == Content::Checkpoint).map(|it| it.number);
        let last_write_ms = rounds.chain(holder.map(|it| it.time_ms)).filter(|it| *it > 0).max();
        let interval_ms = tiering.settings.checkpoint_interval_ms.cast_signed();
        let age_ms = last_write_ms.map(|it| now_ms.saturating_sub(it));
        let objection = match age_ms.filter(|it| it / SILENT_INTERVALS_MIN < interval_ms) {
            Some(age_ms) => Some(format!(
                "the original may still run, because it has written to {location} {} s ago: stop it and wait",
                age_ms / 1000
            )),
            None => found.is_none().then(|| format!(
                "no cluster owns {location}, so records that were uploaded elsewhere stay unreadable: check the bucket and \
                 rsm.config.key.prefix"
            )),
        };
        let has_owner = found.is_some();
        let owner = found.unwrap_or_else(|| Owner::new(id, &tiering.settings));
        Ok(Self {
            location,
            last_write_ms,
            objection,
            claim,
            store,
            config,
            owner,
            has_owner,
            condition,
        })
    }

    /// Stops the writes of the previous holder, and then admits the new one.
    ///
    /// # Errors
    /// The store has failed, or a broker or another command has changed the holder meanwhile. The command can be repeated.
    pub async fn execute(self) -> Result<(), RestoreError> {
        let Self { claim, store, config, owner, mut condition, .. } = self;
        let place = (config.key_prefix.as_str(), claim.cluster_id.as_str());
        let holder = Holder::taking_over(&claim, random_uuid().0 as u64);
        store.check().await?;
        if self.has_owner {
            let vacant = Holder { recovery: -1, ..Holder::default() };
            condition = vacant.write(&store, place, condition).await?;
            sleep(Duration::from_millis(owner.lease_ms));
        }
        holder.write(&store, place, condition).await?;
        if !self.has_owner {
            owner.write(&store, place.0, Condition::Absent).await?;
        }
        Ok(())
    }
}
