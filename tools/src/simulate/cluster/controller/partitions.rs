//! Changes of partitions that brokers and operators request (`ReplicationControlManager`).

use millrace::protocol::ErrorCode;
use millrace::protocol::messages::alter_partition::{
    AlterPartitionRequestBrokerState, AlterPartitionRequestPartition,
    AlterPartitionResponsePartition, AlterPartitionResponseTopic,
};
use millrace::protocol::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsResponseDirectory, AssignReplicasToDirsResponsePartition,
    AssignReplicasToDirsResponseTopic,
};
use millrace::protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse,
};
use millrace_engine::metadata::cluster::BrokerImage;
use millrace_engine::metadata::features::ELR_VERSION;
use millrace_engine::metadata::record::{FeatureLevel, MetadataRecord};
use millrace_engine::metadata::topics::PartitionImage;
use millrace_engine::types::{NodeId, TopicPartition, Uuid};

use super::Controller;
use super::election::{self, Brokers, Election, Target};

impl Controller {
    /// Changes a partition. `without` is a broker that cannot lead any more.
    pub(super) fn change(
        &self,
        id: TopicPartition,
        partition: &PartitionImage,
        target: Target,
        election: Election,
        without: Option<NodeId>,
    ) -> Option<MetadataRecord> {
        let is_acceptable = |replica| {
            let broker = self.image().cluster.broker(replica).filter(|broker| broker.is_active());
            let log_dir = partition.directory_on(replica);
            Some(replica) != without
                && broker.zip(log_dir).is_some_and(|(it, dir)| it.is_online(dir))
        };
        let brokers = Brokers {
            is_acceptable: &is_acceptable,
            directory: &|id| self.directory(id),
            min_in_sync: self.min_in_sync(id),
        };
        election::change(id, partition, target, election, &brokers).map(Into::into)
    }

    /// Lets replicas that leave too small a set of in-sync replicas stay eligible as leaders (KIP-966).
    pub fn enable_eligible_leaders(&mut self) {
        self.commit(vec![FeatureLevel { name: ELR_VERSION.into(), feature_level: 1 }.into()]);
    }

    /// The `min.insync.replicas` of a partition, if eligible leader replicas are enabled.
    fn min_in_sync(&self, id: TopicPartition) -> Option<usize> {
        let image = self.image();
        let topic = image.topics.by_id(id.topic_id)?;
        let configs = image.configs.get_topic(&topic.name);
        let configured = configs.and_then(|it| it.get("min.insync.replicas")?.parse().ok());
        let minimum = configured.unwrap_or(1).min(topic.partition(0)?.replicas.len());
        (image.features.level(ELR_VERSION) > 0).then_some(minimum)
    }

    /// Removes a broker that may have lost records from all in-sync replicas and eligible leader replicas.
    pub(super) fn remove_unclean(&self, broker: NodeId) -> Vec<MetadataRecord> {
        let partitions = self.partitions().into_iter();
        let own = partitions.filter(|(_, it)| it.isr.contains(&broker) || it.elr.contains(&broker));
        let remove = |(id, partition): (TopicPartition, PartitionImage)| {
            let mut target = Target { unclean: Some(broker), ..Target::unchanged(&partition) };
            target.in_sync.retain(|replica| *replica != broker);
            self.change(id, &partition, target, Election::Any, Some(broker))
        };
        own.filter_map(remove).collect()
    }

    /// Removes a broker from the in-sync replicas of the selected partitions, and elects other leaders for them.
    pub(super) fn remove_from_in_sync(
        &self,
        broker: NodeId,
        is_selected: impl Fn(&PartitionImage) -> bool,
    ) -> Vec<MetadataRecord> {
        let partitions = self.partitions().into_iter();
        let selected = partitions.filter(|(_, it)| it.isr.contains(&broker) && is_selected(it));
        selected
            .filter_map(|(id, partition)| self.without_replica(id, &partition, broker))
            .collect()
    }

    fn without_replica(
        &self,
        id: TopicPartition,
        partition: &PartitionImage,
        broker: NodeId,
    ) -> Option<MetadataRecord> {
        let mut target = Target::unchanged(partition);
        target.in_sync.retain(|replica| *replica != broker);
        self.change(id, partition, target, Election::Any, Some(broker))
    }

    /// Changes the target state of a partition, and elects its leader.
    fn update(&mut self, id: TopicPartition, election: Election, edit: impl FnOnce(&mut Target)) {
        let Some(partition) = self.image().topics.partition(id) else { return };
        let mut target = Target::unchanged(partition);
        edit(&mut target);
        let change = self.change(id, partition, target, election, None);
        self.commit(change.into_iter().collect());
    }

    /// Gives the leadership of a partition to its preferred replica if that is in sync.
    pub fn elect_preferred(&mut self, id: TopicPartition) {
        self.update(id, Election::Preferred, |_| {});
    }

    /// Makes a replica the preferred one, and elects it if it is in sync.
    pub fn prefer(&mut self, id: TopicPartition, replica: NodeId) {
        self.update(id, Election::Preferred, |target| {
            target.replicas.sort_by_key(|other| *other != replica);
        });
    }

    /// Starts to move a partition to other brokers, unless it is being moved already.
    pub fn reassign(&mut self, id: TopicPartition, replicas: &[NodeId]) {
        self.update(id, Election::Any, |target| {
            if target.adding.is_empty() && target.removing.is_empty() {
                target.start_reassignment(replicas);
            }
        });
    }

