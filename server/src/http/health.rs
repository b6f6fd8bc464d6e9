//! `GET /livez` and `GET /readyz`: whether the broker has to be restarted, and whether it accepts clients.

use std::sync::atomic::Ordering;

use millrace_formats::types::{NodeId, ShardId};
use millrace_metadata::MetadataImage;
use millrace_metadata::topics::NO_LEADER;

use super::AdminState;

/// What the broker is doing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Health {
    /// It recovers its state and does not accept connections yet.
    Starting,
    /// It accepts connections. This many of its log directories are offline.
    Running { offline_log_dirs: usize },
    /// It accepts connections, but cannot serve this many of the partitions that clients and controllers expect it to.
    Incomplete { unserved_partitions: usize },
    /// It serves clients, but this many of its replicas are not in sync. Only a probe that asks for it gets this answer.
    CatchingUp { lagging_replicas: usize },
    /// It serves no client, because the cluster has ACLs.
    Suspended,
    /// It cannot replicate, because it has had no valid password since its start.
    LockedOut,
    /// It accepts connections, but its storage waits for file descriptors or memory.
    LacksResources,
    /// It writes its state to disk.
    Stopping,
    /// A shard does not respond.
    Stuck(ShardId),
    /// The log directory with the metadata log is offline, or all of them are, so all writes fail.
    Offline,
    /// The process is only a controller, and its quorum has no leader that it knows of.
    NoQuorum,
    /// The quorum cannot count on its controller, so no other one should be stopped.
    ControllerLags,
    /// The thread of the controller does not respond.
    ControllerStuck,
}

impl Health {
    pub(super) fn current(broker: &AdminState) -> Self {
        match broker.controller.get() {
            Some(report) if report.is_stuck.load(Ordering::Relaxed) => {
                return Self::ControllerStuck;
            }
            // A broker serves its partitions without a quorum.
            Some(report) if !broker.config.has_broker() => {
                return match (report.is_stopping.load(Ordering::Relaxed), report.has_quorum()) {
                    (true, _) => Self::Stopping,
                    (false, true) if !report.is_dependable() => Self::ControllerLags,
                    (false, true) => Self::Running { offline_log_dirs: 0 },
                    (false, false) => Self::NoQuorum,
                };
            }
            _ => {}
        }
        let Some(running) = broker.running.get() else { return Self::Starting };
        let has_log_dir = broker.log_dirs().any(|log_dir| log_dir.is_online);
        if running.signals.disks.has_lost_metadata() || !has_log_dir {
            return Self::Offline;
        }
        if let Some(shard) = broker.stuck_shard() {
            return Self::Stuck(shard);
        }
        if running.signals.shutdown.has_started() {
            return Self::Stopping;
        }
        if running.signals.suspension.is_active() {
            return Self::Suspended;
        }
        if broker.counters.iter().any(|it| it.is_locked_out()) {
            return Self::LockedOut;
        }
        if running.signals.readiness.lacks_resources() {
            return Self::LacksResources;
        }
        let unserved_partitions = running.signals.readiness.unserved_partitions();
        if unserved_partitions > 0 {
            return Self::Incomplete { unserved_partitions };
        }
        if broker.controller.get().is_some_and(|report| !report.is_dependable()) {
            return Self::ControllerLags;
        }
        let offline = broker.log_dirs().filter(|log_dir| !log_dir.is_online);
        Self::Running { offline_log_dirs: offline.count() }
    }

    /// Whether a restart would not help. Starting and stopping may take long, but must not be interrupted.
    pub(super) const fn is_live(&self) -> bool {
        !matches!(self, Self::Stuck(_) | Self::Offline | Self::ControllerStuck)
    }

    /// Whether the broker accepts connections and serves them.
    pub(super) const fn is_ready(&self) -> bool {
        matches!(self, Self::Running { .. })
    }

    /// The answer of the deprecated probe. Orchestrators restart the broker if it fails, so it ignores problems of single partitions.
    pub(super) const fn is_serving(&self) -> bool {
        !matches!(self, Self::Starting | Self::Stopping | Self::Offline)
    }

