//! The first records of a controller that has become active.

use crate::metadata::controller::Controller;
use crate::metadata::controller::write_batch::WriteBatch;
use crate::metadata::features::METADATA_VERSION;
use crate::metadata::image_builder::ImageBuilder;
use crate::metadata::record::MetadataRecord;

impl Controller {
    pub(in crate::metadata::controller) fn activate(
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
        // The previous controller may have failed between unfencing a broker and electing it.
        self.elect_missing_leaders(batch);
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
