//! Collects scheduled records into batches and decides which batches go into the next request. Records without keys are
//! distributed round-robin; keys determine the partition otherwise.

use std::collections::VecDeque;
use std::rc::Rc;

use super::schedule::Schedule;
use crate::batch::batch_cache::BatchCursor;
use crate::batch::encoded_batch::EncodedBatch;
use crate::batch::payload::Prng;

/// The numbers of the records in a batch, from which their scheduled send times follow.
#[derive(Clone, Debug)]
pub enum RecordNumbers {
    /// Consecutive from this one on.
    Consecutive(u64),
    Listed(Rc<[u64]>),
}

#[derive(Clone, Debug)]
pub struct ProducerBatch {
    /// Index in the producer's list of partitions.
    pub partition_index: usize,
    pub encoded: Rc<EncodedBatch>,
    pub numbers: RecordNumbers,
}

impl ProducerBatch {
    pub fn first_number(&self) -> u64 {
        match &self.numbers {
            RecordNumbers::Consecutive(first) => *first,
            RecordNumbers::Listed(numbers) => numbers.first().copied().unwrap_or_default(),
        }
    }

    /// The scheduled send time of each record.
    pub fn scheduled_times<'s>(
        &'s self,
        schedule: &'s Schedule,
    ) -> Box<dyn Iterator<Item = u64> + 's> {
        match &self.numbers {
            RecordNumbers::Consecutive(first) => Box::new(
                (*first..first + self.encoded.count as u64).map(|n| schedule.scheduled_ns(n)),
            ),
            RecordNumbers::Listed(numbers) => {
                Box::new(numbers.iter().map(|n| schedule.scheduled_ns(*n)))
            }
        }
    }
}

#[derive(Debug)]
pub enum Drained {
    /// Batches to send now, and the time at which the first of them was ready.
    Send(Vec<ProducerBatch>, u64),
    /// No batch is ready before this time.
    WaitUntil(u64),
}

pub struct AccumulatorConfig {
    /// One per partition.
    pub batch_cursors: Vec<BatchCursor>,
    /// Maximum number of batches per request.
    pub batches_max: usize,
    /// Maximum time that a record waits for its batch to fill, nanoseconds.
    pub linger_ns: u64,
}

pub struct RecordAccumulator {
    config: AccumulatorConfig,
    next_number: u64,
    /// `drain` creates no record with this number or a higher one.
    number_limit: u64,
    next_partition: usize,
    keyed: Option<KeyedQueues>,
}

/// The records that wait in each partition. Only records with keys have to be queued.
struct KeyedQueues {
    /// Partition index of each record in turn. The sequence repeats.
    key_partitions: Rc<[u32]>,
    position: usize,
    /// Record numbers by partition index.
    queues: Vec<VecDeque<u64>>,
    unsent: u64,
}

impl RecordAccumulator {
    pub fn round_robin(config: AccumulatorConfig, next_partition: usize) -> Self {
        Self { config, next_number: 0, number_limit: u64::MAX, next_partition, keyed: None }
    }

    /// Starts at a random position of `key_partitions`.
    pub fn keyed(config: AccumulatorConfig, key_partitions: Rc<[u32]>, prng: &mut Prng) -> Self {
        let queues = vec![VecDeque::new(); config.batch_cursors.len()];
        let position = prng.below(key_partitions.len() as u64) as usize;
        let keyed = KeyedQueues { key_partitions, position, queues, unsent: 0 };
        Self { keyed: Some(keyed), ..Self::round_robin(config, 0) }
    }

    /// Number of records returned by `drain` so far.
    pub fn drained_records(&self) -> u64 {
        self.next_number - self.keyed.as_ref().map_or(0, |keyed| keyed.unsent)
    }

    /// Lets `drain` return only `records` more records. The last batches need not be full.
    pub fn limit_to(&mut self, records: u64) {
        self.number_limit = self.drained_records() + records;
    }

    pub fn is_at_limit(&self) -> bool {
        self.drained_records() == self.number_limit
    }

