//! A corrupt batch changes the outcome of no transaction, also if recovery has to index its segment again.

use std::path::PathBuf;

use millrace_engine::shard::call::ReadError;
use millrace_formats::types::Offset;
use millrace_io::sim::Sim;
use millrace_metadata::topic_config::TopicConfig;

use super::history::{History, Step, consume, fetch};
use super::{ABORT, End, WRITE, run, with_config};
use crate::broker::disk::{path, read_file, remove_file, write_file};
use crate::broker::harness::sleep;

const COMMIT: Step = Step::End { producer: 0, commit: true };
const PLAIN: Step = Step::Plain { key: 0 };

struct Log {
    sim: Sim,
    history: History,
    /// The files of the segment before the corruption, the log first.
    intact: [(&'static str, Vec<u8>); 4],
    /// The offset of the corrupt batch.
    corrupt: Offset,
}

fn file(offset: usize, suffix: &str) -> PathBuf {
    path(&format!("orders-0/{offset:020}.{suffix}"))
}

impl Log {
    /// The last batch of `head` is corrupt. The log is one segment, as a clean shutdown leaves it.
    fn new(head: &[Step], rest: &[Step]) -> Self {
        let (sim, steps) = (Sim::new(71), [head, rest, &[PLAIN]].concat());
        let broker = (with_config(TopicConfig::default()), End::Shutdown);
        let history = run(&sim, broker, async move |client| {
            let mut history = History::default();
            history.append(client, &steps).await;
            // Without a recovery point, the corrupt batch would count as a torn write.
            sleep(client, 90_000).await;
            history
        });
        let intact =
            ["log", "index", "timeindex", "txnindex"].map(|it| (it, read_file(&sim, file(0, it))));
        let mut bytes = intact[0].1.clone();
        bytes[head.iter().map(|step| step.batch(0).len()).sum::<usize>() - 2] ^= 1;
        write_file(&sim, file(0, "log"), bytes);
        Self { sim, history, intact, corrupt: head.len() as Offset - 1 }
    }

    /// A broker that is killed has written none of these files.
    fn without_indexes(self) -> Self {
        for suffix in ["txnindex", "index", "timeindex"] {
            remove_file(&self.sim, file(0, suffix));
        }
        remove_file(&self.sim, file(self.history.0.len(), "snapshot"));
        self
    }

    /// Returns the first response, and expects the right records after the corrupt batch.
    fn first_fetch(&self, end: End) -> Result<Vec<(i64, Offset)>, ReadError> {
        let (history, from) = (self.history.clone(), self.corrupt + 1);
        run(&self.sim, (with_config(TopicConfig::default()), end), async move |client| {
            let committed = history.committed().1.into_iter().map(|(offset, _)| offset);
            let later = Vec::from_iter(committed.filter(|offset| *offset >= from));
            assert_eq!(consume(client, from, 1 << 20).await, later);
            fetch(client, 0, 1 << 20).await.map(|part| part.aborted)
        })
    }

    /// Appends to the corrupt log, in a new segment.
    fn append(&mut self, steps: &'static [Step]) {
        let (mut history, config) =
            (self.history.clone(), TopicConfig { segment_ms: 1, ..TopicConfig::default() });
        self.history = run(&self.sim, (with_config(config), End::Shutdown), async move |client| {
            history.append(client, steps).await;
            history
        });
    }

    /// Restores this many of the files.
    fn restore_and_check(self, files: usize) {
        for (suffix, bytes) in self.intact.into_iter().take(files) {
            write_file(&self.sim, file(0, suffix), bytes);
        }
        for end in [End::Kill, End::Shutdown, End::Kill] {
            let history = self.history.clone();
            run(&self.sim, (with_config(TopicConfig::default()), end), async move |client| {
                history.check(client, 0).await;
            });
        }
    }
}

#[test]
fn records_whose_marker_is_lost_are_held_back_until_the_segment_is_restored() {
    for (lost, next) in [(ABORT, COMMIT), (COMMIT, ABORT)] {
        let log = Log::new(&[PLAIN, WRITE, lost], &[WRITE, next]).without_indexes();
        for end in [End::Shutdown, End::PowerCut, End::Shutdown] {
            assert_eq!(log.first_fetch(end), Err(ReadError::Corrupt), "{lost:?}, {end:?}");
        }
        log.restore_and_check(1);
    }
}

#[test]
fn an_index_from_before_the_corruption_decides() {
    for (lost, next, aborted) in [(ABORT, COMMIT, vec![(0, 1)]), (COMMIT, ABORT, vec![])] {
        let log = Log::new(&[PLAIN, WRITE, lost], &[WRITE, next]);
        for end in [End::Shutdown, End::PowerCut, End::Shutdown] {
            assert_eq!(log.first_fetch(end), Ok(aborted.clone()), "{lost:?}, {end:?}");
        }
        log.restore_and_check(1);
    }
}

#[test]
fn a_corrupt_batch_that_is_no_marker_holds_nothing_back() {
    let log = Log::new(&[WRITE, PLAIN], &[ABORT]).without_indexes();
    assert_eq!(log.first_fetch(End::Shutdown), Ok(vec![(0, 0)]));
    log.restore_and_check(1);
}

#[test]
fn the_restored_start_of_an_aborted_transaction_stays_hidden() {
    for rest in [&[ABORT][..], &[WRITE, ABORT]] {
        let log = Log::new(&[WRITE], rest).without_indexes();
        assert_eq!(log.first_fetch(End::Shutdown), Err(ReadError::Corrupt));
        log.restore_and_check(1);
    }
}

#[test]
fn later_segments_are_indexed_again_if_the_restored_one_brings_its_own_index() {
    let mut log = Log::new(&[PLAIN, WRITE, COMMIT], &[]).without_indexes();
    log.append(&[WRITE, ABORT]);
    log.restore_and_check(4);
}

#[test]
fn a_start_replaces_the_file_of_a_placeholder_that_a_move_has_left_out() {
    let mut log = Log::new(&[PLAIN, WRITE, COMMIT], &[]).without_indexes();
    log.append(&[WRITE, ABORT]);
    remove_file(&log.sim, path(&format!("orders-0/millrace-placeholder-{}", log.corrupt)));
    log.append(&[]);
    log.restore_and_check(4);
}

#[test]
fn the_first_transaction_of_a_log_stays_hidden_if_it_is_aborted_while_it_is_corrupt() {
    let mut log = Log::new(&[PLAIN, WRITE], &[]).without_indexes();
    log.append(&[ABORT]);
    log.restore_and_check(1);
}
