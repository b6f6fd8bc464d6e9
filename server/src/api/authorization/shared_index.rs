//! One index of the ACLs for all shards, so that their memory does not grow with the shards.
//!
//! The first shard that sees a change applies it. Produce and Fetch only read the generation, once their connection has its grants.

#![expect(clippy::disallowed_types, reason = "all shards read one index, which rarely changes")]

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use millrace_formats::types::Offset;
use millrace_metadata::MetadataImage;

use super::acl_index::AclIndex;

/// Clones share the index.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedAclIndex(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// With the offset of its image.
    index: RwLock<(Offset, AclIndex)>,
    generation: AtomicU64,
}

impl SharedAclIndex {
    /// A shard that lags behind leaves the later ACLs in place.
    pub(super) fn update(&self, image: &MetadataImage) {
        let (offset, index) = &mut *self.0.index.write().unwrap_or_else(PoisonError::into_inner);
        if image.provenance.offset >= *offset {
            *offset = image.provenance.offset;
            index.update(&image.access);
            self.0.generation.store(index.generation(), Ordering::Release);
        }
    }

    /// Increases with every change of an entry.
    pub(super) fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Acquire)
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&AclIndex) -> T) -> T {
        read(&self.0.index.read().unwrap_or_else(PoisonError::into_inner).1)
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::Uuid;
    use millrace_metadata::image_builder::ImageBuilder;
    use millrace_metadata::record::AccessControlEntry;

    use super::*;

    #[test]
    fn a_shard_that_lags_does_not_undo_a_change() {
        let mut older = MetadataImage::default();
        older.provenance.offset = 1;
        let mut builder = ImageBuilder::new(&older);
        builder.apply(AccessControlEntry { id: Uuid(1), ..Default::default() }.into()).unwrap();
        let mut newer = builder.image().clone();
        newer.provenance.offset = 2;
        let shared = SharedAclIndex::default();
        for image in [&newer, &older, &newer] {
            shared.clone().update(image);
            assert_eq!(shared.generation(), 1);
        }
    }
}
