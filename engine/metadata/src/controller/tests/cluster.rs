//! The active controller of a quorum, with brokers that the tests play.

mod brokers;
mod crashes;
mod partitions;
mod random;
mod sessions;
mod settings;

use std::sync::Arc;

use millrace_formats::types::{Nanos, NodeId, TopicPartition, Uuid};

use super::{Harness, TestBrokerConfig, describe, registration, topic};
use crate::bootstrap;
use crate::configs::ResourceKind;
use crate::controller::call::{
    BrokerRegistration, ConfigChange, IncrementalAlterConfigs, NewTopic, PartitionReassignment,
    ReassignPartitions, ResourceChanges,
};
use crate::controller::cluster_calls::{
    Activate, AlterPartitions, BrokerHeartbeat, EndSession, HeartbeatReply, IsrChange, JoinBroker,
    Tick,
};
use crate::controller::{ClusterSettings, Controller, ControllerError, ControllerSettings};
use crate::features::{ELR_VERSION, METADATA_VERSION};
use crate::loader::MetadataLoader;
use crate::record;
use crate::topics::PartitionImage;

const CONTROLLER: NodeId = 100;
const SESSION_MS: u64 = 2_000;
const REBALANCE_MS: u64 = 30_000;
const MIN_ISR: &str = "min.insync.replicas";
const UNCLEAN: &str = "unclean.leader.election.enable";
const WITH_ELR: &[(&str, i16)] = &[(METADATA_VERSION, 30), (ELR_VERSION, 1)];
const WITHOUT_ELR: &[(&str, i16)] = &[(METADATA_VERSION, 30)];

/// The methods that take no topic refer to partition 0 of the topic `t`.
struct Cluster {
    host: Harness,
    now: Nanos,
    incarnations: u128,
}

fn log_dir(id: NodeId, index: u32) -> Uuid {
    Uuid(1_000 + u128::from(id.unsigned_abs() * 10 + index))
}

/// `ok`, or the variant of the error.
fn outcome<T>(result: &Result<T, ControllerError>) -> String {
    let variant = |error| describe(error).split(':').next().unwrap().to_owned();
    result.as_ref().map_or_else(variant, |_| "ok".to_owned())
}

impl Cluster {
    /// A new cluster whose brokers 1 to `brokers` are unfenced.
    fn new(features: &[(&str, i16)], brokers: NodeId) -> Self {
        let controller = Self::controller(Arc::default(), 0, Nanos(0));
        let (image, observer) = (Arc::default(), MetadataLoader::new());
        let host = Harness { controller, image, observer, batches_written: 0, random: 1 };
        let mut cluster = Self { host, now: Nanos(0), incarnations: 0 };
        let level = |(name, level): &(&str, i16)| {
            record::FeatureLevel { name: (*name).into(), feature_level: *level }.into()
        };
        cluster.host.call(Activate { bootstrap: features.iter().map(level).collect() });
        (1..=brokers).for_each(|id| cluster.start(id, false));
        cluster
    }

    fn controller(image: Arc<crate::MetadataImage>, next: i64, now: Nanos) -> Controller {
        let node = ControllerSettings {
            node_id: CONTROLLER,
            replication_factor_default: 3,
            ..super::settings()
        };
        let cluster = ClusterSettings {
            session_timeout_ms: SESSION_MS,
            has_short_sessions: false,
            leader_imbalance_check_ms: Some(REBALANCE_MS),
            unclean_election_check_ms: 300_000,
        };
        Controller::of_cluster(node, cluster, Arc::new(TestBrokerConfig), image, next, 1, now)
    }

    fn fail_over(&mut self) {
        let (image, next) = (Arc::clone(&self.host.image), self.host.controller.next_offset());
        self.host.controller = Self::controller(image, next, self.now);
        self.host.call(Activate { bootstrap: bootstrap::cluster_records(&[]) });
    }

    /// The call with which a new process of a broker registers after a crash. It has two log directories.
    fn new_process(&mut self, id: NodeId) -> Box<JoinBroker> {
        self.incarnations += 1;
        let mut registration = BrokerRegistration {
            incarnation_id: Uuid(self.incarnations),
            log_dirs: vec![log_dir(id, 0), log_dir(id, 1)],
            ..registration(id)
        };
        registration.features.push(crate::mirrors::MIRROR_FEATURE.into());
        Box::new(JoinBroker {
            registration,
            previous_broker_epoch: -1,
            flushed_broker_epoch: None,
            disk_epoch: None,
            is_migrating_zk_broker: false,
        })
    }

