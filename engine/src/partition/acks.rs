//! Appends that wait for their acknowledgement.

use std::collections::VecDeque;

use millrace_formats::types::Offset;

use super::offsets::LogOffsets;

/// Appends of one partition that have not been acknowledged.
#[derive(Debug)]
pub struct PendingAcks<W> {
    /// `acks=1`: released when the leader has flushed them.
    leader: AckQueue<W>,
    /// `acks=all`: released when the high watermark has passed them.
    all: AckQueue<W>,
}

/// Waiters in order of the offset after their append.
type AckQueue<W> = VecDeque<(Offset, W)>;

impl<W> Default for PendingAcks<W> {
    fn default() -> Self {
        Self { leader: VecDeque::new(), all: VecDeque::new() }
    }
}

impl<W> PendingAcks<W> {
    /// Releases `waiter` when every record before `end` is on the leader's disk (`acks=1`).
    pub fn wait_for_leader(&mut self, end: Offset, waiter: W) {
        insert(&mut self.leader, end, waiter);
    }

    /// Releases `waiter` when every record before `end` is on the disks of all in-sync replicas (`acks=all`).
    pub fn wait_for_all(&mut self, end: Offset, waiter: W) {
        insert(&mut self.all, end, waiter);
    }

    /// Removes one waiter whose append can be acknowledged.
    pub fn release(&mut self, offsets: &LogOffsets) -> Option<W> {
        release(&mut self.leader, offsets.durable())
            .or_else(|| release(&mut self.all, offsets.high_watermark()))
    }

    /// Whether [`PendingAcks::release`] has a waiter to return.
    #[must_use]
    pub fn has_ready(&self, offsets: &LogOffsets) -> bool {
        let is_ready =
            |queue: &AckQueue<W>, reached| queue.front().is_some_and(|(end, _)| *end <= reached);
        is_ready(&self.leader, offsets.durable()) || is_ready(&self.all, offsets.high_watermark())
    }

    /// Whether an append waits for the high watermark.
    #[must_use]
    pub fn awaits_all(&self) -> bool {
        !self.all.is_empty()
    }

    /// All waiters.
    pub fn iter(&self) -> impl Iterator<Item = &W> {
        self.leader.iter().chain(&self.all).map(|(_, waiter)| waiter)
    }

    /// Removes the waiters that match, in order.
    pub fn release_matching(&mut self, matches: impl Fn(&W) -> bool) -> Vec<W> {
        let mut released = Vec::new();
        for queue in [&mut self.leader, &mut self.all] {
            for (end, waiter) in std::mem::take(queue) {
                if matches(&waiter) {
                    released.push(waiter);
                } else {
                    queue.push_back((end, waiter));
                }
            }
        }
        released
    }

    /// Removes all waiters, because their appends will not be acknowledged.
    pub fn release_all(&mut self) -> impl Iterator<Item = W> + use<W> {
        let (leader, all) = (std::mem::take(&mut self.leader), std::mem::take(&mut self.all));
        leader.into_iter().chain(all).map(|(_, waiter)| waiter)
    }
}

fn insert<W>(queue: &mut AckQueue<W>, end: Offset, waiter: W) {
    if queue.back().is_none_or(|(newest, _)| *newest <= end) {
        return queue.push_back((end, waiter));
    }
    // A duplicate may wait for an older offset than the newest waiter.
    let at = queue.partition_point(|(other, _)| *other <= end);
    queue.insert(at, (end, waiter));
}

fn release<W>(queue: &mut AckQueue<W>, reached: Offset) -> Option<W> {
    queue.pop_front_if(|(end, _)| *end <= reached).map(|(_, waiter)| waiter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiters_are_released_in_order_of_their_offsets() {
        let mut offsets = LogOffsets::new(0, 2, 2, None);
        offsets.appended(20);
        let mut acks = PendingAcks::default();
        acks.wait_for_all(5, 'b');
        acks.wait_for_all(9, 'c');
        acks.wait_for_all(3, 'a');
        assert_eq!(acks.release(&offsets), None);
        offsets.advance_durable(5);
        assert_eq!(acks.release(&offsets), None, "no other replica has it yet");
        offsets.advance_high_watermark(5, None);
        assert_eq!(acks.release(&offsets), Some('a'));
        assert_eq!(acks.release(&offsets), Some('b'));
        assert_eq!(acks.release(&offsets), None);
        acks.wait_for_all(11, 'd');
        acks.wait_for_leader(12, 'e');
        assert_eq!(acks.release_matching(|waiter| *waiter == 'd'), ['d']);
        assert_eq!(acks.release_all().collect::<Vec<_>>(), ['e', 'c']);
    }

    #[test]
    fn leader_acks_do_not_wait_for_followers() {
        let mut offsets = LogOffsets::new(0, 0, 0, None);
        offsets.appended(2);
        let mut acks = PendingAcks::default();
        acks.wait_for_all(1, "all");
        acks.wait_for_leader(2, "leader");
        offsets.advance_durable(2);
        assert_eq!(acks.release(&offsets), Some("leader"));
        assert_eq!(acks.release(&offsets), None);
        offsets.advance_high_watermark(1, None);
        assert_eq!(acks.release(&offsets), Some("all"));
    }
}
