//! Tells deleted topics from those whose creation `recover-quorum` has lost. The objects of the latter stay, as their directories do.
//!
//! The first broker that sees a recovery notes in the store which topics have survived it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use millrace_formats::types::{TimestampMs, TopicId, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::support::is_tiered;
use millrace_store::{Condition, ErrorKind, StoreError};
use serde::{Deserialize, Serialize};

use crate::catalog::Segments;
use crate::{Tiering, TieringError, holder, ownership};

const OBJECT_BYTES_MAX: u64 = 16 << 20;

#[derive(Serialize, Deserialize)]
struct Survivors {
    time_ms: TimestampMs,
    topic_ids: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct LostTopics {
    recovery: Cell<i64>,
    survivors: RefCell<Option<Survivors>>,
    reported: RefCell<BTreeSet<TopicId>>,
}

impl LostTopics {
    /// Loads the survivors of the last recovery before `image`.
    pub async fn refresh(
        &self,
        tiering: &Tiering,
        image: &MetadataImage,
    ) -> Result<(), TieringError> {
        let Tiering { host, store, config, .. } = tiering;
        let id = image.recovery();
        if id == self.recovery.get() {
            return Ok(());
        }
        let tiered = image.topics.iter().filter(|it| is_tiered(&image.configs, &it.name));
        let own = Survivors {
            time_ms: host.wall_ms(),
            topic_ids: tiered.map(|it| it.id.to_string()).collect(),
        };
        let json = serde_json::to_vec(&own).expect("strings and numbers are valid JSON");
        let key = holder::recovery_key(tiering, id);
        ownership::ensure(tiering).await?;
        if let Err(error) = store.put_if(&key, json.into(), Condition::Absent).await
            && error.kind != ErrorKind::Conflict
        {
            return Err(error.into());
        }
        let first = serde_json::from_slice(&store.get(&key, OBJECT_BYTES_MAX).await?.bytes)
            .map_err(|error| {
                StoreError::corrupt(format!(
                    "{} is malformed: {error} (delete it)",
                    config.describe(&key)
                ))
            })?;
        self.survivors.replace(Some(first));
        self.recovery.set(id);
        Ok(())
    }

    /// Whether the segments of an unknown topic stay, because it precedes the recovery and has not survived it.
    pub fn keeps(&self, partition: TopicPartition, segments: &Segments) -> bool {
        let id = partition.topic_id;
        let is_lost = self.survivors.borrow().as_ref().is_some_and(|survivors| {
            !survivors.topic_ids.contains(&id.to_string())
                && segments.finished_from(0).any(|it| it.changed_ms < survivors.time_ms)
        });
        if is_lost && self.reported.borrow_mut().insert(id) {
            tracing::warn!(topic = %segments.topic(), %id,
                "keeping the objects of a topic that recover-quorum has lost: delete its folder in the store if you do not need them");
        }
        is_lost
    }
}
