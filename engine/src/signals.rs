//! Signals that any thread can send to all shards: to shut down, that a disk has failed or is full, and to wake up. Also the rates that all
//! shards of a broker share.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering, fence};
use std::task::Waker;

use millrace_formats::types::{Nanos, ShardId};
use millrace_io::Wake;
use millrace_io::disk_turns::DiskQueues;
use millrace_io::event::Event;
use millrace_io::memory::lending::Lenders;
use millrace_io::write_progress::WriteProgress;

use crate::background_turns::BackgroundTurns;
use crate::decompression_budget::DecompressionBudget;
use crate::disk_health::DiskHealth;
use crate::quota_usage::QuotaUsage;
use crate::shard::follower_fetches::FollowerFetches;
use crate::shard_loads::{ShardLoads, UNUSED_WAKE_UPS_MAX};
use crate::wakers::Wakers;

/// The signals of one broker. Clones share them.
#[derive(Clone)]
pub struct BrokerSignals {
    /// Starts a clean shutdown.
    pub shutdown: ShutdownSignal,
    /// Which log directories have failed or are full.
    pub disks: DiskHealth,
    /// By shard, the progress of its writes.
    pub write_progress: Arc<[Arc<WriteProgress>]>,
    /// Wakes shards, and detects those that no longer respond.
    pub watchdog: Watchdog,
    /// What keeps shards from serving their partitions.
    pub readiness: Readiness,
    /// What the shards that share a write-ahead log know about each other.
    pub activity: Activity,
    /// How busy the shards are.
    pub loads: ShardLoads,
    pub(crate) cleanings: BackgroundTurns,
    pub(crate) scrubs: BackgroundTurns,
    pub(crate) decompression: DecompressionBudget,
    /// By log directory.
    pub(crate) disk_queues: Arc<[Arc<DiskQueues>]>,
    /// The epoch of the broker's registration in a cluster.
    pub broker_epoch: BrokerEpoch,
    /// The same, once all usable log directories have recorded it.
    pub recorded_epoch: BrokerEpoch,
    /// Whether the broker serves no client at present.
    pub suspension: Suspension,
    /// The memory that shards have borrowed from each other.
    pub lenders: Lenders,
    /// When followers have last fetched.
    pub follower_fetches: FollowerFetches,
    /// By log directory, how many fetches have waited long for its disk.
    pub overdue_reads: Arc<[AtomicUsize]>,
    /// What throttled replicas have copied.
    pub throttled: ThrottledTransfers,
    /// How much of their quotas clients have used.
    pub quota_usage: QuotaUsage,
    /// The number of share sessions on all shards.
    pub share_sessions: Arc<AtomicUsize>,
    /// The sum of their numbers of partitions.
    pub share_session_partitions: Arc<AtomicUsize>,
}

impl BrokerSignals {
    /// Signals for the shards with these wakers.
    #[must_use]
    pub fn new(wakers: Vec<Arc<dyn Wake>>) -> Self {
        let shards = wakers.len();
        let wakers = Wakers::new(wakers);
        Self {
            shutdown: ShutdownSignal { is_set: Arc::default(), wakers: wakers.clone() },
            // Every log directory has a shard of its own at least.
            disks: DiskHealth::new(shards, wakers.clone()),
            activity: Activity {
                shards: (0..shards).map(|_| ShardActivity::default()).collect(),
                wakers: wakers.clone(),
            },
            loads: ShardLoads::new(shards),
            cleanings: BackgroundTurns::new(shards, wakers.clone()),
            scrubs: BackgroundTurns::new(shards, wakers.clone()),
            decompression: DecompressionBudget::default(),
            write_progress: (0..shards).map(|_| Arc::default()).collect(),
            disk_queues: (0..shards).map(|_| Arc::default()).collect(),
            watchdog: Watchdog {
                pending: (0..shards).map(|_| AtomicBool::new(false)).collect(),
                is_quiet: (0..shards).map(|_| AtomicBool::new(false)).collect(),
                wakers,
            },
            readiness: Readiness((0..shards).map(|_| ShardReadiness::default()).collect()),
            broker_epoch: BrokerEpoch::default(),
            recorded_epoch: BrokerEpoch::default(),
            suspension: Suspension::default(),
            lenders: Lenders::default(),
            follower_fetches: FollowerFetches::default(),
            overdue_reads: (0..shards).map(|_| AtomicUsize::new(0)).collect(),
            throttled: ThrottledTransfers::default(),
            share_sessions: Arc::default(),
            share_session_partitions: Arc::default(),
            quota_usage: QuotaUsage::default(),
        }
    }
}

