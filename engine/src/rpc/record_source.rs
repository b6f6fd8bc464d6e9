//! How the engine reads records from the replicas on other brokers.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_formats::types::{NodeId, Offset, TopicPartition};
use millrace_metadata::MetadataImage;

use super::ShardClient;

/// Fetches from other brokers.
pub trait RecordSource {
    /// Returns batches of the replica on `broker` from the one with `offset` on, unverified, or the reason why there are none.
    fn fetch(
        self: Rc<Self>,
        image: Arc<MetadataImage>,
        broker: NodeId,
        partition: TopicPartition,
        offset: Offset,
    ) -> BoxedLocal<Result<Bytes, String>>;
}

impl ShardClient {
    /// Lets this shard repair corrupt records from other replicas. Only the first call counts.
    pub fn set_record_source(&self, source: Rc<dyn RecordSource>) {
        self.0.record_source.get_or_init(|| source);
        self.env().notify();
    }

    pub(crate) fn record_source(&self) -> Option<Rc<dyn RecordSource>> {
        self.0.record_source.get().cloned()
    }
}
