//! An administrator who changes the metadata, through the controllers' listener or through a broker. What was acknowledged has to be in
//! the metadata of every node in the end.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use millrace_formats::codec::{Str, Wire};
use millrace_formats::types::{NodeId, TopicId, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::configs::ResourceKind;
use millrace_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequestPartition, AlterPartitionReassignmentsRequestTopic,
};
use millrace_protocol::messages::create_topics::{
    CreateTopicsRequestAssignment, CreateTopicsRequestConfig, CreateTopicsRequestTopic,
};
use millrace_protocol::messages::delete_topics::DeleteTopicsRequestTopic;
use millrace_protocol::messages::elect_leaders::ElectLeadersRequestTopic;
use millrace_protocol::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequestConfig, IncrementalAlterConfigsRequestResource,
};
use millrace_protocol::messages::update_features::UpdateFeaturesRequestFeatureUpdate;
use millrace_protocol::messages::{
    AlterPartitionReassignmentsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    ElectLeadersRequest, IncrementalAlterConfigsRequest, Request, UpdateFeaturesRequest,
};

use super::super::clients::{Clients, Route};
use super::super::{Cluster, RECOVERY_MS_MAX};

/// A list that each change extends by an entry of its own, so that no change hides the loss of another. Without a rate it has no effect.
const SETTING: &str = "leader.replication.throttled.replicas";
const SETTING_TOPIC: &str = "min-in-sync-1";
/// The operations of IncrementalAlterConfigs that replace a value, delete it, and extend a list.
pub(in super::super) const SET: i8 = 0;
pub(in super::super) const DELETE: i8 = 1;
const APPEND: i8 = 2;
/// The types of updates that may raise and lower the level of a feature.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
/// One in this many changes creates a topic, and deletes another one if there are more than [`TOPICS_KEPT`].
const TOPIC_INTERVAL: u64 = 16;
const TOPICS_KEPT: usize = 1;
const PAUSE_MS_MAX: u64 = 200;

/// The changes that were acknowledged.
#[derive(Debug, Default)]
pub struct Changes {
    /// Entries of [`SETTING`].
    entries: BTreeSet<String>,
    /// Whether each topic exists. It has no entry while that is unknown.
    topics: BTreeMap<TopicId, bool>,
}

impl Changes {
    fn check(&self, image: &MetadataImage) -> Result<(), String> {
        let list = image.configs.get_topic(SETTING_TOPIC).and_then(|it| it.get(SETTING));
        let entries: BTreeSet<_> = list.iter().flat_map(|list| list.split(',')).collect();
        if let Some(lost) = self.entries.iter().find(|entry| !entries.contains(entry.as_str())) {
            return Err(format!("the acknowledged entry {lost} of {SETTING} is lost"));
        }
        match self.topics.iter().find(|(id, exists)| image.topics.by_id(**id).is_some() != **exists)
        {
            Some((id, true)) => Err(format!("the acknowledged creation of topic {id} is lost")),
            Some((id, false)) => Err(format!("the acknowledged deletion of topic {id} is lost")),
            None => Ok(()),
        }
    }
}

impl Clients {
    /// Makes changes until one is acknowledged after the last failure.
    pub async fn change_metadata(self: Rc<Self>, changes: Rc<RefCell<Changes>>) {
        let mut route = Route::default();
        for number in 1_u64.. {
            if number.is_multiple_of(TOPIC_INTERVAL) {
                self.replace_topic(&mut route, number, &changes).await;
            }
            let (entry, is_ending) = (format!("{number}:0"), self.is_ending.get());
            let request =
                alter_request(ResourceKind::TOPIC, SETTING_TOPIC, APPEND, &[(SETTING, &entry)]);
            if self.change(&mut route, &request).await.is_some() {
                changes.borrow_mut().entries.insert(entry);
                if is_ending {
                    break;
                }
            }
            self.pause(PAUSE_MS_MAX / 5 + self.context.rng.log_uniform(PAUSE_MS_MAX)).await;
        }
        self.running_producers.set(self.running_producers.get() - 1);
    }

    /// Returns the response if it has no error.
    async fn change<R: Request>(&self, route: &mut Route, request: &R) -> Option<R::Response> {
        let response = match self.context.rng.chance_percent(30) {
            true => self.call(route, self.random_broker(), request).await,
            false => self.controllers.call(request).await.ok(),
        };
        response.filter(is_success)
    }

    async fn replace_topic(&self, route: &mut Route, number: u64, changes: &RefCell<Changes>) {
        let request = self.create_request(&format!("topic-{number}"), 1, &[]);
        if let Some(response) = self.change(route, &request).await {
            changes.borrow_mut().topics.insert(response.topics[0].topic_id, true);
        }
        let existing = changes
            .borrow()
            .topics
            .iter()
            .filter(|(_, it)| **it)
            .map(|(id, _)| *id)
            .nth(TOPICS_KEPT);
        let Some(topic_id) = existing else { return };
        changes.borrow_mut().topics.remove(&topic_id);
        let topics = vec![DeleteTopicsRequestTopic { name: None, topic_id }];
        let request = DeleteTopicsRequest { topics, timeout_ms: 1_000, ..Default::default() };
        if self.change(route, &request).await.is_some() {
            changes.borrow_mut().topics.insert(topic_id, false);
        }
    }

