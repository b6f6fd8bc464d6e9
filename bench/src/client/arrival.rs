//! Counts the records that reach a consumer, and measures their end-to-end latency.

use std::ops::Range;

use millrace_client::error_code;

use super::end_to_end::EndToEndTracker;
use super::schedule::Schedule;
use crate::batch::batch_iter::BatchView;
use crate::batch::record::RecordIter;
use crate::batch::stamp::Stamp;
use crate::measure::recorder::Recorder;

/// The arrival of one response. In its methods, `part` selects records by their index in the batch.
pub struct Arrival<'a> {
    pub run_id: u32,
    pub now_ns: u64,
    pub recorder: &'a mut Recorder,
    pub tracker: &'a mut EndToEndTracker,
    /// By producer. `None` in a closed loop.
    pub schedules: &'a [Option<Schedule>],
}

impl Arrival<'_> {
    /// A part of a batch counts with the mean size of its records.
    pub fn count(&mut self, batch: &BatchView<'_>, part: &Range<u64>) {
        let (count, all) = (part.end - part.start, u64::from(batch.record_count().unsigned_abs()));
        let share = |bytes: u64| if count == all { bytes } else { bytes * count / all.max(1) };
        let batch_bytes = share(batch.bytes().len() as u64);
        self.recorder.record_consumed(count, share(value_bytes(batch)), batch_bytes, self.now_ns);
    }

    /// A batch without a stamp arrives with its first record.
    pub fn measure_latency(&mut self, partition: i32, batch: &BatchView<'_>, part: Range<u64>) {
        if self.tracker.is_enabled() {
            if part.start == 0 {
                self.tracker.record_arrival(
                    partition,
                    batch.base_offset(),
                    self.now_ns,
                    self.recorder,
                );
            }
            return;
        }
        let stamp = batch.first_value().and_then(Stamp::decode);
        let Some(stamp) = stamp.filter(|stamp| stamp.run_id == self.run_id) else { return };
        match self.schedules.get(stamp.producer as usize) {
            Some(Some(schedule)) => {
                for index in part {
                    let scheduled_ns = schedule.scheduled_ns(stamp.first_number + index);
                    self.recorder.record_arrival(scheduled_ns, 1, self.now_ns);
                }
            }
            _ => {
                self.recorder.record_arrival(stamp.scheduled_ns, part.end - part.start, self.now_ns)
            }
        }
    }

    /// Counts `code` unless it is zero.
    pub fn count_error(&mut self, action: &str, code: i16) {
        if code != 0 {
            self.recorder.record_error(format!("{action}: {}", error_code::name(code)));
        }
    }
}

/// Size of the values in a batch. Compressed batches are not decompressed and count with their compressed size.
fn value_bytes(batch: &BatchView<'_>) -> u64 {
    if batch.is_compressed() {
        return batch.bytes().len() as u64;
    }
    RecordIter::new(batch.records()).map(|record| record.value.map_or(0, <[u8]>::len) as u64).sum()
}
