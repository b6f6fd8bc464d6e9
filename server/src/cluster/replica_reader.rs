//! Reads old records from other replicas, with which the engine repairs corrupt ones.
//!
//! It fetches like a consumer, which any replica answers (KIP-392), and which does not change what the leader knows of this follower. A
//! broker that may not read the topic fetches as a follower instead, which only the leader answers.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_config::cluster::ClusterConfig;
use millrace_engine::boot::BrokerSignals;
use millrace_engine::rpc::{RecordSource, ShardClient};
use millrace_formats::types::{NodeId, Offset, TopicPartition};
use millrace_io::Env;
use millrace_metadata::MetadataImage;

use super::connection::{NodeConnection, broker_address};
use crate::protocol::ErrorCode;
use crate::protocol::messages::FetchRequest;
use crate::protocol::messages::fetch::{
    FetchRequestPartition, FetchRequestReplicaState, FetchRequestTopic,
};

/// How much one request asks for. A larger batch is returned nevertheless.
const RESPONSE_BYTES: i32 = 1 << 20;
/// How long the other broker may wait, for example for its remote tier. Milliseconds.
const WAIT_MS: i32 = 5_000;

/// The [`RecordSource`] of one shard.
pub struct ReplicaReader {
    env: Env,
    signals: BrokerSignals,
    config: ClusterConfig,
    node_id: NodeId,
    /// The connection of the last request, if that has succeeded.
    connection: RefCell<Option<(NodeId, NodeConnection)>>,
}

impl ReplicaReader {
    /// Lets the shard of `client` repair its replicas.
    pub fn install(client: &ShardClient, config: ClusterConfig, node_id: NodeId) {
        let (env, signals) = (client.env().clone(), client.signals().clone());
        let connection = RefCell::default();
        client.set_record_source(Rc::new(Self { env, signals, config, node_id, connection }));
    }

    async fn connect(
        &self,
        image: &MetadataImage,
        broker: NodeId,
    ) -> Result<NodeConnection, String> {
        match self.connection.take() {
            Some((id, connection)) if id == broker && !connection.is_closed() => {
                return Ok(connection);
            }
            _ => {}
        }
        let address = broker_address(image, &self.config, broker)?;
        let ClusterConfig { connect_timeout_ms, broker_security, .. } = &self.config;
        let name = format!("broker-{}-repair", self.node_id);
        NodeConnection::connect_with(
            &self.env,
            &address,
            &name,
            *connect_timeout_ms,
            broker_security,
        )
        .await
        .map_err(|error| error.to_string())
    }

    /// Returns the error code and the records.
    async fn call(
        &self,
        connection: &NodeConnection,
        request: &FetchRequest,
    ) -> Result<(i16, Bytes), String> {
        loop {
            let response = connection.call(request, self.config.replication.fetch_timeout_ms).await;
            let response = response.map_err(|error| error.to_string())?;
            let part = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
            match (part, u64::try_from(response.throttle_time_ms)) {
                (Some(part), _) => {
                    return Ok((part.error_code, part.records.unwrap_or_default().into_bytes()));
                }
                (None, Ok(ms @ 1..)) => self.env.sleep_until(self.env.now().plus_ms(ms)).await,
                (None, _) => return Ok((response.error_code, Bytes::new())),
            }
        }
    }
}

impl RecordSource for ReplicaReader {
    fn fetch(
        self: Rc<Self>,
        image: Arc<MetadataImage>,
        broker: NodeId,
        id: TopicPartition,
        fetch_offset: Offset,
    ) -> BoxedLocal<Result<Bytes, String>> {
        Box::pin(async move {
            let topic = image.topics.by_id(id.topic_id).ok_or("the topic was deleted")?;
            let partitions = vec![FetchRequestPartition {
                partition: id.partition,
                fetch_offset,
                partition_max_bytes: RESPONSE_BYTES,
                ..Default::default()
            }];
            let (name, topic_id) = ((*topic.name).into(), id.topic_id);
            let mut request = FetchRequest {
                max_wait_ms: WAIT_MS,
                min_bytes: 1,
                max_bytes: RESPONSE_BYTES,
                topics: vec![FetchRequestTopic { topic: name, topic_id, partitions }],
                ..Default::default()
            };
            let connection = self.connect(&image, broker).await?;
            let mut result = self.call(&connection, &request).await?;
            if result.0 == ErrorCode::TopicAuthorizationFailed.code() {
                let (replica_id, replica_epoch) = (self.node_id, self.signals.broker_epoch.get());
                request.replica_id = replica_id;
                request.replica_state = FetchRequestReplicaState { replica_id, replica_epoch };
                result = self.call(&connection, &request).await?;
            }
            match ErrorCode::from_code(result.0) {
                Some(ErrorCode::None) => {
                    self.connection.replace(Some((broker, connection)));
                    Ok(result.1)
                }
                code => Err(code.map_or("an unknown error", ErrorCode::name).to_owned()),
            }
        })
    }
}