    /// A topic on up to three random brokers. Each partition has another preferred leader.
    pub fn create_request(
        &self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> CreateTopicsRequest {
        let (mut replicas, first) = (self.brokers.clone(), self.random_broker());
        replicas.sort_by_key(|id| *id < first);
        replicas.truncate(3);
        let assignments = (0..partitions).map(|partition_index| {
            replicas.rotate_left(1);
            CreateTopicsRequestAssignment { partition_index, broker_ids: replicas.clone() }
        });
        let config = |(name, value): &(&str, &str)| CreateTopicsRequestConfig {
            name: (*name).into(),
            value: Some((*value).into()),
        };
        let topic = CreateTopicsRequestTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignments.collect(),
            configs: configs.iter().map(config).collect(),
        };
        CreateTopicsRequest { topics: vec![topic], ..Default::default() }
    }
}

impl Cluster {
    /// Makes a change while nothing fails.
    pub fn change<R: Request + 'static>(&self, request: R) -> Option<R::Response> {
        let clients = Rc::clone(&self.clients);
        match self.finish(async move { clients.controllers.call(&request).await }) {
            Some(Ok(response)) if is_success(&response) => return Some(response),
            other => self.context.fail(format!("{} fails without a reason: {other:?}", R::API)),
        }
        None
    }

    pub fn create_topic(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> TopicId {
        let response = self.change(self.clients.create_request(name, partitions, configs));
        response.map(|response| response.topics[0].topic_id).unwrap_or_default()
    }

    pub fn configure(&self, kind: ResourceKind, name: &str, configs: &[(&str, &str)]) {
        self.change(alter_request(kind, name, SET, configs));
    }

    pub fn set_feature(&self, name: &str, max_version_level: i16) {
        let is_raised = max_version_level > self.history.image().features.level(name);
        let update = UpdateFeaturesRequestFeatureUpdate {
            feature: name.into(),
            max_version_level,
            upgrade_type: if is_raised { UPGRADE } else { SAFE_DOWNGRADE },
            ..Default::default()
        };
        self.change(UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() });
    }

    /// Asks the controllers to move a partition to `replicas`, and then to elect its preferred replica. Either may fail.
    pub fn move_partition(&self, id: TopicPartition, replicas: Option<Vec<NodeId>>, elects: bool) {
        let Some(topic) = self.history.image().topics.by_id(id.topic_id).cloned() else { return };
        let (clients, name) = (Rc::clone(&self.clients), Str::from(&*topic.name));
        self.clients.env.spawn(async move {
            if replicas.is_some() {
                let partitions = vec![AlterPartitionReassignmentsRequestPartition {
                    partition_index: id.partition,
                    replicas,
                }];
                let topics = vec![AlterPartitionReassignmentsRequestTopic {
                    name: name.clone(),
                    partitions,
                }];
                let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
                clients.controllers.call(&request).await.ok();
            }
            if elects {
                let topic_partitions = Some(vec![ElectLeadersRequestTopic {
                    topic: name,
                    partitions: vec![id.partition],
                }]);
                let request = ElectLeadersRequest { topic_partitions, ..Default::default() };
                clients.controllers.call(&request).await.ok();
            }
        });
    }

    /// Waits until all nodes have the latest metadata, which the history compares, and looks for the changes in them.
    pub fn check_metadata(&self, changes: &Changes) {
        let lagging = || {
            let end = self.history.image().provenance.offset + 1;
            let has_all =
                |id: &NodeId| self.machine(*id).is_some_and(|it| it.has_metadata_until(end));
            self.layout.nodes().find(|id| !has_all(id))
        };
        if !self.run_until(RECOVERY_MS_MAX, || lagging().is_none()) {
            self.context.fail(format!("node {:?} does not get the latest metadata", lagging()));
        }
        self.context.check(changes.check(&self.history.image()));
    }
}

pub(in super::super) fn alter_request(
    kind: ResourceKind,
    name: &str,
    config_operation: i8,
    configs: &[(&str, &str)],
) -> IncrementalAlterConfigsRequest {
    let config = |(name, value): &(&str, &str)| IncrementalAlterConfigsRequestConfig {
        name: (*name).into(),
        config_operation,
        value: Some((*value).into()),
    };
    let resource = IncrementalAlterConfigsRequestResource {
        resource_type: kind.0,
        resource_name: name.into(),
        configs: configs.iter().map(config).collect(),
    };
    IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }
}

/// Whether a response has no error anywhere.
pub fn is_success(response: &impl Wire) -> bool {
    let mut is_success = true;
    response.visit_error_codes(false, &mut |code| is_success &= code == 0);
    is_success
}
