//! The memory and the messages through which the owner of a log informs other shards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering, fence};

use millrace_formats::types::{ShardId, TopicPartition};

use crate::shard::log_state::{Audience, LogPhase, LogState};

/// A message for the readers of a shard, without a reply.
#[derive(Debug)]
pub struct Notice(pub(super) Subject);

#[derive(Debug)]
pub(super) enum Subject {
    Log(TopicPartition, News),
    /// Wakes the subscriber with this number.
    Subscriber(u64),
}

impl Notice {
    /// Makes followers read a log again, because their last read has not subscribed them.
    pub(crate) const fn read_again(id: TopicPartition) -> Self {
        Self::of(id, News::Records(Audience::Followers))
    }

    pub(super) const fn of(id: TopicPartition, news: News) -> Self {
        Self(Subject::Log(id, news))
    }
}

#[derive(Debug)]
pub(super) enum News {
    /// This owner has a view, which comes before the reply to the first read, or it has closed the view.
    View(ShardId, Option<Arc<LogView>>),
    /// These readers should read again at once, usually because there are new records.
    Records(Audience),
    /// Followers should read the log again with their next fetch.
    Offsets,
}

/// The state of a log during one phase. Only its owner stores it.
#[derive(Debug)]
pub(super) struct LogView {
    phase: LogPhase,
    is_closed: AtomicBool,
    values: [AtomicI64; 13],
    /// A bit for each shard that wants one notice of records for consumers.
    waiting: Box<[AtomicU64]>,
}

/// Readers load the values in this order, and the owner stores them in the opposite one. So a reader that overlaps with the owner still
/// finds the offsets in order, no position beyond its offset, and an epoch that lasts up to the end.
#[inline]
fn values_of(state: &mut LogState) -> [&mut i64; 13] {
    [
        &mut state.mean_bytes,
        &mut state.indexed_bytes,
        &mut state.cached_bytes,
        &mut state.last_stable_position,
        &mut state.high_watermark_position,
        &mut state.log_start,
        &mut state.local_start,
        &mut state.cached_start,
        &mut state.active_start,
        &mut state.last_stable,
        &mut state.high_watermark,
        &mut state.log_end,
        &mut state.last_epoch,
    ]
}

impl LogView {
    pub fn new(mut state: LogState, shards: ShardId) -> Self {
        Self {
            phase: state.phase,
            is_closed: AtomicBool::new(false),
            values: values_of(&mut state).map(|value| AtomicI64::new(*value)),
            waiting: (0..shards.div_ceil(64)).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// `None` once the phase is over.
    #[inline]
    pub fn load(&self) -> Option<LogState> {
        let mut state = LogState { phase: self.phase, ..LogState::default() };
        for (value, shared) in values_of(&mut state).into_iter().zip(&self.values) {
            *value = shared.load(Ordering::SeqCst);
        }
        (!self.is_closed.load(Ordering::SeqCst)).then_some(state)
    }

    pub fn store(&self, mut state: LogState) {
        for (value, shared) in values_of(&mut state).into_iter().zip(&self.values).rev() {
            shared.store(*value, Ordering::Release);
        }
    }

    pub fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    /// Asks for a notice. Records that a later [`Self::load`] does not show will cause one.
    pub fn request_notice(&self, shard: ShardId) {
        let (word, bit) = (&self.waiting[usize::from(shard / 64)], 1 << (shard % 64));
        if word.load(Ordering::SeqCst) & bit == 0 {
            word.fetch_or(bit, Ordering::SeqCst);
        }
    }

    /// Takes the requests for a notice, after a [`Self::store`].
    pub fn take_waiting(&self, mut notify: impl FnMut(ShardId)) {
        fence(Ordering::SeqCst);
        for (index, word) in (0..).zip(&self.waiting) {
            if word.load(Ordering::SeqCst) == 0 {
                continue;
            }
            let mut bits = word.swap(0, Ordering::SeqCst);
            while bits != 0 {
                notify(index * 64 + bits.trailing_zeros() as ShardId);
                bits &= bits - 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: i64) -> LogState {
        let mut state = LogState::default();
        values_of(&mut state).into_iter().for_each(|value| *value = offset);
        state
    }

    #[test]
    fn a_reader_on_another_thread_sees_new_records_or_gets_a_notice() {
        const LAST: i64 = 100_000;
        let view = LogView::new(at(0), 127);
        let (mut notices, mut seen) = (Vec::new(), Vec::new());
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for offset in 1..=LAST {
                    view.store(at(offset));
                    view.take_waiting(|shard| notices.push((offset, shard)));
                }
            });
            while seen.last() != Some(&LAST) {
                let before = view.load().unwrap().high_watermark;
                view.request_notice(126);
                let state = view.load().unwrap();
                assert!(
                    [
                        state.high_watermark_position,
                        state.log_start,
                        state.last_stable,
                        state.high_watermark,
                        state.log_end
                    ]
                    .is_sorted()
                );
                if before == state.high_watermark && seen.last() != Some(&before) {
                    seen.push(before);
                }
            }
        });
        for offset in seen.into_iter().filter(|offset| *offset < LAST) {
            // The request may have come just in time for the notice of the offset itself.
            assert!(
                [offset, offset + 1].iter().any(|it| notices.binary_search(&(*it, 126)).is_ok()),
                "{offset}"
            );
        }
    }
}
