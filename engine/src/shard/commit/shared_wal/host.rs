//! The shard whose write-ahead log also takes the records of the others in its log directory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use millrace_base::Few;
use millrace_base::limits::{CROWDED_RECLAIM_FLUSHES, URGENT_RECLAIM_FLUSHES, WAL_ENTRY_BYTES_MAX};
use millrace_formats::types::{Nanos, ShardId};

use super::{CommitMessage, Logged, Part, Reclaim};
use crate::shard::event::Effect;
use crate::wal::allocator::{Wal, WalPosition};
use crate::wal::entry::{EntryBuilder, EntrySize};
use crate::wal::part::EntryPart;

/// What a host knows about its guests. It decides on parts only while no entry is being written, so their results stay in order.
#[derive(Debug, Default)]
pub(in crate::shard::commit) struct Host {
    /// Parts for the next entries, in order of arrival.
    waiting: VecDeque<(ShardId, Part)>,
    /// The parts of the entry that is being assembled.
    chosen: Vec<(ShardId, EntryPart)>,
    writing: Option<Entry>,
    /// Guests whose last part was refused.
    refused: BTreeSet<ShardId>,
    /// What each guest was last asked to flush.
    reclaims: BTreeMap<ShardId, Reclaim>,
}

/// An entry with parts that is being written.
#[derive(Debug)]
struct Entry {
    /// The number of parts of each guest.
    parts: Few<(ShardId, usize)>,
    sequence: u64,
    started: Nanos,
}

impl Host {
    pub fn on_part(&mut self, guest: ShardId, part: Part, wal: &Wal) {
        debug_assert!(
            part.needed_file.is_none_or(|needed| wal.guests_up_to(needed).any(|it| it == guest)),
            "a file with records of shard {guest} may be reused before they are flushed"
        );
        self.waiting.push_back((guest, part));
    }

    pub fn has_waiting_parts(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether an entry with parts is being written.
    pub fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Chooses the parts of the next entry, and returns their size. They leave half of it to the host, unless a single one is larger.
    pub fn choose_parts(&mut self, wal: &mut Wal, effects: &mut Vec<Effect>) -> EntrySize {
        let mut size = EntrySize::default();
        while let Some((guest, part)) = self.waiting.pop_front() {
            let follows_gap = part.is_pipelined && self.refused.contains(&guest);
            let larger = part.records.added_to(size);
            let is_possible = !follows_gap && wal.can_continue_after(part.after_sequence);
            // A refusal must not overtake the result of an earlier part.
            let must_wait = !is_possible || larger.bytes() > WAL_ENTRY_BYTES_MAX.get() / 2;
            if must_wait && !self.chosen.is_empty() {
                self.waiting.push_front((guest, part));
                break;
            }
            if is_possible {
                self.refused.remove(&guest);
                wal.continue_after(part.after_sequence);
                self.chosen.push((guest, part.records));
                size = larger;
            } else {
                self.refuse(guest, wal, effects);
            }
        }
        size
    }

    pub fn has_chosen_parts(&self) -> bool {
        !self.chosen.is_empty()
    }

    /// Adds the chosen parts to the entry that is about to be written. There must be at least one.
    pub fn write_parts(
        &mut self,
        now: Nanos,
        entry: &mut EntryBuilder<'_>,
        position: WalPosition,
        wal: &mut Wal,
    ) {
        let (mut parts, sequence) =
            (Few::<(ShardId, usize)>::with_capacity(self.chosen.len()), position.file_sequence);
        for (guest, part) in self.chosen.drain(..) {
            part.write_to(entry);
            wal.pin_for_guest(guest, sequence);
            match parts.iter_mut().find(|(known, _)| *known == guest) {
                Some((_, count)) => *count += 1,
                None => parts.push((guest, 1)),
            }
        }
        self.writing = Some(Entry { parts, sequence, started: now });
    }

    /// The log cannot take an entry: refuses all parts.
    pub fn refuse_all(&mut self, wal: &Wal, effects: &mut Vec<Effect>) {
        let chosen = std::mem::take(&mut self.chosen).into_iter().map(|(guest, _)| guest);
        let waiting = std::mem::take(&mut self.waiting).into_iter().map(|(guest, _)| guest);
        chosen.chain(waiting).for_each(|guest| self.refuse(guest, wal, effects));
    }

    fn refuse(&mut self, guest: ShardId, wal: &Wal, effects: &mut Vec<Effect>) {
        self.refused.insert(guest);
        let (sequence, started) = (wal.last_sequence(), Nanos::default());
        let logged = Logged { parts: 1, sequence, started, is_durable: false, is_crowded: true };
        effects.push(Effect::Tell(guest, CommitMessage::Logged(logged)));
    }

    /// The write of an entry has ended. Returns whether it had parts.
    pub fn on_written(&mut self, is_durable: bool, wal: &Wal, effects: &mut Vec<Effect>) -> bool {
        let Some(Entry { parts, sequence, started }) = self.writing.take() else { return false };
        let is_crowded = !is_durable || wal.flush_pressure() >= CROWDED_RECLAIM_FLUSHES;
        for (guest, parts) in parts {
            if !is_durable {
                self.refused.insert(guest);
            }
            let logged = Logged { parts, sequence, started, is_durable, is_crowded };
            effects.push(Effect::Tell(guest, CommitMessage::Logged(logged)));
        }
        true
    }

    /// Lets guests that pin the oldest full file flush as many partitions as the host does not, for which `own_flushes` are running.
    pub fn reclaim(&mut self, wal: &Wal, own_flushes: usize, effects: &mut Vec<Effect>) {
        let pressure = wal.flush_pressure();
        let Some(sequence) = wal.oldest_full_file().filter(|_| pressure > own_flushes) else {
            return;
        };
        let guests = || wal.guests_up_to(sequence).take(pressure - own_flushes);
        let flushes = (pressure - own_flushes).div_ceil(guests().count().max(1));
        let reclaim = Reclaim { sequence, flushes, is_urgent: pressure >= URGENT_RECLAIM_FLUSHES };
        for guest in guests() {
            if self.reclaims.insert(guest, reclaim) != Some(reclaim) {
                effects.push(Effect::Tell(guest, CommitMessage::Reclaim(reclaim)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(host: &mut Host, wal: &Wal, guest: ShardId, is_pipelined: bool) {
        let records = EntryPart::default();
        host.on_part(
            guest,
            Part { records, after_sequence: 0, is_pipelined, needed_file: None },
            wal,
        );
    }

    #[test]
    fn parts_that_were_sent_after_a_refused_one_are_refused_too() {
        let (mut host, mut wal, mut effects) = (Host::default(), Wal::new(0, 2, 1, 0), Vec::new());
        offer(&mut host, &wal, 1, false);
        host.choose_parts(&mut wal, &mut effects);
        assert_eq!((host.chosen.len(), effects.len()), (0, 1), "the log has no file");
        wal.add_file(0);
        for (guest, is_pipelined) in [(1, true), (1, true), (2, true), (1, false), (1, true)] {
            offer(&mut host, &wal, guest, is_pipelined);
        }
        host.choose_parts(&mut wal, &mut effects);
        assert_eq!(Vec::from_iter(host.chosen.iter().map(|(guest, _)| *guest)), [2, 1, 1]);
        let is_refusal = |effect: &Effect| {
            matches!(
                effect,
                Effect::Tell(1, CommitMessage::Logged(Logged { is_durable: false, .. }))
            )
        };
        assert!(effects.len() == 3 && effects.iter().all(is_refusal));
    }
}
