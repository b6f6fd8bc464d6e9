//! Continues reads and offset lookups in remote storage, after the shards have done the local part.

use millrace_engine::rpc::ShardClient;
use millrace_engine::shard::call::{
    Isolation, ListOffsets, OffsetAndTimestamp, OffsetQuery, OffsetSpec, Read, ReadError, ReadItem,
    ReadPart,
};
use millrace_formats::types::TopicPartition;
use millrace_io::join_all::join_all;
use millrace_metadata::support;
use millrace_tiering::read::{FetchLimits, RemoteFetch};

use crate::fanout::Scatter;
use crate::limits::DELAYED_FETCH_MS_MAX;
use crate::tiering_calls::with_tiering;

/// Whether the topic of a partition has `remote.storage.enable`.
pub(crate) fn is_tiered(client: &ShardClient, id: TopicPartition) -> bool {
    client.with_image(|image| {
        image
            .topics
            .by_id(id.topic_id)
            .is_some_and(|it| support::is_tiered(&image.configs, &it.name))
    })
}

/// Returns the records that have been downloaded, and `remote.fetch.max.wait.ms`. The other results still refer to remote storage.
pub(crate) async fn fetch(
    client: &ShardClient,
    fetches: Vec<RemoteFetch>,
    limits: FetchLimits,
) -> (Vec<Result<ReadPart, ReadError>>, u64) {
    let count = fetches.len();
    let fetched = with_tiering(client, move |tiering| async move {
        (tiering.fetch(fetches, limits).await, tiering.fetch_wait_ms())
    });
    fetched.await.unwrap_or_else(|| (vec![Err(ReadError::RemoteUnavailable); count], 0))
}

/// Waits for a short time, or until [`fetch`] has a result for one of the reads.
pub(crate) async fn wait(client: &ShardClient, fetches: Vec<RemoteFetch>) {
    with_tiering(client, move |tiering| async move {
        tiering.wait_for_records(fetches, DELAYED_FETCH_MS_MAX).await;
    })
    .await;
}

/// Reads one partition from either tier, without waiting for the store. For `takes_turns`, see [`RemoteFetch::taking_turns`].
pub(crate) async fn read(
    client: &ShardClient,
    item: &ReadItem,
    isolation: Isolation,
    takes_turns: bool,
) -> Result<ReadPart, ReadError> {
    let bytes_max = item.bytes_max;
    let read = Read::one(item.clone(), bytes_max, isolation);
    let mut results = client.call(client.owner(item.partition), read).await;
    if let Some(Ok(part)) = results.first()
        && let Some(remote) = RemoteFetch::new(item, part, isolation)
    {
        let limits = FetchLimits { bytes: bytes_max, pinned_bytes: bytes_max };
        results = fetch(client, vec![remote.taking_turns(takes_turns)], limits).await.0.into();
    }
    results.pop().expect("a read has a result for each item")
}

/// Looks up offsets in both tiers. `timeout_ms` replaces `remote.list.offsets.request.timeout.ms`.
pub(crate) async fn list_offsets(
    client: &ShardClient,
    queries: &[OffsetQuery],
    timeout_ms: Option<u64>,
) -> Vec<Result<OffsetAndTimestamp, ReadError>> {
    let items = queries.iter().map(|query| (query.partition, *query));
    let mut results = Scatter::begin(client, items, ListOffsets).gather().await;
    let searches = queries.iter().zip(&mut results).filter_map(|(&query, result)| {
        let is_search = matches!(query.spec, OffsetSpec::AtTime(_) | OffsetSpec::MaxTimestamp);
        let local = result.ok().filter(|_| is_search && is_tiered(client, query.partition))?;
        let search = with_tiering(client, move |tiering| async move {
            tiering.search(query, local, timeout_ms).await
        });
        Some(async move { *result = search.await.unwrap_or(Err(ReadError::RemoteUnavailable)) })
    });
    join_all(searches).await;
    results
}