    /// The batches of the next request. Without a schedule, batches are always full.
    pub fn drain(&mut self, now_ns: u64, schedule: Option<&Schedule>) -> Drained {
        if self.keyed.is_some() {
            return self.drain_keyed(now_ns, schedule);
        }
        let mut batches = Vec::with_capacity(self.config.batches_max);
        let mut ready_ns = now_ns;
        while batches.len() < self.config.batches_max && !self.is_at_limit() {
            let partition_index = self.next_partition % self.config.batch_cursors.len();
            let cursor = &self.config.batch_cursors[partition_index];
            let full_count =
                (cursor.full_batch_records() as u64).min(self.number_limit - self.next_number);
            let (count, since_ns) = match self.ready_records(now_ns, full_count, schedule) {
                Ok(ready) => ready,
                Err(at_ns) if batches.is_empty() => return Drained::WaitUntil(at_ns),
                Err(_) => break,
            };
            ready_ns = ready_ns.min(since_ns);
            let encoded = self.config.batch_cursors[partition_index].next_batch(count);
            let numbers = RecordNumbers::Consecutive(self.next_number);
            self.next_number += encoded.count as u64;
            batches.push(ProducerBatch { partition_index, encoded, numbers });
            self.next_partition = partition_index + 1;
        }
        Drained::Send(batches, ready_ns)
    }

    /// The number of records for the next batch and the time since which it has been ready, or the time at which it
    /// will be ready.
    fn ready_records(
        &self,
        now_ns: u64,
        full_count: u64,
        schedule: Option<&Schedule>,
    ) -> Result<(usize, u64), u64> {
        let Some(schedule) = schedule else { return Ok((full_count as usize, now_ns)) };
        let waiting = schedule.scheduled_count(now_ns).saturating_sub(self.next_number);
        let first_ns = schedule.scheduled_ns(self.next_number);
        let lingered_ns = first_ns.saturating_add(self.config.linger_ns);
        let full_ns = schedule.scheduled_ns(self.next_number + full_count - 1);
        let ready_ns = lingered_ns.min(full_ns);
        let has_ended = now_ns >= schedule.end_ns();
        if waiting > 0 && (waiting >= full_count || ready_ns <= now_ns || has_ended) {
            return Ok((waiting.min(full_count) as usize, ready_ns.min(now_ns)));
        }
        if first_ns >= schedule.end_ns() {
            return Err(u64::MAX);
        }
        Err(ready_ns.min(schedule.end_ns()))
    }

