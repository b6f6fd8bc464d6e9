//! Serves the committed log to brokers by the rules of KRaft, and describes the quorum.
//!
//! A broker of Kafka exits if the high watermark falls, or if it hears of two leaders of one epoch.

use millrace_base::inject_fault;
use millrace_engine::log::file_names::METADATA_TOPIC;
use millrace_formats::record::control::VoterKey;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, TimestampMs, Uuid};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_quorum::{
    DescribeQuorumResponseListener, DescribeQuorumResponseNode, DescribeQuorumResponsePartition,
    DescribeQuorumResponseReplica, DescribeQuorumResponseTopic,
};
use millrace_protocol::messages::fetch::{
    FetchResponseCurrentLeader, FetchResponseDivergingEpoch, FetchResponseNodeEndpoint,
    FetchResponsePartition, FetchResponseSnapshotId, FetchResponseTopic,
};
use millrace_protocol::messages::fetch_snapshot::{
    FetchSnapshotResponseCurrentLeader, FetchSnapshotResponseNodeEndpoint,
    FetchSnapshotResponsePartition, FetchSnapshotResponseSnapshotId, FetchSnapshotResponseTopic,
};
use millrace_protocol::messages::{
    DescribeQuorumRequest, DescribeQuorumResponse, FetchRequest, FetchResponse,
    FetchSnapshotRequest, FetchSnapshotResponse,
};

use super::Node;
use crate::log::Continuation;
use crate::voters::{self, PeerId};
use crate::{Address, Role};

const RESPONSE_BYTES_MAX: usize = 8 << 20;
const READERS_MAX: usize = 10_000;
/// How long a node that has stopped fetching is listed, as in Kafka.
const READER_TIMEOUT_MS: i64 = 300_000;

/// A node that fetches from the leader.
#[derive(Debug, Clone, Copy)]
pub struct Reader {
    offset: Offset,
    fetched_ms: TimestampMs,
    pub caught_up_ms: TimestampMs,
}

/// The response to a Fetch request as of now.
pub struct FetchAttempt {
    pub response: FetchResponse,
    /// Whether it is worth sending before the request's time is up.
    pub has_news: bool,
}

/// The leader as one response names it.
struct NamedLeader {
    epoch: LeaderEpoch,
    node: Option<(NodeId, Address)>,
    is_served_here: bool,
}

impl NamedLeader {
    fn id(&self) -> NodeId {
        self.node.as_ref().map_or(-1, |(id, _)| *id)
    }

    fn check(&self, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        match epoch.cmp(&self.epoch) {
            std::cmp::Ordering::Less => Err(ErrorCode::FencedLeaderEpoch),
            std::cmp::Ordering::Greater => Err(ErrorCode::UnknownLeaderEpoch),
            std::cmp::Ordering::Equal if self.is_served_here => Ok(()),
            std::cmp::Ordering::Equal => Err(ErrorCode::NotLeaderOrFollower),
        }
    }
}

impl Node {
    /// `offset` is the end of the reader's log.
    fn named_leader(&self, listener: &str, offset: Offset) -> NamedLeader {
        let (epoch, id) = self.announced();
        // A reader that has the last record must find no leader, so that Kafka's controller elects itself.
        if let Some(id) = self.retired_leader().filter(|_| offset < self.applied.position.offset) {
            let node = voters::address(&self.own_voter(), listener).map(|address| (id, address));
            return NamedLeader { epoch, node, is_served_here: true };
        }
        let is_early = inject_fault!(ServeBeforeApplying) && self.role() == Role::Leader;
        let is_served_here = (self.active.is_some() || is_early) && self.applied.is_loaded();
        NamedLeader { epoch, node: id.zip(self.leader_address(listener)), is_served_here }
    }