/// What keeps shards from serving their partitions. Probes read it without waiting for a shard.
#[derive(Debug, Clone)]
pub struct Readiness(Arc<[ShardReadiness]>);

#[derive(Debug, Default)]
struct ShardReadiness {
    unserved_partitions: AtomicUsize,
    lacks_resources: AtomicBool,
}

impl Readiness {
    /// Publishes the state of a shard.
    pub fn set(&self, shard: ShardId, unserved_partitions: usize, lacks_resources: bool) {
        let Some(own) = self.0.get(usize::from(shard)) else { return };
        // The load keeps the cache line shared in the usual case.
        if own.unserved_partitions.load(Ordering::Relaxed) != unserved_partitions {
            own.unserved_partitions.store(unserved_partitions, Ordering::Relaxed);
        }
        if own.lacks_resources.load(Ordering::Relaxed) != lacks_resources {
            own.lacks_resources.store(lacks_resources, Ordering::Relaxed);
        }
    }

    /// Whether a file operation has been waiting for descriptors or memory for a second or longer.
    #[must_use]
    pub fn lacks_resources(&self) -> bool {
        self.0.iter().any(|shard| shard.lacks_resources.load(Ordering::Relaxed))
    }

    /// The number of partitions that are missing, could not be opened, or have lost the end of their log.
    #[must_use]
    pub fn unserved_partitions(&self) -> usize {
        self.0.iter().map(|shard| shard.unserved_partitions.load(Ordering::Relaxed)).sum()
    }
}

/// Which shards are writing to their write-ahead log, and which have stopped.
#[derive(Clone)]
pub struct Activity {
    shards: Arc<[ShardActivity]>,
    wakers: Wakers,
}

/// It has cache lines of its own, because it changes with each commit.
#[derive(Debug, Default)]
#[repr(align(128))]
struct ShardActivity {
    is_writing_wal: AtomicBool,
    has_stopped: AtomicBool,
    /// The storage jobs that its shutdown waits for.
    awaited_jobs: AtomicUsize,
    is_closed: AtomicBool,
}

impl Activity {
    /// While a shard has set this, it promises to clear it and then to read its queue, without being woken.
    pub(crate) fn set_writing_wal(&self, shard: ShardId, is_writing: bool) {
        let Some(own) = self.shards.get(usize::from(shard)) else { return };
        if own.is_writing_wal.load(Ordering::Relaxed) != is_writing {
            own.is_writing_wal.store(is_writing, Ordering::SeqCst);
            fence(Ordering::SeqCst);
        }
    }

    /// If this is true, the shard will read what has been sent to it so far.
    pub(crate) fn is_writing_wal(&self, shard: ShardId) -> bool {
        fence(Ordering::SeqCst);
        self.shards
            .get(usize::from(shard))
            .is_some_and(|it| it.is_writing_wal.load(Ordering::SeqCst))
    }

    /// Publishes how many jobs the shutdown of a shard waits for. `None` means that it has closed its files.
    pub(crate) fn set_awaited_jobs(&self, shard: ShardId, jobs: Option<usize>) {
        if let Some(own) = self.shards.get(usize::from(shard)) {
            own.awaited_jobs.store(jobs.unwrap_or(0), Ordering::Relaxed);
            own.is_closed.store(jobs.is_none(), Ordering::Relaxed);
        }
    }

