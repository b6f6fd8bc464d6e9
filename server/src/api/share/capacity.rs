//! Bounds the partitions of share sessions, and with them the share partitions that a broker has loaded.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use millrace_formats::types::{Nanos, TopicPartition};

use super::sessions::Member;
use super::waiting;
use crate::api::Broker;
use crate::api::api_error::ApiError;
use crate::api::other_shards::tell_shard;
use crate::protocol::ErrorCode;

/// About the memory of a loaded share partition with its timer and its entry in a session.
const PARTITION_BYTES: u64 = 2_048;
/// The limit with little memory.
const SESSION_PARTITIONS_MIN: usize = 50_000;
/// Share partitions stay loaded after their sessions only while a shard has at most this many, and at most its share of this part
/// of the limit.
const UNUSED_MAX: usize = 2_048;
const UNUSED_DIVISOR: usize = 16;
/// The time in which other members can show that they still use a share partition.
const GRACE_MS: u64 = 200;
const WARNING_INTERVAL_MS: u64 = 10_000;

/// Until when a shard does not log refusals.
#[derive(Default)]
pub(super) struct Refusals(Cell<Nanos>);

/// How many partitions all sessions of the broker may have together.
pub(super) fn partitions_max(broker: &Broker) -> usize {
    let affordable = broker.config.millrace.memory_bytes / PARTITION_BYTES;
    usize::try_from(affordable).unwrap_or(usize::MAX).max(SESSION_PARTITIONS_MIN)
}

/// Counts the partitions that a session adds.
pub(super) fn admit(broker: &Broker, group: &str, count: usize) -> Result<(), ApiError> {
    let limit = partitions_max(broker);
    let add = |used: usize| Some(used + count).filter(|sum| *sum <= limit);
    if broker.client.signals().share_session_partitions.fetch_update(Relaxed, Relaxed, add).is_ok()
    {
        return Ok(());
    }
    let reason = format!(
        "the share sessions of this broker would have more than {limit} partitions (close share consumers, or raise millrace.memory.bytes)"
    );
    let (now, quiet_until) = (broker.client.env().now(), &broker.share.refusals.0);
    if now >= quiet_until.get() {
        quiet_until.set(now.plus_ms(WARNING_INTERVAL_MS));
        tracing::warn!(group, "cannot serve a share consumer: {reason}");
    }
    Err(ApiError::with_message(
        ErrorCode::ShareSessionLimitReached,
        format!("Cannot fetch: {reason}."),
    ))
}

/// Notes that a session no longer has these partitions.
pub(super) fn leave<'a>(
    broker: &Rc<Broker>,
    member: &Arc<Member>,
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) {
    let mut by_shard = BTreeMap::<_, Vec<_>>::new();
    for id in partitions {
        by_shard.entry(broker.client.owner(*id)).or_default().push(*id);
    }
    for (shard, ids) in by_shard {
        broker.client.signals().share_session_partitions.fetch_sub(ids.len(), Relaxed);
        let member = Arc::clone(member);
        tell_shard(broker, shard, move |broker| retire_if_crowded(broker, &member, &ids));
    }
}

/// A shard with room keeps them, because unloading resets their metrics.
fn retire_if_crowded(broker: &Broker, member: &Member, ids: &[TopicPartition]) {
    let (all, shards) = (&broker.share.partitions, usize::from(broker.client.shards()));
    if all.count() > UNUSED_MAX.min(partitions_max(broker) / UNUSED_DIVISOR / shards) {
        waiting::forget(broker, member.holder);
        let idle_at = broker.client.env().now().plus_ms(GRACE_MS);
        let left = ids.iter().filter_map(|id| all.get(member.group(), *id));
        left.filter(|it| it.waiting.is_empty()).for_each(|it| it.retire(idle_at));
    }
}
