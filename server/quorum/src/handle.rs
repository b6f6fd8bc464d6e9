//! What the controller listener and the process use of a node.

use std::rc::Rc;
use std::sync::Arc;

use millrace_base::typed_call::TypedCall;
use millrace_engine::log::file_names::METADATA_TOPIC;
use millrace_formats::codec::{Message, Str};
use millrace_formats::record::control::VoterKey;
use millrace_formats::types::{LeaderEpoch, NodeId};
use millrace_io::Env;
use millrace_metadata::MetadataImage;
use millrace_metadata::controller::ControllerCall;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::begin_quorum_epoch::{
    BeginQuorumEpochResponsePartition, BeginQuorumEpochResponseTopic,
};
use millrace_protocol::messages::end_quorum_epoch::{
    EndQuorumEpochResponsePartition, EndQuorumEpochResponseTopic,
};
use millrace_protocol::messages::vote::{VoteResponsePartition, VoteResponseTopic};
use millrace_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, BeginQuorumEpochRequest, BeginQuorumEpochResponse,
    DescribeQuorumRequest, DescribeQuorumResponse, EndQuorumEpochRequest, EndQuorumEpochResponse,
    FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse,
    MillraceQuorumRequest, MillraceQuorumResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
    VoteRequest, VoteResponse,
};

use crate::batch::Batch;
use crate::node::{Node, Refusal, Written};
use crate::peer_protocol::{PeerRequest, PeerResponse, encode};
use crate::shared::{Shared, clock};
use crate::{Address, OpenError, QuorumSettings, QuorumStatus, Transport, store, tasks};

/// The longest time that a request waits, whatever it asks for.
const WAIT_MS_MAX: u64 = 30_000;
/// How long a stopping node waits for its successor, and then for its disk.
const STOP_MS: u64 = 1_000;

/// This node is not the active controller, or has lost that role before it learned whether the change was committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this node is not the active controller")]
pub struct NotController;

/// A running controller. It stays on its thread, and clones share it.
#[derive(Clone)]
pub struct Quorum {
    shared: Rc<Shared>,
    settings: Rc<QuorumSettings>,
}

impl Quorum {
    /// Reads the directory and starts the node's tasks.
    ///
    /// # Errors
    /// If the directory cannot be used.
    pub async fn start(
        env: Env,
        settings: QuorumSettings,
        transport: impl Transport,
    ) -> Result<Self, OpenError> {
        let settings = Rc::new(settings);
        let (store, stored) = store::open(&env, &settings).await?;
        let node = Node::new(Rc::clone(&settings), stored, clock(&env), env.random());
        let shared = Rc::new(Shared::new(env, node));
        tasks::spawn(&shared, store, transport, Rc::clone(&settings));
        Ok(Self { shared, settings })
    }