    fn register(&mut self, id: NodeId, has_stopped_cleanly: bool) -> Result<i64, ControllerError> {
        let mut call = self.new_process(id);
        if has_stopped_cleanly {
            call.previous_broker_epoch = self.epoch(id);
        }
        self.host.call(call)
    }

    fn start(&mut self, id: NodeId, has_stopped_cleanly: bool) {
        self.register(id, has_stopped_cleanly).unwrap();
        assert!(!self.beat(id, |_| {}).is_fenced);
    }

    fn kill(&mut self, broker_id: NodeId) {
        self.host.call(EndSession { broker_id, broker_epoch: self.epoch(broker_id) });
    }

    fn epoch(&self, id: NodeId) -> i64 {
        self.host.image.cluster.broker(id).map_or(-1, |broker| broker.epoch)
    }

    fn is_fenced(&self, id: NodeId) -> bool {
        self.host.image.cluster.broker(id).unwrap().fenced
    }

    /// Sends the heartbeat of a broker that has applied the whole log, after `edit` has changed it.
    fn beat(&mut self, id: NodeId, edit: impl FnOnce(&mut BrokerHeartbeat)) -> HeartbeatReply {
        let mut call = BrokerHeartbeat {
            broker_id: id,
            broker_epoch: self.epoch(id),
            metadata_offset: self.host.image.provenance.offset,
            ..BrokerHeartbeat::default()
        };
        edit(&mut call);
        self.host.call(call).unwrap()
    }

    fn tick_after(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
        self.host.controller.set_time(self.now);
        self.host.call(Tick);
    }

    /// Lets time pass, during which the brokers that are `alive` send heartbeats.
    fn run(&mut self, ms: u64, alive: &[NodeId]) {
        for _ in 0..ms / 100 {
            self.tick_after(100);
            for id in alive {
                self.beat(*id, |_| {});
            }
        }
    }

    fn create(&mut self, replicas: &[NodeId]) {
        let assignments = vec![(0, replicas.to_vec())];
        self.host.create(NewTopic { assignments, ..topic("t", -1, -1) }).unwrap();
    }

    fn at(&self, partition: i32) -> TopicPartition {
        TopicPartition { topic_id: self.host.image.topics.id_of("t").unwrap(), partition }
    }

    fn partition(&self) -> Arc<PartitionImage> {
        Arc::clone(self.host.image.topics.partition(self.at(0)).unwrap())
    }

    /// The leader, the ISR and the eligible leader replicas.
    fn state(&self) -> (NodeId, Vec<NodeId>, Vec<NodeId>) {
        let partition = self.partition();
        (partition.leader, partition.isr.clone(), partition.elr.clone())
    }

    fn isr_change(&self, index: i32, isr: &[NodeId]) -> IsrChange {
        let partition = self.host.image.topics.partition(self.at(index)).unwrap();
        IsrChange {
            partition: self.at(index),
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: isr.iter().map(|id| (*id, self.epoch(*id))).collect(),
            leader_recovery_state: 0,
        }
    }

    fn alter(&mut self, broker_id: NodeId, change: IsrChange) -> String {
        let (broker_epoch, partitions) = (self.epoch(broker_id), vec![change]);
        let results = self.host.call(AlterPartitions { broker_id, broker_epoch, partitions });
        outcome(&results.and_then(|mut results| results.remove(0)))
    }

    fn set_isr(&mut self, isr: &[NodeId]) -> String {
        self.alter(self.partition().leader, self.isr_change(0, isr))
    }

    fn reassign(&mut self, partition: i32, replicas: Option<&[NodeId]>) -> String {
        let call = PartitionReassignment {
            topic: "t".to_owned(),
            partition,
            replicas: replicas.map(<[NodeId]>::to_vec),
            allow_replication_factor_change: true,
        };
        outcome(&self.host.call(ReassignPartitions(vec![call]))[0])
    }

    fn configure(&mut self, kind: ResourceKind, name: &str, key: &str, value: &str) -> String {
        let change = ConfigChange { name: key.to_owned(), op: 0, value: Some(value.to_owned()) };
        let resource =
            ResourceChanges { kind: kind.0, name: name.to_owned(), changes: vec![change] };
        let call = IncrementalAlterConfigs { resources: vec![resource], validate_only: false };
        outcome(&self.host.call(call)[0].result)
    }

    fn configure_topic(&mut self, key: &str, value: &str) -> String {
        self.configure(ResourceKind::TOPIC, "t", key, value)
    }
}