    /// The shards that have not closed their files, each with the number of jobs that its shutdown waits for.
    pub fn open_shards(&self) -> impl Iterator<Item = (usize, usize)> {
        let shards = self.shards.iter().enumerate();
        let open = shards.filter(|(_, it)| !it.is_closed.load(Ordering::Relaxed));
        open.map(|(shard, it)| (shard, it.awaited_jobs.load(Ordering::Relaxed)))
    }

    /// A shard sends no more messages.
    pub(crate) fn mark_stopped(&self, shard: ShardId) {
        if let Some(own) = self.shards.get(usize::from(shard)) {
            own.has_stopped.store(true, Ordering::SeqCst);
        }
        self.wakers.wake_all();
    }

    pub(crate) fn has_stopped(&self, shard: ShardId) -> bool {
        self.shards.get(usize::from(shard)).is_none_or(|it| it.has_stopped.load(Ordering::SeqCst))
    }
}

/// The epoch of the broker's registration with the controllers of a cluster.
#[derive(Debug, Clone)]
pub struct BrokerEpoch(Arc<AtomicI64>);

impl BrokerEpoch {
    /// The epoch, or -1 if the broker is a single node or not registered yet.
    #[must_use]
    pub fn get(&self) -> i64 {
        self.0.load(Ordering::SeqCst)
    }

    /// Sets the epoch after a registration.
    pub fn set(&self, epoch: i64) {
        self.0.store(epoch, Ordering::SeqCst);
    }
}

impl Default for BrokerEpoch {
    fn default() -> Self {
        Self(Arc::new(AtomicI64::new(-1)))
    }
}

/// Whether the broker serves no client, because the cluster has ACLs that it cannot enforce.
#[derive(Debug, Clone, Default)]
pub struct Suspension(Arc<AtomicBool>);

impl Suspension {
    /// Whether requests have to be refused.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// Begins or ends the suspension. Returns whether it was active.
    #[must_use]
    pub fn replace(&self, is_active: bool) -> bool {
        self.0.swap(is_active, Ordering::AcqRel)
    }
}

/// The rates that a broker can limit.
#[derive(Debug, Clone, Default)]
pub struct ThrottledTransfers {
    /// From this broker to its followers.
    pub to_followers: SharedRate,
    /// From leaders to this broker.
    pub from_leaders: SharedRate,
    /// Between log directories.
    pub between_log_dirs: SharedRate,
}

/// The longest pause after a transfer, in milliseconds. It bounds the effect of an earlier, much lower limit.
const THROTTLE_PAUSE_MS_MAX: u64 = 10_000;
/// How long a transfer that hangs or is cancelled keeps others from beginning, in milliseconds.
const THROTTLE_ADVANCE_MS_MAX: u64 = 1_000;

/// Keeps the rate of transfers below a limit, on all shards together. Clones share the state.
///
/// A transfer may begin when the previous ones are within the limit, whatever its own size.
#[derive(Debug, Clone, Default)]
pub struct SharedRate {
    /// When all transfers so far are within the limit. Nanoseconds of the monotonic clock.
    within_limit_at: Arc<AtomicU64>,
}

impl SharedRate {
    /// When the next transfer may begin; `None` if that is now.
    #[must_use]
    pub fn exceeded_until(&self, now: Nanos) -> Option<Nanos> {
        let at = Nanos(self.within_limit_at.load(Ordering::Relaxed));
        (at > now).then_some(at)
    }

    /// Counts a transfer of at most `bytes` if it may begin now, so that other shards do not begin theirs at the same time. Returns the
    /// nanoseconds that it has taken in advance.
    #[must_use]
    pub fn try_begin(&self, now: Nanos, bytes: u64, bytes_per_second: u64) -> Option<u64> {
        let end = transfer_end(now, now.0, bytes, bytes_per_second)
            .min(now.plus_ms(THROTTLE_ADVANCE_MS_MAX).0);
        let take = |at| (at <= now.0).then_some(end);
        self.within_limit_at.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).ok()?;
        Some(end - now.0)
    }

    /// Counts a transfer.
    pub fn record(&self, now: Nanos, bytes: u64, bytes_per_second: u64) {
        self.settle(now, 0, bytes, bytes_per_second);
    }

    /// Replaces what [`Self::try_begin`] has counted by the real size of the transfer.
    pub fn settle(&self, now: Nanos, advance_ns: u64, bytes: u64, bytes_per_second: u64) {
        let start =
            |at: u64| if advance_ns > 0 { at.saturating_sub(advance_ns) } else { at.max(now.0) };
        let add = |at| Some(transfer_end(now, start(at), bytes, bytes_per_second));
        let _previous =
            self.within_limit_at.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
    }
}

