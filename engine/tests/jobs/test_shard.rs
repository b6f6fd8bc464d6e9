//! A minimal shard with one partition, which writes through storage jobs and recovers after a crash.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::limits::{BLOCK_BYTES, DIRECT_APPEND_BYTES_MAX};
use millrace_engine::log::index::OffsetPosition;
use millrace_engine::log::offset_checkpoint::LogOffsets;
use millrace_engine::partition::append::{Clock, produce_rules};
use millrace_engine::partition::commit::{CommitPlan, SegmentWrite, WalRange};
use millrace_engine::partition::find::Found;
use millrace_engine::partition::{Partition, RecoveredLog};
use millrace_engine::shard::call::Isolation;
use millrace_engine::shard::event::{
    Commit, Compaction, CompactionSummary, Event, Job, Open, StorageError, Truncation, WalWrite,
    WritePriority, WrittenSegment,
};
use millrace_engine::storage::Storage;
use millrace_engine::storage::StorageSettings;
use millrace_engine::storage::write::wal_file::list_wal_files;
use millrace_engine::storage::write::wal_file::read_wal_file;
use millrace_engine::storage::write::wal_file::wal_file_name;
use millrace_engine::wal::allocator::{Wal, WalFileId};
use millrace_engine::wal::entry::{EntryBuilder, EntrySize, RedoRange};
use millrace_engine::wal::replay::{self, RedoRecord};
use millrace_formats::record::batch::{BatchHeader, stamp_leader};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::{Offset, TopicPartition, Uuid};
use millrace_io::memory::align_up;
use millrace_io::sim::Sim;
use millrace_io::{Env, File, OpenMode};
use millrace_metadata::cleaner_settings::CleanerLimits;
use millrace_metadata::topic_config::TopicConfig;

pub const LOG_DIR: &str = "/d";
pub const PARTITION: TopicPartition = TopicPartition { topic_id: Uuid(0x1234_5678), partition: 0 };

/// The position at which a read without an index starts.
pub const SEGMENT_START: OffsetPosition = OffsetPosition { offset: 0, position: 0 };

pub fn partition_dir() -> Arc<Path> {
    Arc::from(Path::new("/d/orders-0"))
}

/// Segment size of partitions that are compacted.
pub const COMPACTED_SEGMENT_BYTES: i32 = 18_000;

pub fn config(segment_bytes: i32) -> Arc<TopicConfig> {
    let mut config = TopicConfig { segment_bytes, segment_ms: i64::MAX, ..TopicConfig::default() };
    config.cleanup_policy.compact = segment_bytes == COMPACTED_SEGMENT_BYTES;
    Arc::new(config)
}

pub fn settings(was_clean: bool) -> StorageSettings {
    StorageSettings {
        cache_bytes: 16 << 20,
        read_cache_bytes: 0,
        shard: 0,
        log_dir: Arc::from(Path::new(LOG_DIR)),
        wal_dir: None,
        fsync: true,
        was_clean,
        may_have_holes: false,
        recovery_points: Arc::default(),
    }
}

/// Runs a job and returns its events.
pub async fn run_job(storage: &Storage, job: Job) -> Vec<Event> {
    let events = RefCell::new(Vec::new());
    storage.run(job, &|event| events.borrow_mut().push(event)).await;
    events.into_inner()
}

pub fn open_job(leader_epoch: i32, redo: Vec<RedoRecord>, segment_bytes: i32) -> Job {
    Job::Open(Box::new(Open {
        partition: PARTITION,
        topic: Arc::from("orders"),
        dir: partition_dir(),
        config: config(segment_bytes),
        leader_epoch,
        is_leader: true,
        redo,
        log_start_offsets: LogOffsets::new(),
        reached_offsets: LogOffsets::new(),
        segment_checkpoint: None,
        truncation: None,
        copy: None,
        found: None,
    }))
}

pub async fn open(storage: &Storage, job: Job) -> Result<RecoveredLog, StorageError> {
    match run_job(storage, job).await.pop() {
        Some(Event::Opened { result, .. }) => result.map(|recovered| *recovered),
        other => panic!("{other:?}"),
    }
}

pub fn clock(env: &Env) -> Clock {
    Clock { monotonic: env.now(), wall_ms: env.wall_ms() }
}

