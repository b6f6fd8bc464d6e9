//! Metadata, versions 0 to 13.
//!
//! Returns the brokers, and topics with their partitions and leaders. Creates missing topics if both the client
//! and `auto.create.topics.enable` allow it. Like in Kafka, the response does not wait for them: their error is
//! `UNKNOWN_TOPIC_OR_PARTITION`, and clients that need the topic ask again. Clients rely on this to see that a topic was
//! deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use millrace_formats::codec::Str;
use millrace_formats::types::{NodeId, Uuid};
use millrace_metadata::MetadataImage;
use millrace_metadata::controller::topic_name::{self, is_internal};
use millrace_metadata::topics::{
    DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, NO_LEADER, PartitionImage, TopicImage,
};

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext, auto_create};
use crate::protocol::ErrorCode;
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};

enum RequestedTopics {
    All,
    Names(BTreeSet<String>),
    Ids(BTreeSet<Uuid>),
    /// The request has topic ids or null names in a version that does not support them.
    Invalid,
}

fn requested_topics(request: &MetadataRequest, version: i16) -> RequestedTopics {
    let Some(topics) = &request.topics else { return RequestedTopics::All };
    if version == 0 && topics.is_empty() {
        return RequestedTopics::All;
    }
    let is_invalid =
        |topic: &MetadataRequestTopic| topic.name.is_none() || !topic.topic_id.is_zero();
    if version < 12 && topics.iter().any(is_invalid) {
        return RequestedTopics::Invalid;
    }
    let ids: BTreeSet<_> =
        topics.iter().map(|topic| topic.topic_id).filter(|id| !id.is_zero()).collect();
    if !ids.is_empty() {
        return RequestedTopics::Ids(ids);
    }
    let names = topics.iter().filter_map(|topic| topic.name.as_ref());
    RequestedTopics::Names(names.map(|name| name.as_str().to_owned()).collect())
}

pub(super) async fn handle(
    broker: &Rc<Broker>,
    context: &RequestContext,
    request: MetadataRequest,
) -> MetadataResponse {
    let requested = requested_topics(&request, context.version());
    let image = broker.image();
    let denied = match &requested {
        RequestedTopics::Names(names)
            if request.allow_auto_topic_creation && broker.config.topics.auto_create =>
        {
            create_missing(broker, context, &image, names)
        }
        _ => BTreeMap::new(),
    };
    let builder = ResponseBuilder { broker, context, image: &image };
    let mut topics = match requested {
        // Topics that the client may not describe are omitted.
        RequestedTopics::All => {
            let topics = image.topics.iter();
            let visible = topics.filter(|topic| builder.is_visible(&topic.name));
            visible.map(|topic| builder.topic(topic)).collect()
        }
        RequestedTopics::Names(names) => {
            names.iter().map(|name| builder.topic_by_name(name, &denied)).collect()
        }
        RequestedTopics::Ids(ids) => ids.iter().map(|id| builder.topic_by_id(*id)).collect(),
        RequestedTopics::Invalid => invalid_request(&request),
    };
    if request.include_topic_authorized_operations {
        // Like in Kafka, a client also learns what it may do with a topic that does not exist.
        let is_visible = |topic: &&mut MetadataResponseTopic| {
            topic
                .name
                .as_deref()
                .is_some_and(|name| builder.is_visible(name) && !denied.contains_key(name))
                && topic.error_code != ErrorCode::InvalidRequest.code()
        };
        for topic in topics.iter_mut().filter(is_visible) {
            let resource = Resource::Topic(topic.name.as_deref().unwrap_or_default());
            topic.topic_authorized_operations = broker.authorized_operations(context, resource);
        }
    }
    MetadataResponse {
        brokers: builder.brokers(),
        cluster_id: Some(broker.cluster_id.clone()),
        controller_id: broker.node_id(),
        topics,
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            broker.cluster_authorized_operations(context)
        } else {
            i32::MIN
        },
        ..MetadataResponse::default()
    }
}

/// Starts to create requested topics that do not exist. Returns the errors of topics that the client may not create.
fn create_missing(
    broker: &Rc<Broker>,
    context: &RequestContext,
    image: &MetadataImage,
    names: &BTreeSet<String>,
) -> BTreeMap<String, ErrorCode> {
    let is_missing = |name: &&String| {
        image.topics.by_name(name).is_none()
            && broker.is_authorized(context, Operation::Describe, Resource::Topic(name))
    };
    let (mut allowed, mut denied) = (BTreeSet::new(), BTreeMap::new());
    for name in names.iter().filter(is_missing) {
        match broker.authorize_topic_creation(context, name) {
            Ok(()) if topic_name::check(name).is_err() => {}
            Ok(()) => drop(allowed.insert(name.clone())),
            Err(error) => drop(denied.insert(name.clone(), error)),
        }
    }
    auto_create::create_in_background(broker, context, allowed);
    denied
}

/// Like Kafka, returns the error for every topic in the request.
fn invalid_request(request: &MetadataRequest) -> Vec<MetadataResponseTopic> {
    let topics = request.topics.iter().flatten();
    topics
        .map(|topic| MetadataResponseTopic {
            // The name is not nullable before version 12.
            name: Some(topic.name.clone().unwrap_or_else(|| Str::from_static(""))),
            topic_id: topic.topic_id,
            ..topic_error(ErrorCode::InvalidRequest)
        })
        .collect()
}

