//! Bounds the memory of fetches that name many partitions, whose lists no session accounts for.
//!
//! Each counts as at most a quarter of the budget, and only those that fit into half of it wait for records, so the others can always read.
//! They read once, and their consumers ask again.

use millrace_formats::codec::Reader;
use millrace_formats::types::Nanos;

use super::lists::FetchLists;
use super::serve_consumer;
use crate::api::{Broker, Outcome, RequestContext, decode_body_into};
use crate::fetch_sessions::{PARTITION_BYTES, is_full_fetch};
use crate::protocol::messages::fetch::FetchRequest;

/// A fetch with more partitions is wide.
const NARROW_PARTITIONS_MAX: usize = 32;
/// An empty response to a fetch that could not wait is held back for so long, so that its consumer does not spin. Milliseconds.
const PAUSE_MS_MAX: i32 = 100;

/// The memory for the lists of a wide fetch. Bytes.
pub(super) fn list_bytes(request: &FetchRequest) -> Option<usize> {
    let count = || request.topics.iter().map(|topic| topic.partitions.len()).sum();
    let count: usize = is_full_fetch(request).then(count)?;
    (count > NARROW_PARTITIONS_MAX).then_some(count * PARTITION_BYTES)
}

/// A request with a `large_frame` is decoded again if it has to wait for memory, because the frame has a third of its size.
pub(super) async fn serve(
    ctx: &Broker,
    meta: &RequestContext,
    (mut lists, bytes): (Box<FetchLists>, usize),
    large_frame: Option<Reader>,
    received: Nanos,
) -> Outcome {
    let budget = &ctx.list_memory.fetches;
    let (mut memory, bytes) = (budget.reservation(), bytes.min(budget.max() / 4));
    match (memory.try_resize(bytes), large_frame) {
        (true, frame) => drop(frame),
        (false, None) => memory.reserve(bytes).await,
        (false, Some(frame)) => {
            *lists = FetchLists::default();
            memory.reserve(bytes).await;
            if let Err(error) = decode_body_into(&meta.header, frame, &mut lists.request) {
                return Outcome::Close(error);
            }
        }
    }
    // A few small ones can still wait when large ones have taken that half.
    let eighths = if bytes <= budget.max() / 64 { 5 } else { 4 };
    let may_wait = budget.used() <= budget.max() / 8 * eighths;
    let skipped_ms = if may_wait { 0 } else { std::mem::take(&mut lists.request.max_wait_ms) };
    let outcome = serve_consumer(ctx, meta, lists, received).await;
    drop(memory);
    let has_records = matches!(&outcome, Outcome::Fetched(.., records) if records.bytes() > 0);
    if skipped_ms > 0 && !has_records {
        let (env, pause_ms) = (ctx.client.env(), skipped_ms.min(PAUSE_MS_MAX).unsigned_abs());
        env.sleep_until(env.now().plus_ms(pause_ms.into())).await;
    }
    outcome
}