fn transfer_end(now: Nanos, start: u64, bytes: u64, bytes_per_second: u64) -> u64 {
    let duration_ns = bytes.saturating_mul(1_000_000_000) / bytes_per_second.max(1);
    start.saturating_add(duration_ns).min(now.plus_ms(THROTTLE_PAUSE_MS_MAX).0)
}

/// Tells all shards to shut down.
#[derive(Clone)]
pub struct ShutdownSignal {
    is_set: Arc<AtomicBool>,
    wakers: Wakers,
}

impl ShutdownSignal {
    /// Starts a clean shutdown.
    pub fn start(&self) {
        self.is_set.store(true, Ordering::SeqCst);
        self.wakers.wake_all();
    }

    /// Whether a shutdown has started.
    #[must_use]
    pub fn has_started(&self) -> bool {
        self.is_set.load(Ordering::SeqCst)
    }
}

/// Wakes shards from other threads. A shard that does not react is stuck.
#[derive(Clone)]
pub struct Watchdog {
    /// Per shard: whether it has been woken and has not noticed yet.
    pending: Arc<[AtomicBool]>,
    /// Per shard: whether it has not run since the last probe.
    is_quiet: Arc<[AtomicBool]>,
    wakers: Wakers,
}

impl Watchdog {
    /// Wakes the shards that have not run since the previous probe. The others have shown that they are not stuck. Those without partitions
    /// take turns by `round`.
    pub fn probe(&self, round: u64, loads: &ShardLoads) {
        let turns = self.is_quiet.len().div_ceil(UNUSED_WAKE_UPS_MAX) as u64;
        for (shard, is_quiet) in (0..).zip(&*self.is_quiet) {
            let has_turn = loads.is_active(shard) || u64::from(shard) % turns == round % turns;
            if is_quiet.swap(true, Ordering::Relaxed) && has_turn {
                self.wake(shard);
            }
        }
    }

    /// Wakes a shard, which ends its [`ShardWakeUp::wait`].
    pub fn wake(&self, shard: ShardId) {
        if let Some(pending) = self.pending.get(usize::from(shard)) {
            pending.store(true, Ordering::SeqCst);
            self.wakers.wake(shard);
        }
    }

    /// Whether a shard has not completed an event-loop iteration since it was woken.
    #[must_use]
    pub fn is_unresponsive(&self, shard: ShardId) -> bool {
        let pending = self.pending.get(usize::from(shard));
        pending.is_some_and(|pending| pending.load(Ordering::SeqCst))
    }

    /// Notes that a shard runs. Returns whether it has been woken.
    fn take_pending(&self, shard: ShardId) -> bool {
        let take = |flags: &[AtomicBool]| {
            let flag = flags.get(usize::from(shard));
            // The load keeps the cache line shared in the usual case.
            flag.is_some_and(|it| it.load(Ordering::Relaxed) && it.swap(false, Ordering::SeqCst))
        };
        take(&self.is_quiet);
        take(&self.pending)
    }
}

/// The receiving end of [`Watchdog::wake`] on one shard.
pub struct ShardWakeUp {
    shard: ShardId,
    watchdog: Watchdog,
    notify: Event,
    console: Event,
    foreign: Arc<ForeignWake>,
    /// The tasks that have asked for a [`Self::foreign_waker`] since its last use.
    foreign_waiters: RefCell<Vec<Waker>>,
}

struct ForeignWake {
    is_pending: AtomicBool,
    shard: ShardId,
    wakers: Wakers,
}

impl std::task::Wake for ForeignWake {
    fn wake(self: Arc<Self>) {
        self.is_pending.store(true, Ordering::SeqCst);
        self.wakers.wake(self.shard);
    }
}