    pub fn fetch(&mut self, request: &FetchRequest, listener: &str) -> FetchAttempt {
        let failed = |code: ErrorCode| FetchAttempt {
            response: FetchResponse { error_code: code.code(), ..FetchResponse::default() },
            has_news: true,
        };
        if self.is_other_cluster(request.cluster_id.as_deref()) {
            return failed(ErrorCode::InconsistentClusterId);
        }
        let [topic] = request.topics.as_slice() else { return failed(ErrorCode::InvalidRequest) };
        let [wanted] = topic.partitions.as_slice() else {
            return failed(ErrorCode::InvalidRequest);
        };
        if wanted.partition != 0
            || (topic.topic_id != Uuid::METADATA_TOPIC && topic.topic != METADATA_TOPIC)
        {
            return failed(ErrorCode::InvalidRequest);
        }
        if wanted.fetch_offset > 0 && request.cluster_id.is_some() && self.cluster_id().is_some() {
            self.search.reader_seen = Some(self.now());
        }
        self.note_served((wanted.last_fetched_epoch, wanted.fetch_offset));
        let (leader, committed) =
            (self.named_leader(listener, wanted.fetch_offset), self.applied.position);
        let mut partition = FetchResponsePartition {
            high_watermark: -1,
            current_leader: FetchResponseCurrentLeader {
                leader_id: leader.id(),
                leader_epoch: leader.epoch,
            },
            records: Some(Default::default()),
            ..FetchResponsePartition::default()
        };
        let mut has_news = true;
        if let Err(code) = leader.check(wanted.current_leader_epoch) {
            partition.error_code = code.code();
        } else {
            let log = self.log.borrow();
            (partition.high_watermark, partition.log_start_offset) =
                (committed.offset, log.start().offset);
            match (
                log.locate(wanted.fetch_offset, wanted.last_fetched_epoch, committed),
                log.snapshot(),
            ) {
                (Continuation::After(index), _) => {
                    let bytes_max =
                        usize::try_from(request.max_bytes).unwrap_or(0).min(RESPONSE_BYTES_MAX);
                    let mut bytes = 0;
                    let batches = log.after(index).take_while(|batch| {
                        let is_first = bytes == 0;
                        bytes += batch.bytes.len();
                        batch.next_offset <= committed.offset && (is_first || bytes <= bytes_max)
                    });
                    let batches: Vec<_> = batches.map(|batch| batch.bytes.clone()).collect();
                    has_news = !batches.is_empty() || wanted.high_watermark < committed.offset;
                    partition.records = Some(batches.into());
                }
                (Continuation::Diverging { epoch, end_offset }, _) => {
                    partition.diverging_epoch = FetchResponseDivergingEpoch { epoch, end_offset };
                }
                (Continuation::Snapshot, snapshot) => {
                    let end = snapshot.map_or(log.start(), |snapshot| snapshot.position);
                    partition.snapshot_id =
                        FetchResponseSnapshotId { end_offset: end.offset, epoch: end.epoch };
                }
            }
            drop(log);
            let id = request.replica_id.max(request.replica_state.replica_id);
            self.note_reader((id, wanted.replica_directory_id), wanted.fetch_offset);
        }
        let endpoint = |(node_id, at): (NodeId, Address)| FetchResponseNodeEndpoint {
            node_id,
            host: at.host.into(),
            port: at.port.into(),
            rack: None,
        };
        let topic = FetchResponseTopic {
            topic: METADATA_TOPIC.into(),
            topic_id: Uuid::METADATA_TOPIC,
            partitions: vec![partition],
        };
        let node_endpoints = leader.node.into_iter().map(endpoint).collect();
        FetchAttempt {
            response: FetchResponse {
                responses: vec![topic],
                node_endpoints,
                ..FetchResponse::default()
            },
            has_news,
        }
    }

    fn note_reader(&mut self, key: (NodeId, Uuid), offset: Offset) {
        let Some(active) =
            self.active.as_mut().filter(|it| key.0 >= 0 && it.readers.len() < READERS_MAX)
        else {
            return;
        };
        let fetched_ms = self.clock.wall_ms;
        let before = active.readers.get(&key).map_or(-1, |reader| reader.caught_up_ms);
        let caught_up_ms = if offset == self.applied.position.offset { fetched_ms } else { before };
        active.readers.insert(key, Reader { offset, fetched_ms, caught_up_ms });
    }

    pub(super) fn forget_silent_readers(&mut self) {
        let now_ms = self.clock.wall_ms;
        if let Some(active) = &mut self.active {
            active.readers.retain(|_, reader| now_ms - reader.fetched_ms < READER_TIMEOUT_MS);
        }
    }

    pub fn fetch_snapshot(
        &self,
        request: &FetchSnapshotRequest,
        listener: &str,
    ) -> FetchSnapshotResponse {
        let failed = |code: ErrorCode| FetchSnapshotResponse {
            error_code: code.code(),
            ..Default::default()
        };
        if self.is_other_cluster(request.cluster_id.as_deref()) {
            return failed(ErrorCode::InconsistentClusterId);
        }
        let [topic] = request.topics.as_slice() else { return failed(ErrorCode::InvalidRequest) };
        let [wanted] = topic.partitions.as_slice() else {
            return failed(ErrorCode::InvalidRequest);
        };
        let (leader, log, id) =
            (self.named_leader(listener, 0), self.log.borrow(), &wanted.snapshot_id);
        let read = || {
            if topic.name != METADATA_TOPIC || wanted.partition != 0 {
                return Err(ErrorCode::UnknownTopicOrPartition);
            }
            leader.check(wanted.current_leader_epoch)?;
            let snapshot = log
                .snapshot()
                .filter(|it| (it.position.offset, it.position.epoch) == (id.end_offset, id.epoch));
            let bytes = &snapshot.ok_or(ErrorCode::SnapshotNotFound)?.bytes;
            let start = usize::try_from(wanted.position).ok().filter(|at| *at < bytes.len());
            let start = start.ok_or(ErrorCode::PositionOutOfRange)?;
            let len = usize::try_from(request.max_bytes).unwrap_or(0).clamp(1, RESPONSE_BYTES_MAX);
            Ok((bytes.len() as i64, bytes.slice(start..bytes.len().min(start + len))))
        };
        let (error, (size, bytes)) =
            read().map_or_else(|code| (code, Default::default()), |part| (ErrorCode::None, part));
        let partition = FetchSnapshotResponsePartition {
            index: wanted.partition,
            error_code: error.code(),
            snapshot_id: FetchSnapshotResponseSnapshotId {
                end_offset: id.end_offset,
                epoch: id.epoch,
            },
            current_leader: FetchSnapshotResponseCurrentLeader {
                leader_id: leader.id(),
                leader_epoch: leader.epoch,
            },
            size,
            position: wanted.position,
            unaligned_records: bytes.into(),
        };
        let endpoint = |(node_id, at): (NodeId, Address)| FetchSnapshotResponseNodeEndpoint {
            node_id,
            host: at.host.into(),
            port: at.port,
        };
        FetchSnapshotResponse {
            topics: vec![FetchSnapshotResponseTopic {
                name: topic.name.clone(),
                partitions: vec![partition],
            }],
            node_endpoints: leader.node.into_iter().map(endpoint).collect(),
            ..FetchSnapshotResponse::default()
        }
    }