    fn drain_keyed(&mut self, now_ns: u64, schedule: Option<&Schedule>) -> Drained {
        let Some(keyed) = &mut self.keyed else { return Drained::WaitUntil(u64::MAX) };
        let config = &mut self.config;
        let partition_count = config.batch_cursors.len();
        // An open loop queues all records that are due. A closed loop creates records until one batch is full.
        let due = schedule.map_or(u64::MAX, |schedule| schedule.scheduled_count(now_ns));
        let mut has_full_batch = false;
        while self.next_number < due.min(self.number_limit)
            && !(schedule.is_none() && has_full_batch)
        {
            let partition_index = keyed.key_partitions[keyed.position] as usize;
            keyed.position = (keyed.position + 1) % keyed.key_partitions.len();
            keyed.queues[partition_index].push_back(self.next_number);
            has_full_batch |= keyed.queues[partition_index].len()
                >= config.batch_cursors[partition_index].full_batch_records();
            self.next_number += 1;
            keyed.unsent += 1;
        }
        let has_ended = self.next_number == self.number_limit
            || schedule.is_some_and(|schedule| now_ns >= schedule.end_ns());
        let mut batches = Vec::new();
        let (mut ready_ns, mut wake_ns) = (now_ns, u64::MAX);
        for step in 0..partition_count {
            let partition_index = (self.next_partition + step) % partition_count;
            let queue = &mut keyed.queues[partition_index];
            let Some(first) = queue.front() else { continue };
            let lingered_ns = schedule
                .map_or(u64::MAX, |schedule| schedule.scheduled_ns(*first) + config.linger_ns);
            let full_count = config.batch_cursors[partition_index].full_batch_records();
            if queue.len() < full_count && lingered_ns > now_ns && !has_ended {
                wake_ns = wake_ns.min(lingered_ns);
                continue;
            }
            if batches.len() == config.batches_max {
                break;
            }
            if queue.len() < full_count {
                ready_ns = ready_ns.min(lingered_ns);
            }
            let encoded = config.batch_cursors[partition_index].next_batch(queue.len());
            keyed.unsent -= encoded.count as u64;
            let numbers = RecordNumbers::Listed(queue.drain(..encoded.count).collect());
            batches.push(ProducerBatch { partition_index, encoded, numbers });
        }
        if let Some(last) = batches.last() {
            self.next_partition = last.partition_index + 1;
            return Drained::Send(batches, ready_ns);
        }
        // The next scheduled record may fill a batch.
        let next_ns = schedule.map_or(u64::MAX, |schedule| {
            if schedule.scheduled_ns(self.next_number) < schedule.end_ns() {
                schedule.scheduled_ns(self.next_number)
            } else if keyed.unsent > 0 {
                schedule.end_ns()
            } else {
                u64::MAX
            }
        });
        Drained::WaitUntil(wake_ns.min(next_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::batch_cache::BatchCache;
    use crate::batch::compression::CompressionType;
    use crate::batch::payload::Payload;
    use crate::batch::record_spec::RecordSpec;
    use crate::batch::size::SizeDistribution;
    use crate::client::schedule::RateStep;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn every_scheduled_record_is_sent_once(
            keyed in any::<bool>(),
            partition_count in 1_usize..8,
            full_count in 1_usize..20,
            largest in 10_usize..400,
            batches_max in 1_usize..5,
            linger_ns in 0_u64..50_000_000,
            rate in 10.0_f64..2000.0,
        ) {
            let spec = RecordSpec {
                sizes: SizeDistribution::Uniform(10, largest),
                payload: Payload::Zero,
                batch_bytes: 1000,
                batch_records: full_count,
                compression: CompressionType::None,
                seed: 1,
            };
            let cache = BatchCache::new(&spec);
            let batch_cursors = (0..partition_count).map(|index| BatchCursor::new(&cache, Prng::new(index as u64))).collect();
            let config = AccumulatorConfig { batch_cursors, batches_max, linger_ns };
            let mut prng = Prng::new(1);
            let mut accumulator = if keyed {
                let key_partitions = (0..997).map(|_| prng.below(partition_count as u64) as u32).collect();
                RecordAccumulator::keyed(config, key_partitions, &mut prng)
            } else {
                RecordAccumulator::round_robin(config, 0)
            };
            let steps = [RateStep { rate, duration_ns: 500_000_000 }];
            let schedule = Schedule::new(1000, &steps, 0, 1);
            let mut numbers = Vec::new();
            let mut now_ns = 0;
            loop {
                match accumulator.drain(now_ns, Some(&schedule)) {
                    Drained::Send(batches, ready_ns) => {
                        prop_assert!(batches.len() <= batches_max && ready_ns <= now_ns);
                        for batch in batches {
                            let count = batch.encoded.count;
                            prop_assert!(count > 0 && count <= full_count);
                            match batch.numbers {
                                RecordNumbers::Consecutive(first) => numbers.extend(first..first + count as u64),
                                RecordNumbers::Listed(listed) => {
                                    prop_assert_eq!(listed.len(), count);
                                    numbers.extend(listed.iter());
                                }
                            }
                        }
                    }
                    Drained::WaitUntil(u64::MAX) => break,
                    Drained::WaitUntil(at_ns) => now_ns = at_ns.max(now_ns + 1),
                }
            }
            numbers.sort_unstable();
            let scheduled = schedule.scheduled_count(u64::MAX);
            prop_assert_eq!(numbers, (0..scheduled).collect::<Vec<_>>());
            prop_assert_eq!(accumulator.drained_records(), scheduled);
        }
    }
}
