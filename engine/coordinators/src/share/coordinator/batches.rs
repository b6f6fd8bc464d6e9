//! Combines ranges of offsets. Where they overlap, the higher delivery count wins, and then the higher state.

use millrace_formats::types::Offset;

use crate::share::state::StateBatch;

/// Adds `changes`, in any order, to `stored`, and drops the offsets before `start`. The result is sorted and has no overlaps, like `stored`.
pub(super) fn combine(
    stored: &[StateBatch],
    changes: &[StateBatch],
    start: Offset,
) -> Vec<StateBatch> {
    if changes.is_sorted_by(|one, next| one.first <= one.last && one.last < next.first) {
        return merge([stored, changes], start);
    }
    let (left, right) = changes.split_at(changes.len() / 2);
    merge([&combine(stored, left, start), &combine(&[], right, start)], start)
}

/// Each list is sorted and has no overlaps.
fn merge(lists: [&[StateBatch]; 2], mut from: Offset) -> Vec<StateBatch> {
    let rank = |batch: &StateBatch| (batch.delivery_count, batch.state);
    let mut lists = lists.map(|list| list.iter().copied().peekable());
    let mut merged = Vec::<StateBatch>::new();
    loop {
        let heads = lists.each_mut().map(|list| {
            while list.next_if(|batch| batch.last < from.max(batch.first)).is_some() {}
            list.peek().map(|batch| StateBatch { first: from.max(batch.first), ..*batch })
        });
        let piece = match heads {
            [None, None] => return merged,
            [Some(only), None] | [None, Some(only)] => only,
            [Some(a), Some(b)] if a.first == b.first => {
                StateBatch { last: a.last.min(b.last), ..std::cmp::max_by_key(a, b, rank) }
            }
            [Some(a), Some(b)] => {
                let (early, late) = if a.first < b.first { (a, b) } else { (b, a) };
                StateBatch { last: early.last.min(late.first - 1), ..early }
            }
        };
        match merged.last_mut() {
            Some(end) if end.last + 1 == piece.first && rank(end) == rank(&piece) => {
                end.last = piece.last
            }
            _ => merged.push(piece),
        }
        let Some(next) = piece.last.checked_add(1) else { return merged };
        from = next;
    }
}