fn topic_error(error: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic { error_code: error.code(), ..MetadataResponseTopic::default() }
}

struct ResponseBuilder<'a> {
    broker: &'a Broker,
    context: &'a RequestContext,
    image: &'a MetadataImage,
}

impl ResponseBuilder<'_> {
    fn authorize(&self, topic: &str) -> Result<(), ErrorCode> {
        self.broker.authorize(self.context, Operation::Describe, Resource::Topic(topic))
    }

    fn is_visible(&self, topic: &str) -> bool {
        self.broker.is_authorized(self.context, Operation::Describe, Resource::Topic(topic))
    }

    fn brokers(&self) -> Vec<MetadataResponseBroker> {
        // A broker that is shutting down still leads some partitions.
        let available = self.image.cluster.brokers.values().filter(|broker| !broker.fenced);
        available
            .filter_map(|broker| {
                let endpoint = broker.endpoint(&self.context.peer.listener)?;
                Some(MetadataResponseBroker {
                    node_id: broker.id,
                    host: endpoint.host.clone(),
                    port: i32::from(endpoint.port),
                    rack: broker.rack.clone(),
                })
            })
            .collect()
    }

    fn topic_by_name(
        &self,
        name: &str,
        denied: &BTreeMap<String, ErrorCode>,
    ) -> MetadataResponseTopic {
        // Authorization comes first, so that the response does not reveal whether the topic exists.
        if let Err(error) = self.authorize(name) {
            return MetadataResponseTopic { name: Some(name.into()), ..topic_error(error) };
        }
        if let Some(topic) = self.image.topics.by_name(name) {
            return self.topic(topic);
        }
        let error = match (denied.get(name), topic_name::check(name)) {
            (Some(error), _) => *error,
            (None, Err(_)) => ErrorCode::InvalidTopicException,
            (None, Ok(())) => ErrorCode::UnknownTopicOrPartition,
        };
        MetadataResponseTopic {
            name: Some(name.into()),
            is_internal: is_internal(name),
            ..topic_error(error)
        }
    }

    fn topic_by_id(&self, topic_id: Uuid) -> MetadataResponseTopic {
        let Some(topic) = self.image.topics.by_id(topic_id) else {
            return MetadataResponseTopic { topic_id, ..topic_error(ErrorCode::UnknownTopicId) };
        };
        match self.authorize(&topic.name) {
            Ok(()) => self.topic(topic),
            // The topic name remains secret.
            Err(error) => MetadataResponseTopic { topic_id, ..topic_error(error) },
        }
    }

    fn topic(&self, topic: &TopicImage) -> MetadataResponseTopic {
        MetadataResponseTopic {
            name: Some((&*topic.name).into()),
            topic_id: topic.id,
            is_internal: is_internal(&topic.name),
            partitions: topic.partitions.iter().map(|p| self.partition(p)).collect(),
            ..MetadataResponseTopic::default()
        }
    }

    fn partition(&self, partition: &PartitionImage) -> MetadataResponsePartition {
        let leader = self.image.cluster.broker(partition.leader).filter(|b| !b.fenced);
        let endpoint = leader.and_then(|b| b.endpoint(&self.context.peer.listener));
        let error = match (leader, endpoint) {
            (_, Some(_)) => ErrorCode::None,
            // The brokers have different listeners, which is a configuration error.
            (Some(_), None) if self.context.version() >= 6 => ErrorCode::ListenerNotFound,
            _ => ErrorCode::LeaderNotAvailable,
        };
        let replica_nodes = self.listed_replicas(&partition.replicas);
        let lacks_replicas = error.is_none() && replica_nodes.len() < partition.replicas.len();
        MetadataResponsePartition {
            error_code: if lacks_replicas { ErrorCode::ReplicaNotAvailable } else { error }.code(),
            partition_index: partition.index,
            leader_id: if error.is_none() { partition.leader } else { NO_LEADER },
            leader_epoch: partition.leader_epoch,
            replica_nodes,
            isr_nodes: self.listed_replicas(&partition.isr),
            offline_replicas: offline_replicas(self.image, partition),
        }
    }

    /// Clients that use version 0 expect every replica among the brokers of the response.
    fn listed_replicas(&self, replicas: &[NodeId]) -> Vec<NodeId> {
        let is_listed = |id: &NodeId| {
            let broker = self.image.cluster.broker(*id).filter(|broker| !broker.fenced);
            broker.is_some_and(|broker| broker.endpoint(&self.context.peer.listener).is_some())
        };
        replicas.iter().copied().filter(|id| self.context.version() > 0 || is_listed(id)).collect()
    }
}

/// The replicas whose broker is fenced or has lost the log directory.
pub(super) fn offline_replicas(image: &MetadataImage, partition: &PartitionImage) -> Vec<NodeId> {
    let is_online = |id: NodeId| {
        let Some(broker) = image.cluster.broker(id).filter(|broker| !broker.fenced) else {
            return false;
        };
        let directory = partition.directory_on(id).unwrap_or(DIRECTORY_MIGRATING);
        [DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED].contains(&directory)
            || broker.log_dirs.is_empty()
            || broker.log_dirs.contains(&directory)
    };
    partition.replicas.iter().copied().filter(|id| !is_online(*id)).collect()
}