    /// What the broker is doing, in words. Anybody may read this, so it contains no names and no paths.
    pub(super) fn message(&self) -> String {
        match self {
            Self::Starting => "the broker is starting: it recovers its logs, and joins its cluster if it belongs to one".to_owned(),
            Self::Running { offline_log_dirs: 0 } => "ok".to_owned(),
            Self::Running { offline_log_dirs } => format!(
                "ok, except for the partitions in offline log directories ({offline_log_dirs}): see the log"
            ),
            Self::Incomplete { unserved_partitions } => format!(
                "partitions are missing, could not be opened or have lost records ({unserved_partitions}), all others are \
                 served: see the log"
            ),
            Self::CatchingUp { lagging_replicas } => {
                format!("the broker serves clients, but has replicas that are not in sync ({lagging_replicas})")
            }
            Self::Suspended => "the broker serves no clients, because it has no authorizer for the ACLs of its cluster".to_owned(),
            Self::LockedOut => "the broker cannot log in to other brokers: create its user, or correct its password".to_owned(),
            Self::LacksResources => {
 "storage waits for file descriptors, memory or threads: the log names the limit".to_owned()
 }
            Self::Stopping => "the broker is shutting down".to_owned(),
            Self::Stuck(shard) => {
                format!("shard {shard} is stuck: its partitions and connections are blocked")
            }
            Self::NoQuorum => "the controller waits for a leader of its quorum, which needs a majority of the voters".to_owned(),
            Self::ControllerLags => "the controller waits to become a voter, or for its disk: see the log".to_owned(),
            Self::ControllerStuck => "the controller is stuck".to_owned(),
            Self::Offline => {
                "the log directory with the metadata log is offline, or all are: all writes fail until the disk is repaired \
                 and the broker restarted"
                    .to_owned()
            }
        }
    }
}

/// The replicas of a broker that have to catch up before another broker restarts. A replica without a leader cannot catch up, and one that a
/// reassignment adds is not needed yet.
pub(super) fn lagging_replicas(image: &MetadataImage, broker: NodeId) -> usize {
    let partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
    partitions
        .filter(|it| it.leader != NO_LEADER && it.replicas.contains(&broker))
        .filter(|it| !it.isr.contains(&broker) && !it.adding_replicas.contains(&broker))
        .count()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use millrace_config::{HostEnvironment, load};
    use millrace_engine::boot::BrokerSignals;
    use millrace_io::sim::Sim;

    use super::super::RunningBroker;
    use super::*;
    use crate::repeated_warnings::RepeatedWarnings;

    #[test]
    fn probes_follow_the_life_of_a_broker() {
        let environment = HostEnvironment { cores: 1, host_name: None };
        let loaded = load(b"log.dirs=/a,/b", &[], &environment).unwrap();
        let broker =
            AdminState::new(Arc::new(loaded.config), Arc::new([]), RepeatedWarnings::default());
        let expect = |health: Health, is_live, is_ready, word| {
            let current = Health::current(&broker);
            assert_eq!(current, health);
            assert_eq!((current.is_live(), current.is_ready()), (is_live, is_ready), "{current:?}");
            assert!(current.message().contains(word), "{}", current.message());
        };
        expect(Health::Starting, true, false, "starting");
        let signals = BrokerSignals::new(vec![Sim::new(1).env(0).waker()]);
        broker.set_running(RunningBroker { cluster_id: "c".to_owned(), signals: signals.clone() });
        expect(Health::Running { offline_log_dirs: 0 }, true, true, "ok");
        signals.readiness.set(0, 2, false);
        expect(Health::Incomplete { unserved_partitions: 2 }, true, false, "(2)");
        assert!(Health::current(&broker).is_serving());
        signals.readiness.set(0, 0, true);
        expect(Health::LacksResources, true, false, "descriptors");
        signals.readiness.set(0, 0, false);
        assert!(!signals.suspension.replace(true));
        expect(Health::Suspended, true, false, "ACLs");
        assert!(signals.suspension.replace(false));
        signals.disks.mark_failed(1);
        expect(Health::Running { offline_log_dirs: 1 }, true, true, "offline log directories (1)");
        broker.set_stuck_shard(Some(3));
        expect(Health::Stuck(3), false, false, "shard 3");
        broker.set_stuck_shard(None);
        signals.shutdown.start();
        expect(Health::Stopping, true, false, "shutting down");
        assert!(!Health::current(&broker).is_serving());
        signals.disks.mark_failed(0);
        expect(Health::Offline, false, false, "metadata log");
    }
}