/// Returns bytes that differ between calls and between positions.
fn random_bytes(env: &Env, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    let (step, mut word) = (env.random() | 1, 0_u64);
    for chunk in bytes.chunks_mut(size_of::<u64>()) {
        word = word.wrapping_add(step);
        chunk.copy_from_slice(&word.to_be_bytes()[..chunk.len()]);
    }
    bytes
}

/// Returns a batch of `records` records with `bytes` bytes each. `producer` is the id and the next sequence
/// of an idempotent producer.
pub fn batch(env: &Env, records: usize, bytes: usize, producer: Option<(i64, i32)>) -> Bytes {
    batch_of_keys(env, &vec!["key".to_owned(); records], bytes, producer)
}

/// Returns a batch with a record for each key, as [`batch`] does.
pub fn batch_of_keys(
    env: &Env,
    keys: &[String],
    bytes: usize,
    producer: Option<(i64, i32)>,
) -> Bytes {
    let (producer_id, base_sequence) = producer.unwrap_or((-1, -1));
    let producer_epoch = if producer_id < 0 { -1 } else { 0 };
    let options =
        BatchOptions { producer_id, producer_epoch, base_sequence, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(options);
    let value = random_bytes(env, bytes);
    for (i, key) in keys.iter().enumerate() {
        let time = env.wall_ms() + i as i64;
        builder.push(time, Some(key.as_bytes()), Some(&value), &[]).unwrap();
    }
    builder.finish()
}

/// The expected state, which survives crashes.
#[derive(Default)]
pub struct Model {
    /// Base offset, next offset and stored bytes of each batch.
    pub batches: Vec<(Offset, Offset, Bytes)>,
    /// The end of the acknowledged records.
    pub acked: Offset,
    /// The next sequence of each producer.
    pub sequences: BTreeMap<i64, i32>,
}

impl Model {
    pub fn end_offset(&self) -> Offset {
        self.batches.last().map_or(0, |batch| batch.1)
    }

    /// Removes the records that recovery has not found.
    pub fn truncate(&mut self, end: Offset) {
        self.batches.retain(|batch| batch.1 <= end);
        assert_eq!(self.end_offset(), end, "the log ends at a batch boundary");
        self.sequences.clear();
        for (_, _, bytes) in &self.batches {
            let header = BatchHeader::parse(bytes).unwrap();
            if header.has_producer_id() {
                self.sequences.insert(header.producer_id, header.last_sequence() + 1);
            }
        }
        self.acked = end;
    }
}

pub struct TestShard {
    pub env: Env,
    pub storage: Storage,
    pub partition: Partition<()>,
    pub wal: Wal,
    pub model: Rc<RefCell<Model>>,
    pub events: Rc<RefCell<VecDeque<Event>>>,
    committing_to: Option<Offset>,
    /// From this many bytes on, records are committed directly in their segments.
    pub direct_bytes: u64,
    pub failures: Vec<StorageError>,
    segment_bytes: i32,
}

impl TestShard {
    /// Recovers the partition from disk, and then replaces the WAL files.
    pub async fn start(
        env: Env,
        settings: StorageSettings,
        model: Rc<RefCell<Model>>,
        leader_epoch: i32,
        segment_bytes: i32,
    ) -> Result<Self, StorageError> {
        env.create_dir(Path::new(LOG_DIR)).await.unwrap();
        let old = list_wal_files(&env, Path::new(LOG_DIR)).await.unwrap();
        let mut contents = Vec::new();
        for (_, _, path) in &old {
            let bytes = read_wal_file(&env, path).await.unwrap();
            contents.extend(replay::parse_file(&bytes).ok());
        }
        let (mut redo, highest) = replay::merge_files(contents);
        let storage = Storage::new(env.clone(), settings);
        let redo = redo.remove(&PARTITION).unwrap_or_default();
        let recovered = open(&storage, open_job(leader_epoch, redo, segment_bytes)).await?;
        let mut next_file = 0;
        for (_, file, path) in old {
            next_file = next_file.max(file + 1);
            env.remove_file(&path).await.unwrap();
        }
        env.sync_dir(Path::new(LOG_DIR)).await.unwrap();
        let mut wal = Wal::new(0, 8, highest + 1, next_file + 2);
        for file in next_file..next_file + 2 {
            let created = run_job(&storage, Job::CreateWalFile(file)).await;
            assert!(matches!(created[..], [Event::WalFile { result: Ok(()), .. }]), "{created:?}");
            wal.add_file(file);
        }
        let partition = Partition::new(
            PARTITION,
            Arc::from("orders"),
            partition_dir(),
            config(segment_bytes),
            leader_epoch,
            recovered,
        );
        let events = Rc::default();
        let (committing_to, failures) = (None, Vec::new());
        Ok(Self {
            env,
            storage,
            partition,
            wal,
            model,
            events,
            committing_to,
            direct_bytes: DIRECT_APPEND_BYTES_MAX.get(),
            failures,
            segment_bytes,
        })
    }

    /// Truncates the log as a shard does: closes the partition and opens it again without the records from `end_offset`
    /// on. Recovery gets what segments lack from memory.
    pub async fn truncate(&mut self, end_offset: Offset) -> Result<Offset, StorageError> {
        assert!(!self.is_committing());
        let generation = self.partition.log_id().generation;
        let redo = self.partition.unwritten_ranges().into_iter();
        let redo = redo.map(|(segment, position, bytes)| RedoRecord {
            generation,
            segment,
            position,
            bytes,
            extents: None,
        });
        let leader_epoch = self.partition.leader_epoch;
        let mut job = open_job(leader_epoch, redo.collect(), self.segment_bytes);
        let Job::Open(request) = &mut job else { unreachable!() };
        let first_segment = self.partition.first_segment();
        request.truncation =
            Some(Truncation { first_segment, end_offset, ..Truncation::default() });
        let recovered = open(&self.storage, job).await?;
        self.partition = Partition::new(
            PARTITION,
            Arc::from("orders"),
            partition_dir(),
            config(self.segment_bytes),
            leader_epoch,
            recovered,
        );
        self.wal.release_all(PARTITION);
        Ok(self.partition.offsets.log_end())
    }

    /// Cleans the first sealed segments, which become one.
    pub async fn compact(&mut self, segments: usize) -> Result<CompactionSummary, StorageError> {
        let config = TopicConfig { segment_bytes: i32::MAX, ..(*self.partition.config).clone() };
        let request = self.compaction(segments, config);
        self.run_compaction(request).await
    }

    /// A job that cleans the first sealed segments.
    pub fn compaction(&self, segments: usize, config: TopicConfig) -> Compaction {
        Compaction {
            partition: PARTITION,
            dir: partition_dir(),
            segments: self.partition.sealed()[..segments].to_vec(),
            first_dirty_offset: 0,
            config: Arc::new(config),
            now_ms: self.env.wall_ms(),
            producers: self.partition.last_records_of_producers(),
            recently_aborted: self.partition.recently_aborted(0..Offset::MAX),
            limits: CleanerLimits {
                dedupe_buffer_bytes: 1 << 20,
                load_factor: 0.9,
                io_bytes_per_second: None,
            },
        }
    }

    pub async fn run_compaction(
        &mut self,
        request: Compaction,
    ) -> Result<CompactionSummary, StorageError> {
        let mut events = run_job(&self.storage, Job::Compact(Box::new(request))).await;
        let Some(Event::Compacted { result, .. }) = events.pop() else { panic!("{events:?}") };
        for event in events {
            let Event::SegmentsReplaced { segment, .. } = event else { panic!("{event:?}") };
            self.partition.replace_segments(segment);
        }
        result.map(|summary| summary.expect("the partition is open"))
    }

    pub fn spawn(&self, job: Job) {
        let (storage, events) = (self.storage.clone(), Rc::clone(&self.events));
        let queued = storage.enqueue(job);
        self.env.spawn(async move {
            storage.run_queued(queued, &|event| events.borrow_mut().push_back(event)).await;
        });
    }

    pub fn append(&mut self, records: &Bytes) {
        let pool = Arc::clone(self.env.pool());
        let rules = produce_rules(&config(self.segment_bytes), false, true);
        let rules = millrace_formats::record::validate::ProduceRules {
            batch_bytes_max: usize::MAX,
            ..rules
        };
        let now = clock(&self.env);
        let appended = self.partition.append(&pool, now, records, &rules).unwrap();
        let (head, body) = records.split_first_chunk::<HEADER_BYTES>().unwrap();
        let mut head = *head;
        stamp_leader(&mut head, appended.base_offset, self.partition.leader_epoch);
        let stored = Bytes::from([&head[..], body].concat());
        let mut model = self.model.borrow_mut();
        assert_eq!(model.end_offset(), appended.base_offset);
        model.batches.push((appended.base_offset, appended.end, stored));
        let header = BatchHeader::parse(records).unwrap();
        if header.has_producer_id() {
            model.sequences.insert(header.producer_id, header.last_sequence() + 1);
        }
    }

    /// Appends a batch, and waits until it is in its segment.
    pub async fn write_through(&mut self, records: &Bytes) {
        self.append(records);
        self.commit();
        self.wait_until_idle().await;
        self.flush(false);
        self.wait_until_idle().await;
    }

    pub fn is_committing(&self) -> bool {
        self.committing_to.is_some()
    }

    /// Starts to commit all appended records.
    pub fn commit(&mut self) {
        assert!(self.committing_to.is_none());
        let end = self.partition.offsets.log_end();
        let direct = match self.partition.plan_commit(true, self.direct_bytes) {
            CommitPlan::Later => return,
            CommitPlan::Segments(writes) => writes,
            CommitPlan::Wal(range) => {
                if self.commit_to_wal(range, end) {
                    return;
                }
                self.partition.unschedule(range);
                if !self.partition.can_write() {
                    return;
                }
                self.partition.commit_to_segments()
            }
        };
        self.spawn(Job::Flush {
            partition: PARTITION,
            dir: partition_dir(),
            writes: direct,
            truncate_to_content: false,
            fsync: true,
            priority: WritePriority::Urgent,
        });
    }

    fn commit_to_wal(&mut self, scheduled: WalRange, end: Offset) -> bool {
        let WalRange { segment, from, to, .. } = scheduled;
        let range = RedoRange { log: self.partition.log_id(), segment, from, to };
        let size = EntrySize::default().with(&range);
        let Some(position) = self.wal.allocate(size.bytes()) else { return false };
        self.wal.pin(PARTITION, position.file_sequence, end);
        let mut header = Default::default();
        let mut entry = EntryBuilder::new(self.env.pool(), 0, position, size, &mut header);
        if range.is_out_of_line() {
            let tail = &self.partition.active().tail;
            entry.add_out_of_line(&range, tail.aligned_slices(from, to).1, |crc| {
                tail.slices(from, to).iter().fold(crc, |crc, part| crc32c::crc32c_append(crc, part))
            });
        } else {
            let tail = &self.partition.active().tail;
            entry.add_inline(&range, |target| tail.copy_to(from, to, target));
        }
        self.committing_to = Some(end);
        let wal = WalWrite { position, slices: entry.finish() };
        self.spawn(Job::Commit(Commit { wal, fsync: true }));
        true
    }

    pub fn flush(&mut self, truncate_to_content: bool) {
        if !self.partition.can_write() {
            return;
        }
        let writes: Vec<SegmentWrite> = if truncate_to_content {
            self.partition.flush_and_trim()
        } else {
            self.partition.write_scheduled()
        };
        if !writes.is_empty() {
            let (partition, dir) = (PARTITION, partition_dir());
            let (fsync, priority) = (true, WritePriority::Background);
            self.spawn(Job::Flush { partition, dir, writes, truncate_to_content, fsync, priority });
        }
    }

    /// Processes the events of storage jobs.
    pub fn handle_events(&mut self) {
        loop {
            let event = self.events.borrow_mut().pop_front();
            let Some(event) = event else { return };
            match event {
                Event::Committed(result) => {
                    let end = self.committing_to.take().unwrap();
                    match result {
                        Ok(()) => self.advance_durable(end),
                        Err(error) => self.failures.push(error),
                    }
                }
                Event::SegmentsWritten { written, result, .. } => {
                    self.on_segments_written(&written, result)
                }
                Event::JobFailed(error) => self.failures.push(error),
                other => panic!("{other:?}"),
            }
        }
    }

    fn on_segments_written(
        &mut self,
        written: &[WrittenSegment],
        result: Result<(), StorageError>,
    ) {
        if let Err(error) = result {
            for write in written {
                self.partition.write_failed(write.segment);
            }
            self.failures.push(error);
            return;
        }
        for write in written {
            self.partition.write_completed(write.segment, write.end, write.end_offset);
        }
        while let Some(seal) = self.partition.seal() {
            self.spawn(Job::Seal { dir: partition_dir(), seal });
        }
        let end = self.partition.written_offset();
        self.wal.release(PARTITION, end);
        self.advance_durable(end);
    }

    fn advance_durable(&mut self, end: Offset) {
        let end = end.max(self.partition.offsets.durable());
        self.partition.advance_durable(end);
        let mut model = self.model.borrow_mut();
        model.acked = model.acked.max(end);
    }

    /// Waits until all jobs have ended, and processes their events.
    pub async fn wait_until_idle(&mut self) {
        loop {
            self.handle_events();
            if self.storage.running_jobs() == 0 && self.events.borrow().is_empty() {
                return;
            }
            self.env.sleep_until(self.env.now().plus_ms(1)).await;
        }
    }

    /// Makes everything durable and writes all files, like a clean shutdown.
    pub async fn stop_cleanly(&mut self) {
        self.wait_until_idle().await;
        while self.partition.is_dirty() {
            self.commit();
            self.wait_until_idle().await;
        }
        self.flush(false);
        self.wait_until_idle().await;
        let seal = self.partition.seal_active();
        self.spawn(Job::Seal { dir: partition_dir(), seal });
        self.wait_until_idle().await;
    }

    /// Reads from `offset` on, like a fetch.
    pub async fn read(&self, offset: Offset, bytes_max: usize) -> Bytes {
        let found =
            self.partition.find(offset, bytes_max, usize::MAX, Isolation::Uncommitted).unwrap();
        match found {
            Found::End => Bytes::new(),
            Found::Memory { records, .. } => Bytes::from(records.concat()),
            Found::Disk(plan) => {
                let job = Job::Read { read: 1, slot: 0, dir: partition_dir(), plan };
                match run_job(&self.storage, job).await.pop() {
                    Some(Event::ReadDone { result, .. }) => {
                        let bytes = Bytes::from(result.unwrap().slices.concat());
                        assert!(!bytes.is_empty(), "no batch was read: {plan:?}");
                        bytes
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
    }
}

/// Splits bytes into batches.
pub fn split_batches(bytes: &Bytes) -> Vec<(Offset, Offset, Bytes)> {
    let (mut out, mut at) = (Vec::new(), 0);
    while at < bytes.len() {
        let header = BatchHeader::parse(&bytes[at..]).unwrap();
        let end = at + header.size_bytes();
        out.push((header.base_offset, header.next_offset(), bytes.slice(at..end)));
        at = end;
    }
    out
}

pub async fn file_bytes(env: &Env, path: &Path) -> Vec<u8> {
    let file = env.open(path, OpenMode::ReadOnly).await.unwrap();
    let size = file.size().await.unwrap();
    file.read_at(0, align_up(size) as usize).await.unwrap().to_vec()
}

/// Overwrites bytes of a file durably.
pub async fn overwrite(env: &Env, path: &Path, at: usize, new: &[u8]) {
    let mut bytes = file_bytes(env, path).await;
    let size = bytes.len();
    bytes[at..at + new.len()].copy_from_slice(new);
    let mut buffer = env.pool().buffer(size.next_multiple_of(BLOCK_BYTES));
    buffer.as_mut_slice().fill(0);
    buffer.as_mut_slice()[..size].copy_from_slice(&bytes);
    let file = env.open(path, OpenMode::ReadWrite).await.unwrap();
    file.write_at(0, vec![buffer.into_aligned_slice()]).await.unwrap();
    file.truncate(size as u64).await.unwrap();
    file.sync_data().await.unwrap();
}

pub async fn file_names(env: &Env, dir: &Path) -> Vec<String> {
    env.list_dir(dir).await.unwrap().into_iter().map(|entry| entry.name).collect()
}

pub fn wal_file_path(file: WalFileId) -> PathBuf {
    Path::new(LOG_DIR).join(wal_file_name(0, file))
}

/// Runs a test to its end on a new simulated machine.
pub fn simulate(seed: u64, test: impl AsyncFnOnce(Env) + 'static) {
    let sim = Sim::new(seed);
    sim.run(test(sim.env(0))).expect("ends");
}