    pub fn describe(&self, request: &DescribeQuorumRequest) -> DescribeQuorumResponse {
        let is_valid = matches!(request.topics.as_slice(), [topic] if topic.topic_name == METADATA_TOPIC
            && matches!(topic.partitions.as_slice(), [partition] if partition.partition_index == 0));
        let describe = |partition_index| match &self.active {
            Some(active) if is_valid => {
                let is_voter = |key| voters::contains(&self.applied.voters, key);
                let fellows = self
                    .live_peers()
                    .filter(|peer| self.is_fellow(&peer.status))
                    .map(|peer| peer.status.key());
                let readers = active.readers.iter().map(|(key, reader)| replica(*key, *reader));
                DescribeQuorumResponsePartition {
                    leader_id: self.key.id,
                    leader_epoch: active.epoch,
                    high_watermark: self.applied.position.offset,
                    current_voters: self
                        .applied
                        .voters
                        .iter()
                        .map(|it| self.describe_member(it.key))
                        .collect(),
                    observers: fellows
                        .filter(|key| !is_voter(*key))
                        .map(|key| self.describe_member(key))
                        .chain(readers)
                        .collect(),
                    ..Default::default()
                }
            }
            _ => {
                let code = if is_valid {
                    ErrorCode::NotLeaderOrFollower
                } else {
                    ErrorCode::UnknownTopicOrPartition
                };
                DescribeQuorumResponsePartition {
                    partition_index,
                    error_code: code.code(),
                    ..Default::default()
                }
            }
        };
        let topics = request.topics.iter().map(|topic| DescribeQuorumResponseTopic {
            topic_name: topic.topic_name.clone(),
            partitions: topic.partitions.iter().map(|it| describe(it.partition_index)).collect(),
        });
        let nodes = self.applied.voters.iter().map(|voter| DescribeQuorumResponseNode {
            node_id: voter.key.id,
            listeners: (voter.endpoints.iter())
                .map(|it| DescribeQuorumResponseListener {
                    name: (&it.name).into(),
                    host: (&it.host).into(),
                    port: it.port,
                })
                .collect(),
        });
        DescribeQuorumResponse {
            topics: topics.collect(),
            nodes: nodes.collect(),
            ..Default::default()
        }
    }

    fn describe_member(&self, key: VoterKey) -> DescribeQuorumResponseReplica {
        let (id, log, now_ms) = (PeerId::from(key), self.log.borrow(), self.clock.wall_ms);
        let matched = self.consensus.as_ref().and_then(|consensus| consensus.matched(id));
        let offset =
            matched.and_then(|index| log.position(index)).map_or(-1, |position| position.offset);
        let heard = self
            .peers
            .get(&id)
            .filter(|peer| peer.status.is_member)
            .and_then(|peer| peer.responded);
        let heard_ms =
            heard.map_or(-1, |at| now_ms.saturating_sub_unsigned(self.now().ms_since(at)));
        let fetched_ms = if key == self.key { now_ms } else { heard_ms };
        // A node that lags was complete until the first batch that it lacks was written.
        let lacking =
            matched.and_then(|index| log.get(index + 1)).and_then(|batch| batch.timestamp_ms());
        let caught_up_ms =
            if offset < 0 { -1 } else { lacking.map_or(fetched_ms, |ms| ms.min(fetched_ms)) };
        replica((key.id, key.directory_id), Reader { offset, fetched_ms, caught_up_ms })
    }
}

const fn replica(
    (replica_id, directory_id): (NodeId, Uuid),
    reader: Reader,
) -> DescribeQuorumResponseReplica {
    DescribeQuorumResponseReplica {
        replica_id,
        replica_directory_id: directory_id,
        log_end_offset: reader.offset,
        last_fetch_timestamp: reader.fetched_ms,
        last_caught_up_timestamp: reader.caught_up_ms,
    }
}
