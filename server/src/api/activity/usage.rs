//! The counters of one client and topic.

use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::{Nanos, TopicId};

use super::Occurrences;
use crate::metrics::SentRecords;
use crate::stages::StageTimes;

const WINDOW_NS: u64 = 10_000_000_000;
/// For how long the slowest request is kept while there are faster ones.
const SLOWEST_KEPT_MS: u64 = 10 * 60 * 1000;
/// By their ids.
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// How a client uses a topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    #[default]
    Producer,
    Consumer,
    ShareConsumer,
}

/// What the header of a producer's batch says.
#[derive(Debug, Clone, Copy, Default)]
pub struct Batch {
    records: u32,
    bytes: u32,
    codec_bit: u8,
}

impl Batch {
    /// A malformed batch is empty.
    pub fn of(bytes: &[u8]) -> Self {
        let Ok(header) = BatchHeader::parse(bytes) else { return Self::default() };
        Self {
            records: header.record_count.try_into().unwrap_or(0),
            bytes: bytes.len().try_into().unwrap_or(u32::MAX),
            codec_bit: header.compression_type().map_or(0, |codec| 1 << codec.id()),
        }
    }

    pub(super) fn size(self) -> SentRecords {
        SentRecords { records: self.records.into(), bytes: self.bytes.into() }
    }
}

/// The slowest recent request of a client for a topic.
#[derive(Debug, Clone, Copy)]
pub struct Slowest {
    pub responded: Nanos,
    pub stages: StageTimes,
    pub bytes: u64,
}

impl Slowest {
    pub fn total_ns(&self) -> u64 {
        self.stages.iter().sum()
    }
}

/// Bytes in the current window of time and in the one before.
#[derive(Debug, Clone, Copy, Default)]
struct Windows {
    number: u64,
    current: u64,
    previous: u64,
}

impl Windows {
    fn at(self, now: Nanos) -> Self {
        let number = now.0 / WINDOW_NS;
        match number.saturating_sub(self.number) {
            0 => self,
            1 => Self { number, current: 0, previous: self.current },
            _ => Self { number, current: 0, previous: 0 },
        }
    }
}

/// What a client has done with a topic.
#[derive(Debug, Clone, Default)]
pub struct Usage {
    pub topic: TopicId,
    pub role: Role,
    pub requests: Occurrences,
    pub total: SentRecords,
    pub batches: u64,
    pub acks: Option<i16>,
    /// Each code with its count. Only the broker chooses codes, so there are few.
    pub errors: Vec<(i16, u64)>,
    slowest: Option<Slowest>,
    codec_bits: u8,
    windows: Windows,
    /// The number that the shard gave the latest request.
    request: u64,
    request_bytes: u64,
}

impl Usage {
    pub(super) fn new(topic: TopicId, role: Role, now: Nanos) -> Self {
        Self { topic, role, requests: Occurrences::since(now), ..Self::default() }
    }

    /// Counts a partition of a request. Returns the bytes of the request in this topic so far.
    pub(super) fn add(&mut self, request: u64, size: SentRecords, error: i16, now: Nanos) -> u64 {
        if self.request != request {
            (self.request, self.request_bytes) = (request, 0);
            self.requests.add(now);
            self.windows = self.windows.at(now);
        }
        self.total.add(size);
        self.windows.current += size.bytes;
        self.request_bytes += size.bytes;
        if error != 0 {
            match self.errors.iter_mut().find(|(code, _)| *code == error) {
                Some((_, count)) => *count += 1,
                None => self.errors.push((error, 1)),
            }
        }
        self.request_bytes
    }

    pub(super) fn add_batch(&mut self, batch: Batch, acks: i16, is_written: bool) {
        self.batches += u64::from(is_written);
        self.codec_bits |= batch.codec_bit;
        self.acks = Some(acks);
    }

    pub(super) fn keep_if_slowest(&mut self, request: Slowest) {
        if self.slowest(request.responded).is_none_or(|it| it.total_ns() < request.total_ns()) {
            self.slowest = Some(request);
        }
    }

    pub fn slowest(&self, now: Nanos) -> Option<&Slowest> {
        self.slowest.as_ref().filter(|it| now < it.responded.plus_ms(SLOWEST_KEPT_MS))
    }

    pub fn codecs(&self) -> impl Iterator<Item = &'static str> {
        (0..CODECS.len()).filter(|id| self.codec_bits & 1 << id != 0).map(|id| CODECS[id])
    }

    pub fn bytes_per_s(&self, now: Nanos) -> u64 {
        let Windows { number, current, previous } = self.windows.at(now);
        let since = Nanos(number.saturating_sub(1) * WINDOW_NS).max(self.requests.first);
        (current + previous).saturating_mul(1000) / now.ms_since(since).max(1000)
    }
}
