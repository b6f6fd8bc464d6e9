//! The first records of a controller that has become active.

use std::sync::Arc;

use crate::controller::Controller;
use crate::controller::write_batch::WriteBatch;
use crate::features::METADATA_VERSION;
use crate::image_builder::ImageBuilder;
use crate::record::MetadataRecord;
use crate::topics::PartitionImage;

impl Controller {
    pub(in crate::controller) fn activate(
        &self,
        batch: &mut WriteBatch,
        bootstrap: Vec<MetadataRecord>,
    ) {
        if batch.image().features.level(METADATA_VERSION) == 0 {
            write_bootstrap(batch, bootstrap);
        }
        if batch.image().features.has_eligible_leader_replicas() {
            let records = self.unify_min_isr(batch.image());
            batch.push_unbounded(records);
        }
        self.drop_stale_unverified(batch);
        // The previous controller may have failed between unfencing a broker and electing it.
        self.elect_missing_leaders(batch);
    }

    /// A controller of Kafka or of release 0.4 may have registered a broker that has lost records, without changing its partitions.
    fn drop_stale_unverified(&self, batch: &mut WriteBatch) {
        let cluster = Arc::clone(&batch.image().cluster);
        let has_unverified = |it: &PartitionImage| !it.unverified_replicas.is_empty();
        self.change_partitions(batch, usize::MAX, has_unverified, |mut target| {
            target.unverified.retain(|id| cluster.broker(*id).is_some_and(|it| it.is_compared));
            target.into_record()
        });
    }
}

/// The records fit into one batch, so they need no metadata transaction.
fn write_bootstrap(batch: &mut WriteBatch, mut records: Vec<MetadataRecord>) {
    use MetadataRecord as R;
    records.retain(|record| !matches!(record, R::BeginTransaction(_) | R::EndTransaction(_)));
    // The versions of the other records depend on `metadata.version`.
    records.sort_by_key(|it| !matches!(it, R::FeatureLevel(it) if it.name == *METADATA_VERSION));
    for record in records {
        let applied = ImageBuilder::new(batch.image()).apply(record.clone());
        match applied {
            Ok(()) => batch.push_unbounded(vec![record]),
            Err(error) => tracing::error!(%error, "leaving out an invalid bootstrap record"),
        }
    }
}
