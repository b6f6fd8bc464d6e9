//! Finds the complete segments in a bucket, which may have any other objects too.

use std::collections::BTreeMap;

use millrace_engine::log::file_names::validate_topic_name;
use millrace_formats::types::TopicId;
use millrace_io::join_all::join_all;
use millrace_store::format::{ObjectKeys, SegmentName};
use millrace_store::{ErrorKind, StoreError};
use millrace_tiering::catalog::RemoteSegment;
use millrace_tiering::checkpoint::format;

use super::bucket::{Bucket, OpenSegment, if_found};
use super::report::Report;
use crate::quantity::quantity;

const MANIFESTS_IN_FLIGHT: usize = 64;
/// A stray key must not create billions of partitions.
const PARTITIONS: std::ops::Range<i32> = 0..1_000_000;

/// The complete segments of a topic, of any history.
#[derive(Default)]
pub(super) struct FoundTopic {
    pub name: String,
    pub partitions: BTreeMap<i32, Vec<RemoteSegment>>,
}

/// The sizes of the objects of a segment, in the order of [`ObjectKeys::all`].
type Sizes = [Option<u64>; 4];

enum Found {
    Complete(RemoteSegment),
    /// It was being uploaded or deleted.
    Incomplete,
    /// It belongs to a cluster whose prefix begins like this one, or the other way round.
    Foreign,
}

impl Bucket {
    /// Lists the bucket, and reads every manifest.
    pub async fn find_segments(
        &self,
        report: &mut Report,
    ) -> Result<BTreeMap<TopicId, FoundTopic>, StoreError> {
        let (mut topics, mut incomplete) = (BTreeMap::<TopicId, FoundTopic>::new(), (0, None));
        let mut listed = self.list_segments().await?.into_iter();
        let total = listed.len();
        while listed.len() > 0 {
            let done = total - listed.len();
            self.store.progress.show(|| format!("Read {done} of {total} manifests."));
            let named = |(key, sizes): (String, Sizes)| Some((self.segment_name(&key)?, sizes));
            let some = Vec::from_iter(listed.by_ref().take(MANIFESTS_IN_FLIGHT).filter_map(named));
            let results =
                join_all(some.iter().map(|(name, sizes)| self.describe(name, sizes))).await;
            for ((name, _), found) in some.iter().zip(results) {
                match found {
                    Ok(Found::Complete(segment)) => {
                        let topic = topics.entry(name.topic_id).or_default();
                        topic.name.clone_from(&name.topic);
                        topic.partitions.entry(name.partition).or_default().push(segment);
                    }
                    Ok(Found::Incomplete) => {
                        incomplete.0 += 1;
                        incomplete.1.get_or_insert(self.keys(name)?.log);
                    }
                    Ok(Found::Foreign) => {}
                    Err(error) if error.kind == ErrorKind::Corrupt => {
                        report.losses.push(error.message)
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        if let (count, Some(first)) = incomplete {
            let (count, first) = (quantity(count, "segment"), self.config.describe(&first));
            report.warnings.push(format!(
                "the bucket keeps the unused objects of {count} without a manifest, such as {first}"
            ));
        }
        Ok(topics)
    }

    fn segment_name(&self, key: &str) -> Option<SegmentName> {
        SegmentName::of_key(&self.config.key_prefix, key).filter(|it| {
            validate_topic_name(&it.topic).is_ok() && PARTITIONS.contains(&it.partition)
        })
    }

    /// By the keys of their batches.
    async fn list_segments(&self) -> Result<BTreeMap<String, Sizes>, StoreError> {
        let folder = self.config.key_prefix.trim_end_matches(|c| c != '/');
        let (mut all, mut count) = (BTreeMap::<String, Sizes>::new(), 0);
        format::for_each_object(&self.store, folder, |object| {
            count += 1;
            self.store.progress.show(|| format!("Listed {}.", quantity(count, "object")));
            let keys = self.segment_name(&object.key).and_then(|name| self.keys(&name).ok());
            if let Some(keys) = keys
                && let Some(index) = keys.clone().all().iter().position(|key| *key == object.key)
            {
                all.entry(keys.log).or_default()[index] = Some(object.size);
            }
        })
        .await?;
        Ok(all)
    }

    async fn describe(&self, name: &SegmentName, sizes: &Sizes) -> Result<Found, StoreError> {
        let [Some(_), _, indexes_size, log_size] = *sizes else { return Ok(Found::Incomplete) };
        let listing = format!("{}{sizes:?}", self.keys(name)?.log);
        let fingerprint = crc32c::crc32c(listing.as_bytes()).into();
        if let Some(segment) = self.known.borrow().get(name.id, fingerprint) {
            return Ok(Found::Complete(segment));
        }
        let Some(OpenSegment { keys, manifest, .. }) = if_found(self.open(name).await)? else {
            return Ok(Found::Incomplete);
        };
        let described = manifest.segment.as_ref().map(|it| &it.name);
        if described.is_some_and(|it| differs_by_prefix(it, name)) {
            return Ok(Found::Foreign);
        }
        let ObjectKeys { log, indexes, .. } = &keys;
        let corrupt = |key: &str, problem: String| {
            Err(StoreError::corrupt(format!("{} {problem}", self.config.describe(key))))
        };
        for (key, listed, size) in [
            (log, log_size, manifest.chunks.stored_bytes()),
            (indexes, indexes_size, manifest.indexes_bytes()),
        ] {
            if listed != Some(size) {
                return corrupt(key, format!("is missing, or does not have {size} bytes"));
            }
        }
        let segment = RemoteSegment::from_manifest(&manifest);
        let Some(segment) = segment.filter(|it| described == Some(name) && it.is_valid()) else {
            return corrupt(&keys.manifest, "does not describe its segment".to_owned());
        };
        if let Err(error) = self.known.borrow_mut().add(fingerprint, &segment) {
            (self.store.progress.print)(&format!(
                "Cannot save the progress, so a repeated command begins again (see --progress-file): {error}"
            ));
        }
        Ok(Found::Complete(segment))
    }
}

/// Below the prefix `a-`, the topic `orders` of the prefix `a-b-` looks like `b-orders`.
fn differs_by_prefix(described: &SegmentName, listed: &SegmentName) -> bool {
    let (a, b) = (&described.topic, &listed.topic);
    a != b
        && (a.ends_with(b) || b.ends_with(a))
        && *described == SegmentName { topic: a.clone(), ..listed.clone() }
}
