//! The partitions of a fetch whose records are in remote storage. They never delay the other partitions: until their downloads have
//! arrived, they are treated like partitions without new records.

use millrace_engine::shard::call::{ReadError, Reader};
use millrace_tiering::read::{FetchLimits, RemoteFetch};

use super::{FetchReader, ReadResults, enforce_limits};
use crate::remote_reads;

impl FetchReader<'_> {
    /// Adds the remote records that are in memory.
    pub(super) async fn read_remote(&self, results: &mut ReadResults, limits: FetchLimits) {
        let (positions, fetches) = self.remote_fetches(results);
        if matches!(self.bounds.reader, Reader::Follower(_)) {
            return positions.iter().for_each(|at| results[*at].1 = Err(ReadError::MovedToRemote));
        }
        let first = positions.first().map_or(0, |at| results[*at].0);
        let earlier = results.iter().filter(|(index, _)| *index < first).flat_map(|(_, part)| part);
        let bytes = limits.bytes.saturating_sub(earlier.map(|part| part.bytes).sum());
        let (parts, wait_ms) =
            remote_reads::fetch(self.client, fetches, FetchLimits { bytes, ..limits }).await;
        self.remote_wait_ms.set(wait_ms);
        self.remote_errors.set(parts.iter().filter(|part| part.is_err()).count());
        positions.iter().zip(parts).for_each(|(at, part)| results[*at].1 = part);
        enforce_limits(self.items(), results, limits.bytes);
    }

    /// The results that refer to remote storage, in the order of the request, and their positions in `results`.
    pub(super) fn remote_fetches(&self, results: &ReadResults) -> (Vec<usize>, Vec<RemoteFetch>) {
        let remote = self.items().zip(results).enumerate().filter_map(|(at, (item, (_, part)))| {
            Some((at, RemoteFetch::new(item, part.as_ref().ok()?, self.bounds.isolation)?))
        });
        remote.unzip()
    }
}
