//! What brokers tell the leaders of share partitions. Kafka has no request for that, so notices travel in tagged fields of
//! ReadShareGroupStateSummary. A broker that does not know these fields changes nothing.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use millrace_coordinators::group::share::call::SharePartitionsCall;
use millrace_coordinators::share::coordinator::record::GROUP_ID_BYTES_MAX;
use millrace_coordinators::share::state::ShareKey;
use millrace_engine::shard::call::{Isolation, OffsetSpec};
use millrace_formats::types::{NodeId, Offset, TimestampMs, TopicPartition};
use millrace_io::join_all::join_all;

use super::concurrent::{Results, for_each};
use super::log_ends::leader_of;
use super::pauses::{self, Pause};
use super::persistence::{self, TRUST_MS};
use super::sessions::SessionKey;
use super::state_requests::StateLayout;
use crate::api::api_error::ApiError;
use crate::api::authorization::{Operation, Resource};
use crate::api::epoch_groups::is_share_member_id;
use crate::api::{Broker, RequestContext};
use crate::cluster::request_queue::RequestQueues;
use crate::fanout;
use crate::limits::QUEUED_REQUEST_ITEMS_MAX;
use crate::protocol::ErrorCode;
use crate::protocol::messages::read_share_group_state_summary::{
    ReadShareGroupStateSummaryRequest as Request,
    ReadShareGroupStateSummaryRequestPartition as Notice,
    ReadShareGroupStateSummaryResponse as Response,
    ReadShareGroupStateSummaryResponsePartition as Answer,
};

const STATE_CHANGED: i8 = 1;
pub(super) const PAUSE: i8 = 2;
pub(super) const RESUME: i8 = 3;
/// A question to the coordinator of the group.
const NAME_LEADERS: i8 = 4;
const FIND_ARRIVAL: i8 = 5;
/// How long a last delivery waits for a broker that does not answer.
const ANSWER_MS: u64 = 2_000;
/// How long it waits for the coordinator of the group.
const LEADERS_MS: u64 = 500;

pub(super) type NoticeQueues = RequestQueues<Request>;

/// Makes the leaders of these partitions forget what they know of a group. If one does not answer, this waits until it no longer trusts
/// its state.
pub(super) async fn announce_change(
    broker: &Rc<Broker>,
    group: &Arc<str>,
    partitions: Vec<TopicPartition>,
) {
    let env = broker.client.env();
    let tell = async |id: &TopicPartition| {
        let leader = broker.image().topics.partition(*id).map(|it| it.leader);
        let Some(leader) = leader.filter(|leader| *leader >= 0) else {
            return Ok(Answer::default());
        };
        let key = ShareKey { group: Arc::clone(group), partition: *id };
        send(broker, leader, key, Notice { notice: STATE_CHANGED, ..Notice::default() }).await
    };
    let deadline = env.now().plus_ms(TRUST_MS);
    if for_each(env, deadline, partitions, tell).await.values().any(Result::is_err) {
        env.sleep_until(deadline).await;
    }
}

/// The brokers from which a member of the group can get records: this one, and the leaders of the group's topics. If the coordinator
/// does not name these, it is all brokers that are not fenced.
pub(super) async fn serving_brokers(broker: &Rc<Broker>, key: &ShareKey) -> BTreeSet<NodeId> {
    let env = broker.client.env();
    let coordinator = fanout::group_partition(&broker.client, &key.group)
        .and_then(|log| broker.image().topics.partition(log).map(|it| it.leader))
        .filter(|leader| *leader >= 0 && broker.config.cluster.is_some());
    let notice = Notice { notice: NAME_LEADERS, ..Notice::default() };
    let ask = async |node: &NodeId| send(broker, *node, key.clone(), notice.clone()).await;
    let answer = for_each(env, env.now().plus_ms(LEADERS_MS), coordinator, ask).await;
    let leaders: BTreeSet<_> = answer.into_values().flatten().flat_map(|it| it.leaders).collect();
    let image = broker.image();
    let unfenced = image.cluster.brokers.values().filter(|it| !it.fenced).map(|it| it.id);
    let serving = unfenced.filter(|node| leaders.is_empty() || leaders.contains(node));
    serving.chain([broker.node_id()]).collect()
}

/// Empty unless this broker coordinates the group, and the group has the topic of `key`.
async fn name_leaders(broker: &Broker, key: &ShareKey) -> Vec<NodeId> {
    let call = SharePartitionsCall { group_id: key.group.to_string() };
    let topics = fanout::call_group(&broker.client, &key.group, call).await.unwrap_or_default();
    if !topics.contains_key(&key.partition.topic_id) {
        return Vec::new();
    }
    let (image, mut leaders) = (broker.image(), BTreeSet::new());
    for topic in topics.keys().filter_map(|id| image.topics.by_id(*id)) {
        leaders.extend(topic.partitions.iter().map(|it| it.leader));
    }
    leaders.into_iter().collect()
}

