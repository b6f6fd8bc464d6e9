//! The state of the controller for the main thread and the admin port.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::{self, Thread};

use millrace_controller::{QuorumStatus, Role};
use millrace_metadata::MetadataImage;

/// A number that the controller's thread sets.
#[derive(Debug, Default)]
pub struct Gauge(AtomicI64);

impl Gauge {
    /// The last value.
    pub fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }

    fn add(&self, count: i64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, value: impl TryInto<i64>) {
        self.0.store(value.try_into().unwrap_or(i64::MAX), Ordering::Relaxed);
    }
}

/// The numbers of the metrics, which `docs/reference/metrics.md` describes.
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "the names are those of the metrics")]
pub struct ControllerGauges {
    pub active: Gauge,
    pub leader_id: Gauge,
    pub epoch: Gauge,
    pub high_watermark: Gauge,
    pub log_end_offset: Gauge,
    pub voters: Gauge,
    pub observer: Gauge,
    pub unreachable_voters: Gauge,
    pub elections: Gauge,
    pub fenced_brokers: Gauge,
    pub active_brokers: Gauge,
    pub offline_partitions: Gauge,
    pub topics: Gauge,
    pub partitions: Gauge,
    pub imbalanced_partitions: Gauge,
    pub unclean_elections: Gauge,
    pub appended_records: Gauge,
    pub fetched_records: Gauge,
    role: Gauge,
}

impl ControllerGauges {
    /// A single node is always its own active controller, and has no other replica to elect.
    pub(crate) fn of_single_node(image: &MetadataImage) -> Self {
        let gauges = Self::default();
        gauges.active.set(1);
        gauges.count(image);
        gauges
    }

    pub(super) fn count(&self, image: &MetadataImage) {
        let brokers = &image.cluster.brokers;
        let fenced = brokers.values().filter(|broker| broker.fenced).count();
        self.fenced_brokers.set(fenced);
        self.active_brokers.set(brokers.len() - fenced);
        self.topics.set(image.topics.len());
        self.partitions.set(image.topics.partition_count());
        let partitions = || image.topics.iter().flat_map(|topic| topic.partitions.iter());
        self.offline_partitions.set(partitions().filter(|it| it.leader < 0).count());
        self.imbalanced_partitions
            .set(partitions().filter(|it| it.leader != it.preferred_leader()).count());
    }

    /// A new leader is recovering until it has heard of its election, so the active controller misses none.
    pub(super) fn count_unclean_elections(&self, before: &MetadataImage, after: &MetadataImage) {
        for topic in after.topics.changed_since(&before.topics) {
            let Some(old) = before.topics.by_id(topic.id) else { continue };
            let pairs = old.partitions.iter().zip(&topic.partitions);
            let elected = pairs.filter(|(old, new)| {
                new.leader_recovering && new.leader >= 0 && new.leader != old.leader
            });
            self.unclean_elections.add(elected.count() as i64);
        }
    }
}

/// What other threads know about the controller.
#[derive(Debug)]
pub struct ControllerReport {
    /// The numbers of the metrics.
    pub gauges: ControllerGauges,
    /// Whether the controller's thread has stopped responding. The main thread sets it.
    pub is_stuck: AtomicBool,
    /// Whether a broker runs in the process. The main thread sets it.
    pub has_broker: AtomicBool,
    /// Whether the controller has to stop. The main thread sets it.
    pub is_stopping: AtomicBool,
    /// Whether the controller lacks a protection of a broker that may be running.
    pub(super) is_in_doubt: AtomicBool,
    has_quorum: AtomicBool,
    is_dependable: AtomicBool,
    cluster_id: OnceLock<String>,
    failure: OnceLock<String>,
    creator: Thread,
}

/// The thread that creates a report is unparked when the cluster id or a failure becomes known.
impl Default for ControllerReport {
    fn default() -> Self {
        let report = Self {
            gauges: ControllerGauges::default(),
            is_stuck: AtomicBool::new(false),
            has_broker: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            is_in_doubt: AtomicBool::new(false),
            has_quorum: AtomicBool::new(false),
            is_dependable: AtomicBool::new(false),
            cluster_id: OnceLock::new(),
            failure: OnceLock::new(),
            creator: thread::current(),
        };
        report.gauges.leader_id.set(-1);
        report
    }
}

impl ControllerReport {
    /// The id of the cluster, once it is on disk.
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.get().map(String::as_str)
    }

    /// Why the process has to end, and what to do about it.
    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// Whether this node has the metadata, and knows a leader that can commit changes.
    pub fn has_quorum(&self) -> bool {
        self.has_quorum.load(Ordering::Relaxed)
    }

    /// See [`QuorumStatus::is_dependable`]. A controller that may have to end its process is not.
    pub fn is_dependable(&self) -> bool {
        self.is_dependable.load(Ordering::Relaxed) && !self.is_in_doubt.load(Ordering::Relaxed)
    }

    /// Only the first failure is kept.
    pub(super) fn fail(&self, failure: &str) {
        self.announce(&self.failure, failure);
    }

    fn announce(&self, slot: &OnceLock<String>, text: &str) {
        if slot.get().is_none() {
            slot.get_or_init(|| text.to_owned());
            self.creator.unpark();
        }
    }

    pub(super) fn set_status(&self, status: &QuorumStatus) {
        let gauges = &self.gauges;
        gauges.active.set(status.is_active);
        gauges.leader_id.set(status.leader_id.unwrap_or(-1));
        gauges.epoch.set(status.epoch);
        gauges.high_watermark.set(status.high_watermark);
        gauges.role.set(status.role as i64);
        // The first status has the records from before the start.
        if gauges.log_end_offset.get() > 0 {
            let records = if status.role == Role::Leader {
                &gauges.appended_records
            } else {
                &gauges.fetched_records
            };
            records.add((status.log_end - gauges.log_end_offset.get()).max(0));
        }
        gauges.log_end_offset.set(status.log_end);
        gauges.voters.set(status.voters.len());
        gauges.unreachable_voters.set(status.unreachable_voters);
        gauges.observer.set(status.role == Role::Observer);
        gauges.elections.set(status.elections);
        let has_majority = status.unreachable_voters * 2 < status.voters.len().max(1);
        let has_quorum = status.is_loaded && status.leader_id.is_some() && has_majority;
        self.has_quorum.store(has_quorum, Ordering::Relaxed);
        self.is_dependable.store(status.is_dependable, Ordering::Relaxed);
        if let Some(failure) = &status.failure {
            self.fail(failure);
        } else if let Some(id) = &status.cluster_id {
            self.announce(&self.cluster_id, id);
        }
    }

    /// The node's part in the quorum.
    pub(crate) fn role(&self) -> Role {
        let mut roles = [Role::Observer, Role::Follower, Role::Candidate, Role::Leader].into_iter();
        roles.find(|role| *role as i64 == self.gauges.role.get()).unwrap_or_default()
    }
}
