//! Provides the state with which a follower continues at the end of a remote segment.

use std::rc::Rc;
use std::sync::Arc;

use millrace_engine::partition::epochs::LeaderEpochs;
use millrace_engine::shard::tiering::Rebuild;
use millrace_formats::types::{Offset, TopicPartition};

use crate::catalog::{self, RemoteSegment};
use crate::{Tiering, TieringError};

impl Tiering {
    /// `follower.fetch.last.tiered.offset.enable`.
    pub fn follower_skips_uploaded(&self) -> bool {
        self.host.settings().follower_skips_uploaded
    }

    /// The segments of any history that contain `offset` or end there, by their ends.
    pub async fn segments_at(
        self: &Rc<Self>,
        id: TopicPartition,
        offset: Offset,
    ) -> Result<Vec<Arc<RemoteSegment>>, TieringError> {
        let segments = self.catalog.current(id).await?;
        let mut found = Vec::from_iter(
            segments.finished_from(offset - 1).take_while(|it| it.start <= offset).map(Arc::new),
        );
        if found.is_empty() {
            catalog::recover(self, id, offset - 1..offset);
        }
        found.sort_by_key(|it| it.end);
        Ok(found)
    }

    /// Downloads the leader epochs and the producers at the end of a segment.
    pub async fn state_after(
        &self,
        id: TopicPartition,
        topic: &str,
        segment: &RemoteSegment,
        log_start: Offset,
    ) -> Result<Rebuild, TieringError> {
        let mut claim = self.reads.layouts.claim();
        claim.resize(0).await;
        let indexes = self.download_indexes(id, topic, segment, &mut claim).await?;
        let key = self.config.describe(&indexes.log_key);
        let corrupt = |file| TieringError::Corrupt(format!("the {file} of {key} is corrupt"));
        let text = indexes.files.leader_epoch.as_ref().and_then(|file| str::from_utf8(file).ok());
        let epochs = text.and_then(|text| LeaderEpochs::from_text(text).ok());
        // Kafka's uploads have no checksums, but the catalog repeats the last epochs.
        let agrees = |epochs: &LeaderEpochs| {
            let mut own = segment.epochs.iter().rev().filter(|it| it.start_offset < segment.end);
            own.next().is_none_or(|last| {
                epochs.epoch_of(segment.end - 1).is_none_or(|epoch| epoch == last.epoch)
            })
        };
        let mut epochs = epochs.filter(agrees).ok_or_else(|| corrupt("list of leader epochs"))?;
        epochs.truncate_end(segment.end);
        epochs.truncate_start(log_start);
        let snapshot =
            indexes.files.producer_snapshot.as_ref().ok_or_else(|| corrupt("producer snapshot"))?;
        self.stats.borrow_mut().rebuilds += 1;
        Ok(Rebuild {
            log_start,
            offset: segment.end,
            epochs,
            producer_snapshot: snapshot.to_vec().into(),
        })
    }
}
