//! What Kafka's controllers leave on disk, and a leader among them whose log the test writes.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_engine::log::meta_properties::{META_PROPERTIES, MetaProperties};
use millrace_formats::codec::Message;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::control::{self, ControlRecord, Voter, VoterEndpoint, VoterKey};
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, Uuid};
use millrace_io::sim::{FileCopy, TreeCopy};
use millrace_metadata::bootstrap::cluster_records;
use millrace_metadata::loader::MetadataLoader;
use millrace_metadata::quorum_state::{QUORUM_STATE, QuorumState};
use millrace_metadata::record::{MetadataRecord, Topic};
use millrace_metadata::snapshot::{self, SnapshotId};
use millrace_protocol::messages::fetch::{
    FetchRequestPartition, FetchResponseCurrentLeader, FetchResponseNodeEndpoint,
    FetchResponsePartition, FetchResponseSnapshotId, FetchResponseTopic,
};
use millrace_protocol::messages::fetch_snapshot::{
    FetchSnapshotResponsePartition, FetchSnapshotResponseTopic,
};
use millrace_protocol::messages::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, DescribeClusterResponse, FetchRequest,
    FetchResponse, FetchSnapshotResponse, Request,
};
use millrace_protocol::{ApiKey, ErrorCode};

use crate::cluster::{CLUSTER_ID, DIR, LISTENER, LOG_DIR};
use crate::network::address;

/// The id and the host of Kafka's leader.
pub const KAFKA: NodeId = 9;
/// The `metadata.version` that decides the versions of the records.
const LEVEL: i16 = 25;

pub fn voter(id: NodeId) -> Voter {
    let (key, at) = (VoterKey { id, directory_id: Uuid(1_000 + id as u128) }, address(id));
    let endpoints = vec![VoterEndpoint { name: LISTENER.into(), host: at.host, port: at.port }];
    Voter { key, endpoints, kraft_version_min: 0, kraft_version_max: 1 }
}

#[derive(Clone, Default)]
pub struct KafkaLog {
    /// Each with its first offset.
    batches: Vec<(Offset, Bytes)>,
    pub end: Offset,
    pub epoch: LeaderEpoch,
}

impl KafkaLog {
    /// The log of a new cluster. Without voters, its quorum is static.
    pub fn new(voters: &[NodeId]) -> Self {
        let mut log = Self { epoch: 1, ..Self::default() };
        if !voters.is_empty() {
            log.set_voters(voters);
        }
        log.append(cluster_records(&[]));
        log
    }

    fn options(&self) -> BatchOptions {
        let (base_offset, partition_leader_epoch) = (self.end, self.epoch);
        BatchOptions { base_offset, partition_leader_epoch, ..BatchOptions::default() }
    }

    pub fn set_voters(&mut self, ids: &[NodeId]) {
        let voters = ControlRecord::KraftVoters(ids.iter().copied().map(voter).collect());
        let records = [ControlRecord::KraftVersion(1), voters];
        let batch = control::control_batch(self.options(), 1, &records).expect("it is small");
        self.batches.push((self.end, batch));
        self.end += 2;
    }

    pub fn append(&mut self, records: Vec<MetadataRecord>) {
        let mut builder = BatchBuilder::new(self.options());
        for record in &records {
            let value = record.encode(record.version_at(LEVEL)).expect("it is valid");
            builder.push(1, None, Some(&value), &[]).expect("it is small");
        }
        self.batches.push((self.end, builder.finish()));
        self.end += records.len() as i64;
    }

    /// Appends a batch that creates a topic, and returns its name.
    pub fn add_topic(&mut self) -> String {
        let name = format!("kafka-{}", self.end);
        self.append(vec![topic(&name)]);
        name
    }

    pub fn bytes(&self) -> Vec<u8> {
        self.batches.iter().flat_map(|(_, batch)| batch.iter().copied()).collect()
    }

    fn snapshot(&self) -> (SnapshotId, Bytes) {
        let mut loader = MetadataLoader::new();
        loader.feed(&self.bytes()).expect("the log is valid");
        let loaded = loader.finish();
        let bytes = snapshot::write(&loaded.image, &loaded.quorum_records(), 1);
        (SnapshotId { end_offset: self.end, epoch: self.epoch }, bytes.expect("it is valid"))
    }
}

pub fn topic(name: &str) -> MetadataRecord {
    let topic_id = Uuid(1 << 120 | u128::from(crc32c::crc32c(name.as_bytes())));
    Topic { name: name.into(), topic_id }.into()
}