    /// Decides what a leader has proposed.
    pub(super) fn alter_partition(
        &mut self,
        request: &AlterPartitionRequest,
    ) -> AlterPartitionResponse {
        let mut response = AlterPartitionResponse::default();
        if let Err(error) = self.registration(request.broker_id, request.broker_epoch) {
            return AlterPartitionResponse { error_code: error.code(), ..response };
        }
        for topic in &request.topics {
            let topic_id = topic.topic_id;
            let decide = |proposal: &AlterPartitionRequestPartition| {
                let id = TopicPartition { topic_id, partition: proposal.partition_index };
                let result = self.change_in_sync(request.broker_id, id, proposal);
                let result = result.unwrap_or_else(|error| AlterPartitionResponsePartition {
                    error_code: error.code(),
                    ..Default::default()
                });
                AlterPartitionResponsePartition { partition_index: id.partition, ..result }
            };
            let partitions = topic.partitions.iter().map(decide).collect();
            response.topics.push(AlterPartitionResponseTopic { topic_id, partitions });
        }
        response
    }

    fn change_in_sync(
        &mut self,
        broker: NodeId,
        id: TopicPartition,
        proposal: &AlterPartitionRequestPartition,
    ) -> Result<AlterPartitionResponsePartition, ErrorCode> {
        let missing = ErrorCode::UnknownTopicOrPartition;
        let partition = self.image().topics.partition(id).ok_or(missing)?;
        let states = &proposal.new_isr_with_epochs;
        let proposed: Vec<_> = states.iter().map(|state| state.broker_id).collect();
        // The epoch shows that a replica has been restarted since the leader saw it catch up (KIP-903).
        let is_eligible = |state: &AlterPartitionRequestBrokerState| {
            let known = self.image().cluster.broker(state.broker_id);
            known.is_some_and(|it| it.is_active() && [-1, it.epoch].contains(&state.broker_epoch))
        };
        let is_ahead = proposal.leader_epoch > partition.leader_epoch
            || proposal.partition_epoch > partition.partition_epoch;
        let is_valid = proposed.contains(&broker)
            && proposed.iter().all(|replica| partition.replicas.contains(replica));
        let refusals = [
            (is_ahead, ErrorCode::NotController),
            (proposal.leader_epoch < partition.leader_epoch, ErrorCode::FencedLeaderEpoch),
            (partition.leader != broker, ErrorCode::InvalidRequest),
            (proposal.partition_epoch < partition.partition_epoch, ErrorCode::InvalidUpdateVersion),
            (!is_valid, ErrorCode::InvalidRequest),
            (!states.iter().all(is_eligible), ErrorCode::IneligibleReplica),
        ];
        if let Some((_, error)) = refusals.into_iter().find(|(applies, _)| *applies) {
            return Err(error);
        }
        self.update(id, Election::Any, |target| {
            target.in_sync = proposed;
            target.is_recovered = proposal.leader_recovery_state == 0;
        });
        let partition = self.image().topics.partition(id).ok_or(missing)?;
        if partition.leader != broker {
            return Err(ErrorCode::NewLeaderElected);
        }
        Ok(AlterPartitionResponsePartition {
            leader_id: partition.leader,
            leader_epoch: partition.leader_epoch,
            isr: partition.isr.clone(),
            partition_epoch: partition.partition_epoch,
            ..Default::default()
        })
    }

    /// Records the log directories that a broker has reported (KIP-858).
    pub(super) fn assign_log_dirs(
        &mut self,
        request: &AssignReplicasToDirsRequest,
    ) -> AssignReplicasToDirsResponse {
        let mut response = AssignReplicasToDirsResponse::default();
        let broker = match self.registration(request.broker_id, request.broker_epoch) {
            Ok(broker) => broker,
            Err(error) => {
                return AssignReplicasToDirsResponse { error_code: error.code(), ..response };
            }
        };
        for directory in &request.directories {
            let mut topics = Vec::new();
            for topic in &directory.topics {
                let topic_id = topic.topic_id;
                let partitions = topic.partitions.iter().map(|it| {
                    let id = TopicPartition { topic_id, partition: it.partition_index };
                    AssignReplicasToDirsResponsePartition {
                        partition_index: id.partition,
                        error_code: self.assign_log_dir(&broker, id, directory.id).code(),
                    }
                });
                let partitions = partitions.collect();
                topics.push(AssignReplicasToDirsResponseTopic { topic_id, partitions });
            }
            let id = directory.id;
            response.directories.push(AssignReplicasToDirsResponseDirectory { id, topics });
        }
        response
    }

    fn assign_log_dir(
        &mut self,
        broker: &BrokerImage,
        id: TopicPartition,
        log_dir: Uuid,
    ) -> ErrorCode {
        let Some(before) = self.image().topics.partition(id).cloned() else {
            return ErrorCode::UnknownTopicOrPartition;
        };
        if !before.replicas.contains(&broker.id) {
            return ErrorCode::NotLeaderOrFollower;
        }
        // Both changes are based on the state before the request.
        let target = Target { log_dir: Some((broker.id, log_dir)), ..Target::unchanged(&before) };
        let assignment = self.change(id, &before, target, Election::Any, None);
        let is_offline = !broker.is_online(log_dir);
        let removal = is_offline.then(|| self.without_replica(id, &before, broker.id)).flatten();
        self.commit(assignment.into_iter().chain(removal).collect());
        ErrorCode::None
    }
}