    /// The committed metadata, or until there are some, those that a new cluster would begin with.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        self.shared.with(|node| node.image())
    }

    /// The brokers whose registration in [`Self::image`] may have been copied from another cluster. They must not be called.
    #[must_use]
    pub fn inherited_brokers(&self) -> Vec<NodeId> {
        self.shared.with(|node| node.inherited_brokers(&node.image()))
    }

    /// The state of the node.
    #[must_use]
    pub fn status(&self) -> QuorumStatus {
        self.shared.with(|node| node.status())
    }

    /// Waits until the status differs from `seen`.
    pub async fn changed(&self, seen: &QuorumStatus) -> QuorumStatus {
        self.shared.until(|node| Some(node.status()).filter(|status| status != seen)).await
    }

    /// Decides a call at once. The reply comes when its records and all earlier ones are committed.
    pub fn call<C: TypedCall<ControllerCall>>(
        &self,
        call: C,
    ) -> impl Future<Output = Result<C::Reply, NotController>> + use<C> {
        let (decided, quorum) =
            (self.shared.with(|node| node.call(call.into_call())), self.clone());
        async move {
            let (reply, written) = decided.ok_or(NotController)?;
            quorum.committed(written).await.map(|()| C::unwrap_reply(reply))
        }
    }

    async fn committed(&self, written: Written) -> Result<(), NotController> {
        let outcome = self.shared.within(WAIT_MS_MAX, |node| node.outcome(written)).await;
        if outcome == Some(true) { Ok(()) } else { Err(NotController) }
    }

    /// Answers a Fetch request that has arrived on this listener.
    pub async fn fetch(&self, request: FetchRequest, listener: &str) -> FetchResponse {
        let wait_ms = u64::try_from(request.max_wait_ms).unwrap_or(0).min(WAIT_MS_MAX);
        let news = self
            .shared
            .within(wait_ms, |node| Some(node.fetch(&request, listener)).filter(|it| it.has_news))
            .await;
        news.unwrap_or_else(|| self.shared.with(|node| node.fetch(&request, listener))).response
    }

    /// Answers a FetchSnapshot request that has arrived on this listener.
    #[must_use]
    pub fn fetch_snapshot(
        &self,
        request: &FetchSnapshotRequest,
        listener: &str,
    ) -> FetchSnapshotResponse {
        self.shared.with(|node| node.fetch_snapshot(request, listener))
    }

    /// Answers DescribeQuorum.
    #[must_use]
    pub fn describe(&self, request: &DescribeQuorumRequest) -> DescribeQuorumResponse {
        self.shared.with(|node| node.describe(request))
    }

    /// Handles a request of a controller of Kafka for the one partition in `topics`, and waits until its effect is durable. The reply
    /// names no leader, because Kafka would need its address.
    async fn answer_kafka<'a, P: 'a, R>(
        &self,
        cluster_id: Option<&str>,
        mut topics: impl ExactSizeIterator<Item = (&'a Str, &'a Vec<P>)>,
        handle: impl FnOnce(&mut Node, &P) -> R,
    ) -> Result<(R, LeaderEpoch), i16> {
        self.shared.with(|node| node.check_cluster(cluster_id)).map_err(|(code, _)| code.code())?;
        let only = topics.next().filter(|(name, _)| topics.len() == 0 && **name == METADATA_TOPIC);
        let Some([partition]) = only.map(|(_, partitions)| partitions.as_slice()) else {
            return Err(ErrorCode::InvalidRequest.code());
        };
        let result = self.shared.with(|node| (handle(node, partition), node.status().epoch));
        if self.shared.flushed().await {
            Ok(result)
        } else {
            Err(ErrorCode::BrokerNotAvailable.code())
        }
    }

    /// Answers a candidate among Kafka's controllers.
    pub async fn vote(&self, request: VoteRequest) -> VoteResponse {
        let topics = request.topics.iter().map(|it| (&it.topic_name, &it.partitions));
        match self.answer_kafka(request.cluster_id.as_deref(), topics, Node::vote).await {
            Ok((vote_granted, leader_epoch)) => {
                let partitions = vec![VoteResponsePartition {
                    leader_id: NO_LEADER,
                    leader_epoch,
                    vote_granted,
                    ..Default::default()
                }];
                VoteResponse {
                    topics: vec![VoteResponseTopic {
                        topic_name: METADATA_TOPIC.into(),
                        partitions,
                    }],
                    ..Default::default()
                }
            }
            Err(error_code) => VoteResponse { error_code, ..Default::default() },
        }
    }

    /// Follows a new leader among Kafka's controllers.
    pub async fn begin_epoch(&self, request: BeginQuorumEpochRequest) -> BeginQuorumEpochResponse {
        let named = request
            .leader_endpoints
            .iter()
            .find(|it| it.name.eq_ignore_ascii_case(self.settings.listener()));
        let address = named.map(|it| Address { host: it.host.to_string(), port: it.port });
        let topics = request.topics.iter().map(|it| (&it.topic_name, &it.partitions));
        let answer = self.answer_kafka(request.cluster_id.as_deref(), topics, |node, it| {
            node.observe_epoch(it.leader_epoch, node.kraft_leader(it.leader_id, address))
        });
        match answer.await {
            Ok((is_current, leader_epoch)) => {
                let error_code =
                    if is_current { ErrorCode::None } else { ErrorCode::FencedLeaderEpoch }.code();
                let partitions = vec![BeginQuorumEpochResponsePartition {
                    partition_index: 0,
                    error_code,
                    leader_id: NO_LEADER,
                    leader_epoch,
                }];
                let topics = vec![BeginQuorumEpochResponseTopic {
                    topic_name: METADATA_TOPIC.into(),
                    partitions,
                }];
                BeginQuorumEpochResponse { topics, ..Default::default() }
            }
            Err(error_code) => BeginQuorumEpochResponse { error_code, ..Default::default() },
        }
    }

    /// Notes that the leader among Kafka's controllers has resigned.
    pub async fn end_epoch(&self, request: EndQuorumEpochRequest) -> EndQuorumEpochResponse {
        let topics = request.topics.iter().map(|it| (&it.topic_name, &it.partitions));
        let answer = self.answer_kafka(request.cluster_id.as_deref(), topics, |node, it| {
            node.end_kraft_epoch(it.leader_epoch)
        });
        match answer.await {
            Ok(((), leader_epoch)) => {
                let partitions = vec![EndQuorumEpochResponsePartition {
                    leader_id: NO_LEADER,
                    leader_epoch,
                    ..Default::default()
                }];
                let topics = vec![EndQuorumEpochResponseTopic {
                    topic_name: METADATA_TOPIC.into(),
                    partitions,
                }];
                EndQuorumEpochResponse { topics, ..Default::default() }
            }
            Err(error_code) => EndQuorumEpochResponse { error_code, ..Default::default() },
        }
    }

    /// Tries a change until it is possible or the time is up, and waits until it is committed. Returns the error and its message.
    async fn change_voters(
        &self,
        (cluster_id, timeout_ms): (Option<&str>, u64),
        change: impl Fn(&mut Node) -> Result<Written, Refusal>,
    ) -> (i16, Option<Str>) {
        let attempt = |node: &mut Node| node.check_cluster(cluster_id).and_then(|()| change(node));
        let is_final =
            |result: &Result<_, Refusal>| !matches!(result, Err((ErrorCode::RequestTimedOut, _)));
        let result = self
            .shared
            .within(timeout_ms.min(WAIT_MS_MAX), |node| Some(attempt(node)).filter(is_final))
            .await;
        let (code, message) = match result.unwrap_or_else(|| self.shared.with(attempt)) {
            Ok(written) if self.committed(written).await.is_ok() => return (0, None),
            Ok(_) => (
                ErrorCode::NotLeaderOrFollower,
                "The leader has changed before the change was committed.".to_owned(),
            ),
            Err(refusal) => refusal,
        };
        (code.code(), Some(message.into()))
    }

    /// Makes a controller that follows the leader a voter. Its listeners are those that it reports itself.
    pub async fn add_voter(&self, request: AddRaftVoterRequest) -> AddRaftVoterResponse {
        let key = VoterKey { id: request.voter_id, directory_id: request.voter_directory_id };
        // The client has to get the reason before its own time is up.
        let limits =
            (request.cluster_id.as_deref(), u64::try_from(request.timeout_ms / 2).unwrap_or(0));
        let (error_code, error_message) =
            self.change_voters(limits, |node| node.add_voter(key)).await;
        AddRaftVoterResponse { error_code, error_message, ..Default::default() }
    }

    /// Removes a voter.
    pub async fn remove_voter(&self, request: RemoveRaftVoterRequest) -> RemoveRaftVoterResponse {
        let key = VoterKey { id: request.voter_id, directory_id: request.voter_directory_id };
        let limits = (request.cluster_id.as_deref(), self.settings.request_timeout_ms);
        let (error_code, error_message) =
            self.change_voters(limits, |node| node.remove_voter(key)).await;
        RemoveRaftVoterResponse { error_code, error_message, ..Default::default() }
    }

    /// Answers another controller of millrace, or a command that hands the cluster over or back.
    pub async fn exchange(&self, request: MillraceQuorumRequest) -> MillraceQuorumResponse {
        let response = match PeerRequest::from_bytes(0, request.payload) {
            Ok(PeerRequest { hand_back: Some(batch), .. }) => self
                .hand_back(&batch)
                .await
                .map_or_else(PeerResponse::objecting, |()| PeerResponse::default()),
            Ok(PeerRequest { take_over: Some(cluster_id), .. }) => self
                .shared
                .with(|node| node.take_over(&cluster_id))
                .map_or_else(PeerResponse::objecting, |()| PeerResponse::default()),
            Ok(request) => self.shared.with(|node| node.on_request(request)),
            Err(error) => PeerResponse::objecting(format!("malformed request: {error}")),
        };
        MillraceQuorumResponse { payload: encode(&response) }
    }

    async fn hand_back(&self, batch: &[u8]) -> Result<(), String> {
        let voters = Batch::parse(batch).ok().and_then(|batch| batch.voters);
        let Some([successor]) = voters.as_deref() else {
            return Err("The request must name one controller.".to_owned());
        };
        let written = self.shared.with(|node| node.hand_back(successor.clone()))?;
        self.committed(written)
            .await
            .map_err(|_| "The leader has changed before the change was committed.".to_owned())
    }

    /// Hands the leadership to another voter, and completes the writes so far.
    pub async fn stop(&self) {
        let epoch = self.status().epoch;
        if self.shared.with(Node::resign) {
            self.shared.within(STOP_MS, |node| (node.status().epoch > epoch).then_some(())).await;
        }
        self.shared.with(Node::store_commit);
        self.shared.within(STOP_MS, |node| node.jobs.is_idle().then_some(())).await;
    }
}

const NO_LEADER: NodeId = -1;