/// The directory of [`voter`] `id`, with a segment and its `quorum-state` if it has any.
pub fn directory(id: NodeId, log: Option<(&[u8], QuorumState)>) -> TreeCopy {
    let meta = MetaProperties {
        version: 1,
        cluster_id: Some(CLUSTER_ID.to_owned()),
        node_id: Some(id),
        directory_id: Some(voter(id).key.directory_id),
        wal: None,
    };
    let file = |dir: &str, name: &str, bytes: &[u8]| {
        (Path::new(dir).join(name), Some(FileCopy::new(bytes)))
    };
    let identity = file(DIR, META_PROPERTIES, meta.to_text().as_bytes());
    let mut tree = TreeCopy::from([(PathBuf::from(DIR), None), identity]);
    if let Some((segment, state)) = log {
        let state = state.to_json(state.static_voters.is_empty());
        tree.insert(LOG_DIR.into(), None);
        tree.extend([
            file(LOG_DIR, "00000000000000000000.log", segment),
            file(LOG_DIR, QUORUM_STATE, state.as_bytes()),
        ]);
    }
    tree
}

/// It sends one batch for each request, and calls its whole log committed.
pub struct KafkaLeader {
    pub log: KafkaLog,
    /// It sends no batch from this offset on, as if the connection were slow.
    pub sent_end: Offset,
    /// The log begins after it.
    snapshot: Option<(SnapshotId, Bytes)>,
    /// The epoch with which another leader has announced itself.
    pub successor_epoch: Option<LeaderEpoch>,
    /// It has resigned, and knows no leader of this epoch.
    pub vacant_epoch: Option<LeaderEpoch>,
}

impl KafkaLeader {
    pub fn new(log: KafkaLog) -> Self {
        Self {
            log,
            sent_end: Offset::MAX,
            snapshot: None,
            successor_epoch: None,
            vacant_epoch: None,
        }
    }

    pub fn compact(&mut self) {
        self.snapshot = Some(self.log.snapshot());
    }

    pub fn answer<R: Request>(&mut self, request: &R) -> Result<R::Response, String> {
        Ok(match R::API {
            ApiKey::DescribeCluster => {
                let cluster_id = CLUSTER_ID.into();
                convert(1, &DescribeClusterResponse { cluster_id, ..Default::default() })
            }
            ApiKey::Fetch => {
                let request: FetchRequest = convert(17, request);
                convert(17, &self.fetch(&request.topics[0].partitions[0]))
            }
            ApiKey::FetchSnapshot => {
                let (_, bytes) = self.snapshot.clone().expect("it was named");
                let (size, unaligned_records) = (bytes.len() as i64, bytes.into());
                let part = FetchSnapshotResponsePartition {
                    size,
                    unaligned_records,
                    ..Default::default()
                };
                let topics = vec![FetchSnapshotResponseTopic {
                    partitions: vec![part],
                    ..Default::default()
                }];
                convert(1, &FetchSnapshotResponse { topics, ..Default::default() })
            }
            ApiKey::BeginQuorumEpoch => {
                let request: BeginQuorumEpochRequest = convert(1, request);
                self.successor_epoch = Some(request.topics[0].partitions[0].leader_epoch);
                convert(1, &BeginQuorumEpochResponse::default())
            }
            api => return Err(format!("{api} is not modelled")),
        })
    }

    fn fetch(&self, wanted: &FetchRequestPartition) -> FetchResponse {
        let (offset, leader_epoch) = (wanted.fetch_offset, self.log.epoch);
        let mut partition = FetchResponsePartition {
            high_watermark: self.log.end,
            current_leader: FetchResponseCurrentLeader { leader_id: KAFKA, leader_epoch },
            ..Default::default()
        };
        match &self.snapshot {
            _ if let Some(leader_epoch) = self.vacant_epoch => {
                partition.error_code = ErrorCode::NotLeaderOrFollower.code();
                partition.current_leader =
                    FetchResponseCurrentLeader { leader_id: -1, leader_epoch };
            }
            _ if wanted.current_leader_epoch != leader_epoch => {
                partition.error_code = ErrorCode::FencedLeaderEpoch.code();
            }
            Some((SnapshotId { end_offset, epoch }, _)) if offset < *end_offset => {
                partition.snapshot_id =
                    FetchResponseSnapshotId { end_offset: *end_offset, epoch: *epoch };
            }
            _ => {
                let mut batches = self.log.batches.iter();
                let next = batches.find(|(first, _)| *first == offset && offset < self.sent_end);
                partition.records = next.map(|(_, batch)| batch.clone().into());
            }
        }
        let at = address(KAFKA);
        let (host, port) = (at.host.into(), at.port.into());
        FetchResponse {
            responses: vec![FetchResponseTopic {
                partitions: vec![partition],
                ..Default::default()
            }],
            node_endpoints: vec![FetchResponseNodeEndpoint {
                node_id: KAFKA,
                host,
                port,
                rack: None,
            }],
            ..Default::default()
        }
    }
}

/// Sends a message over the wire, where its type is not known any more.
pub fn convert<T: Message>(version: i16, message: &impl Message) -> T {
    T::from_bytes(version, message.to_bytes(version).expect("encodes")).expect("decodes")
}
