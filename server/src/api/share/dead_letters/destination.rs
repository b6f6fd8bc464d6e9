//! Finds the partition that gets dead letters, and appends to it on this broker or another one.

use bytes::Bytes;
use millrace_engine::io::Env;
use millrace_engine::limits::BATCH_BYTES_MAX;
use millrace_engine::metadata::controller::call::NewTopic;
use millrace_engine::metadata::controller::topic_name;
use millrace_engine::metadata::topics::NO_LEADER;
use millrace_engine::shard::call::{Acks, Append, AppendItem, AppendOrigin};
use millrace_engine::topic_config::TopicConfig;
use millrace_engine::types::{NodeId, TopicPartition};

use crate::api::grouping::by_topic;
use crate::api::share::concurrent::while_leader;
use crate::api::{Broker, auto_create};
use crate::cluster::request_queue::{BatchedRequest, ItemResults};
use crate::error_mapping::ToErrorCode;
use crate::event::race;
use crate::protocol::ErrorCode;
use crate::protocol::messages::produce::{ProduceRequestPartition, ProduceRequestTopic};
use crate::protocol::messages::{ProduceRequest, ProduceResponse};

/// Without this setting, a user that may configure a group could write to any topic.
const OPT_IN: &str = "errors.deadletterqueue.group.enable";
/// How long the leader waits for its followers.
const COMMIT_TIMEOUT_MS: u16 = 15_000;
/// The time for a whole append, which may have to wait for a connection and for earlier requests.
const APPEND_TIMEOUT_MS: u64 = 30_000;

/// A partition of a dead-letter topic.
pub(super) struct Destination {
    partition: TopicPartition,
    leader: NodeId,
    pub(super) batch_bytes_max: usize,
}

impl Destination {
    /// Applies Kafka's rules to the topic `name`, and creates it if they allow that. The error says how to meet them.
    pub(super) async fn find<E: Env>(
        broker: &Broker<E>,
        name: &str,
        source_partition: i32,
    ) -> Result<Self, String> {
        let config = broker.current_config();
        let prefix = config.share.dead_letter_prefix.as_str();
        if topic_name::check(name).is_err() || name.starts_with("__") || !name.starts_with(prefix) {
            return Err(format!(
                "errors.deadletterqueue.topic.name must be a valid name of a topic that begins with {prefix:?} \
                 (errors.deadletterqueue.topic.name.prefix), and not with \"__\""
            ));
        }
        if config.share.creates_dead_letter_topics && broker.image().topics.by_name(name).is_none()
        {
            auto_create::create_for_broker(broker, new_topic(name)).await?;
        }
        let image = broker.image();
        let Some(topic) = image.topics.by_name(name) else {
            return Err(format!("topic {name} does not exist (create it with {OPT_IN}=true)"));
        };
        let overrides = image.configs.get_topic(name).cloned().unwrap_or_default();
        let (settings, _) = TopicConfig::parse_lenient(&overrides, &config.topic_defaults);
        if !settings.errors_deadletterqueue_group_enable {
            return Err(format!("topic {name} does not take dead letters (set {OPT_IN}=true)"));
        }
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let index = source_partition % count.max(1);
        let leader = topic.partition(index).map(|it| it.leader).filter(|id| *id != NO_LEADER);
        let bytes_max = (settings.max_message_bytes)
            .min(settings.max_decompressed_message_bytes)
            .min(settings.segment_bytes_max());
        Ok(Self {
            partition: TopicPartition { topic_id: topic.id, partition: index },
            leader: leader.ok_or_else(|| format!("partition {name}-{index} has no leader"))?,
            batch_bytes_max: usize::try_from(bytes_max).unwrap_or(0).min(BATCH_BYTES_MAX),
        })
    }

    /// Appends a batch, and waits until all in-sync replicas have it.
    pub(super) async fn append<E: Env>(&self, broker: &Broker<E>, records: Bytes) -> ErrorCode {
        let (client, item) = (&broker.client, AppendItem { partition: self.partition, records });
        let append = async {
            if self.leader != broker.node_id() {
                let queues = &broker.share.dead_letters.queues;
                let answer = queues.send(client, &broker.config, self.leader, item);
                let answer = while_leader(broker, self.partition, self.leader, answer).await;
                return answer.unwrap_or(ErrorCode::NetworkException);
            }
            let append = Append {
                items: vec![item],
                acks: Acks::All,
                timeout_ms: COMMIT_TIMEOUT_MS.into(),
                origin: AppendOrigin::Client { zstd_allowed: true },
            };
            let mut reply = client.call(client.owner(self.partition), append).await;
            let result = reply.results.pop().expect("one result for each batch");
            result.map_or_else(|error| error.error_code(), |_| ErrorCode::None)
        };
        let timeout = async {
            client.env().sleep_until(client.env().now().plus_ms(APPEND_TIMEOUT_MS)).await;
            ErrorCode::RequestTimedOut
        };
        race(append, timeout).await
    }
}

fn new_topic(name: &str) -> NewTopic {
    let configs = [(OPT_IN, "true"), ("message.timestamp.type", "CreateTime")];
    NewTopic {
        name: name.to_owned(),
        partitions: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into(),
    }
}

/// Topics have only their ids: every broker that knows `share.version` 2 has version 13.
impl BatchedRequest for ProduceRequest {
    type Item = AppendItem;
    type ItemResult = ErrorCode;
    type Key = TopicPartition;

    fn key(item: &AppendItem) -> TopicPartition {
        item.partition
    }

    fn with_items(items: Vec<AppendItem>) -> Self {
        let partitions = items.into_iter().map(|AppendItem { partition: id, records }| {
            (
                id.topic_id,
                ProduceRequestPartition { index: id.partition, records: Some(records.into()) },
            )
        });
        let topics = by_topic(partitions).map(|(topic_id, partition_data)| ProduceRequestTopic {
            topic_id,
            partition_data,
            ..Default::default()
        });
        let (timeout_ms, topic_data) = (COMMIT_TIMEOUT_MS.into(), topics.collect());
        Self { acks: -1, timeout_ms, topic_data, ..Default::default() }
    }

    fn results(response: ProduceResponse) -> Result<ItemResults<Self>, String> {
        let results = response.responses.iter().flat_map(|topic| {
            topic.partition_responses.iter().map(|it| {
                let error = ErrorCode::from_code(it.error_code);
                let partition = TopicPartition { topic_id: topic.topic_id, partition: it.index };
                (partition, error.unwrap_or(ErrorCode::UnknownServerError))
            })
        });
        Ok(results.collect())
    }
}