impl ShardWakeUp {
    pub(crate) fn new(shard: ShardId, watchdog: Watchdog) -> Self {
        let wakers = watchdog.wakers.clone();
        Self {
            shard,
            watchdog,
            notify: Event::default(),
            console: Event::default(),
            foreign: Arc::new(ForeignWake { is_pending: AtomicBool::new(false), shard, wakers }),
            foreign_waiters: RefCell::default(),
        }
    }

    /// Returns a waker with which any thread can wake `task` once. The task's own would not end the shard's sleep.
    /// It wakes all tasks that wait in this way, so they should be few.
    pub fn foreign_waker(&self, task: &Waker) -> Waker {
        let mut waiters = self.foreign_waiters.borrow_mut();
        if !waiters.iter().any(|waiter| waiter.will_wake(task)) {
            waiters.push(task.clone());
        }
        Arc::clone(&self.foreign).into()
    }

    /// Waits until another thread wakes the shard, or returns at once if one has since the last call. At most one
    /// task may wait.
    pub async fn wait(&self) {
        self.notify.wait().await;
    }

    /// Like [`Self::wait`], for the task that serves the web console.
    pub async fn wait_as_console(&self) {
        self.console.wait().await;
    }

    /// Passes a wake-up on to the waiting tasks. Runs once per event-loop iteration.
    pub(crate) fn poll(&self) {
        if self.watchdog.take_pending(self.shard) {
            self.notify.raise();
            self.console.raise();
        }
        let is_pending = &self.foreign.is_pending;
        if is_pending.load(Ordering::Relaxed) && is_pending.swap(false, Ordering::SeqCst) {
            self.foreign_waiters.take().into_iter().for_each(Waker::wake);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watchdog_probes_active_shards_each_time_and_few_of_the_others() {
        let sim = millrace_io::sim::Sim::new(1);
        let signals = BrokerSignals::new((0..63).map(|shard| sim.env(shard).waker()).collect());
        signals.loads.set_active(5, true);
        let mut probed = std::collections::BTreeSet::new();
        signals.watchdog.probe(0, &signals.loads);
        for round in 1..=16 {
            signals.watchdog.probe(round, &signals.loads);
            let pending = &signals.watchdog.pending;
            let woken = (0..63).filter(|shard| pending[*shard].swap(false, Ordering::SeqCst));
            let woken = Vec::from_iter(woken);
            assert!(woken.contains(&5) && woken.len() <= 5, "{woken:?}");
            probed.extend(woken);
        }
        assert_eq!(probed.len(), 63);
    }

    #[test]
    fn only_one_shard_begins_a_transfer_and_pays_for_its_real_size() {
        for planned in [100, 5_000, u64::MAX] {
            let (rate, now) = (SharedRate::default(), Nanos::default().plus_ms(7));
            let advance_ns = rate.try_begin(now, planned, 1_000).unwrap();
            assert_eq!(rate.clone().try_begin(now, 1, 1_000), None);
            assert_eq!(rate.exceeded_until(now.plus_ms(THROTTLE_ADVANCE_MS_MAX)), None);
            rate.settle(now.plus_ms(300), advance_ns, 700, 1_000);
            assert_eq!(rate.exceeded_until(now), Some(now.plus_ms(700)));
        }
    }

    #[test]
    fn transfers_wait_until_the_previous_ones_are_within_the_limit() {
        let (rate, now) = (SharedRate::default(), Nanos::default().plus_ms(7));
        assert_eq!(rate.exceeded_until(now), None);
        rate.record(now, 2_000, 1_000);
        rate.clone().record(now, 500, 1_000);
        assert_eq!(rate.exceeded_until(now), Some(now.plus_ms(2_500)));
        assert_eq!(rate.exceeded_until(now.plus_ms(2_500)), None);
        rate.record(now, u64::MAX, 0);
        assert_eq!(rate.exceeded_until(now), Some(now.plus_ms(THROTTLE_PAUSE_MS_MAX)));
    }
}
