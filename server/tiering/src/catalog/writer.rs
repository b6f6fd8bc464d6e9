//! Writes to `__remote_log_metadata`. A change counts when it has been read back, because the records of other brokers may precede it.
//!
//! No append is repeated, and one that has failed may still take effect.

use std::rc::Rc;

use bytes::Bytes;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::{Nanos, TopicPartition, Uuid};

use super::consumer::Consumer;
use super::record::{Change, PartitionKey, UpdateRecord, started_value};
use super::{Catalog, RemoteSegment, SegmentState};
use crate::TieringError;

/// Keeps batches far below the default of `max.message.bytes`.
const UPDATES_PER_BATCH: usize = 128;

impl Catalog {
    /// Records that the upload of a segment starts.
    pub async fn add(
        self: &Rc<Self>,
        partition: TopicPartition,
        topic: &str,
        segment: &RemoteSegment,
    ) -> Result<(), TieringError> {
        self.check_memory(self.memory_bytes_max() / 2).map_err(TieringError::Catalog)?;
        let consumer = self.loaded_consumer(partition).await?;
        self.write(&consumer, &[started_value(PartitionKey::new(partition, topic), segment)])
            .await?;
        expect_state(&consumer, partition, segment.id, SegmentState::CopyStarted)
    }

    /// Records that all objects of a segment exist. Fails if its deletion has started first.
    pub async fn finish(
        self: &Rc<Self>,
        partition: TopicPartition,
        id: Uuid,
        plugin_data: Option<Bytes>,
    ) -> Result<(), TieringError> {
        let (consumer, state) =
            (self.loaded_consumer(partition).await?, SegmentState::CopyFinished);
        if let Some(update) = self.update(&consumer, partition, id, state) {
            self.write(&consumer, &[UpdateRecord { plugin_data, ..update }.value()]).await?;
        }
        expect_state(&consumer, partition, id, state)
    }

    /// Records that segments have reached a state. A deletion also succeeds for those that are further, or gone.
    pub async fn set_state(
        self: &Rc<Self>,
        partition: TopicPartition,
        ids: &[Uuid],
        state: SegmentState,
    ) -> Result<(), TieringError> {
        for ids in ids.chunks(UPDATES_PER_BATCH) {
            let consumer = self.loaded_consumer(partition).await?;
            let updates = ids.iter().filter_map(|id| self.update(&consumer, partition, *id, state));
            let values: Vec<_> = updates.map(|it| it.value()).collect();
            self.write(&consumer, &values).await?;
            ids.iter().try_for_each(|id| expect_state(&consumer, partition, *id, state))?;
        }
        Ok(())
    }

    pub(super) async fn loaded_consumer(
        self: &Rc<Self>,
        partition: TopicPartition,
    ) -> Result<Rc<Consumer>, TieringError> {
        let consumer = self.consumer_for(partition, Nanos::NEVER).await?;
        if !consumer.is_loaded.get() {
            self.catch_up(&consumer, Nanos::NEVER).await?;
        }
        Ok(consumer)
    }

    /// The record that advances a segment to `state`, if it needs one.
    fn update(
        &self,
        consumer: &Consumer,
        partition: TopicPartition,
        id: Uuid,
        state: SegmentState,
    ) -> Option<UpdateRecord> {
        let contents = consumer.contents.borrow();
        let segment = contents.get(partition, id).filter(|it| it.state < state)?;
        let key = PartitionKey::new(partition, contents.segments(partition).topic());
        let (broker, event_timestamp) = (self.host.node_id(), self.host.wall_ms());
        Some(UpdateRecord { broker, event_timestamp, ..UpdateRecord::new(key, &segment, state) })
    }

    /// Appends the values as one batch, and reads to the end.
    pub(super) async fn write(
        self: &Rc<Self>,
        consumer: &Rc<Consumer>,
        values: &[Bytes],
    ) -> Result<(), TieringError> {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        for value in values {
            // Kafka's brokers stop reading at an invalid record.
            if Change::decode(value).is_none()
                || batch.push(self.host.wall_ms(), None, Some(value), &[]).is_err()
            {
                return Err(TieringError::Corrupt(
                    "a segment has invalid offsets, epochs or size".to_owned(),
                ));
            }
        }
        if !batch.is_empty() {
            let appended = self.host.append(consumer.log, batch.finish()).await;
            appended.map_err(|reason| consumer.error(&reason))?;
        }
        self.catch_up(consumer, Nanos::NEVER).await
    }
}

fn expect_state(
    consumer: &Consumer,
    partition: TopicPartition,
    id: Uuid,
    wanted: SegmentState,
) -> Result<(), TieringError> {
    let found = consumer.contents.borrow().get(partition, id).map(|it| it.state);
    let found = found.unwrap_or(SegmentState::DeleteFinished);
    if found < wanted || !consumer.is_loaded.get() {
        Err(consumer.error("a new leader has lost the record"))
    } else if wanted < SegmentState::DeleteStarted && found >= SegmentState::DeleteStarted {
        Err(TieringError::SegmentDeleted)
    } else {
        Ok(())
    }
}