/// Asks the leader for an offset before which no record has arrived since a time. `None` if the leader does not know this question.
pub(super) async fn find_arrival(
    broker: &Rc<Broker>,
    key: ShareKey,
    time_ms: TimestampMs,
) -> Result<Option<Offset>, ErrorCode> {
    let leader = broker.image().topics.partition(key.partition).map(|it| it.leader);
    let leader = leader.filter(|leader| *leader >= 0).ok_or(ErrorCode::LeaderNotAvailable)?;
    let notice = Notice { notice: FIND_ARRIVAL, time_ms, ..Notice::default() };
    let answer = send(broker, leader, key, notice).await?;
    if answer.error_code == ErrorCode::NotLeaderOrFollower.code() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    Ok(Some(answer.arrival_offset).filter(|offset| *offset >= 0))
}

/// Sends [`PAUSE`] or [`RESUME`] to these brokers.
pub(super) async fn broadcast(
    broker: &Rc<Broker>,
    nodes: BTreeSet<NodeId>,
    key: &ShareKey,
    notice: i8,
    pause: &Pause,
) -> Results<NodeId, Answer> {
    let (env, member_id) = (broker.client.env(), (*pause.session.member_id).into());
    let notice = Notice { notice, member_id, ticket: pause.ticket, ..Notice::default() };
    let tell = async |node: &NodeId| send(broker, *node, key.clone(), notice.clone()).await;
    for_each(env, env.now().plus_ms(ANSWER_MS), nodes, tell).await
}

async fn send(
    broker: &Rc<Broker>,
    node: NodeId,
    key: ShareKey,
    notice: Notice,
) -> Result<Answer, ErrorCode> {
    if node == broker.node_id() {
        return receive(broker, key, &notice).await;
    }
    let notice = Notice { partition: key.partition.partition, ..notice };
    let answer = broker.share.notices.send(&broker.client, &broker.config, node, (key, notice));
    let is_admitted = |it: &Answer| it.error_code != ErrorCode::ClusterAuthorizationFailed.code();
    answer.await.filter(is_admitted).ok_or(ErrorCode::NetworkException)
}

/// Answers a request that has notices.
pub(in crate::api) async fn handle(
    broker: &Rc<Broker>,
    context: &RequestContext,
    request: Request,
) -> Response {
    let authorized = broker.authorize(context, Operation::ClusterAction, Resource::Cluster);
    let (group, mut results) = (Arc::<str>::from(request.group_id()), Vec::new());
    for (topic_id, notices) in request.topics() {
        let answer = async |notice: &Notice| -> Result<Answer, ApiError> {
            authorized?;
            let partition = TopicPartition { topic_id, partition: notice.partition };
            let key = ShareKey { group: Arc::clone(&group), partition };
            Ok(receive(broker, key, notice).await?)
        };
        for some in notices.chunks(QUEUED_REQUEST_ITEMS_MAX) {
            results.extend(join_all(some.iter().map(&answer)).await);
        }
    }
    request.response(results)
}

async fn receive(broker: &Rc<Broker>, key: ShareKey, notice: &Notice) -> Result<Answer, ErrorCode> {
    let pause = || {
        let is_valid =
            is_share_member_id(&notice.member_id) && key.group.len() <= GROUP_ID_BYTES_MAX;
        let (member_id, group) = (notice.member_id.as_str().into(), Arc::clone(&key.group));
        let pause = Pause { session: SessionKey { member_id, group }, ticket: notice.ticket };
        is_valid.then_some(pause).ok_or(ErrorCode::InvalidRequest)
    };
    let mut answer = Answer::default();
    match notice.notice {
        PAUSE => answer.is_busy = pauses::extend(broker, pause()?).await,
        NAME_LEADERS => answer.leaders = name_leaders(broker, &key).await,
        FIND_ARRIVAL => {
            let spec = OffsetSpec::ArrivedSince(notice.time_ms);
            let found = async {
                leader_of(broker, key.partition)?.offset(spec, Isolation::Uncommitted).await
            };
            // Any other error would look like that of a broker that does not know the question.
            answer.arrival_offset = found.await.or(Err(ErrorCode::NotLeaderOrFollower))?;
        }
        RESUME => pauses::end(broker, pause()?),
        STATE_CHANGED if broker.image().topics.partition(key.partition).is_some() => {
            persistence::discard(broker, key).await;
        }
        _ => return Err(ErrorCode::InvalidRequest),
    }
    Ok(answer)
}
