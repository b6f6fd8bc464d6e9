//! What brokers tell the leaders of share partitions. Kafka has no request for that, so notices travel in tagged fields of
//! ReadShareGroupStateSummary. A broker that does not know these fields changes nothing.

use std::rc::Rc;
use std::sync::Arc;

use millrace_engine::io::Env;
use millrace_engine::io::join_all::join_all;
use millrace_engine::share::coordinator::record::GROUP_ID_BYTES_MAX;
use millrace_engine::share::state::ShareKey;
use millrace_engine::types::{NodeId, TopicPartition};

use super::concurrent::for_each;
use super::pauses::{self, Pause};
use super::persistence::{self, TRUST_MS};
use super::sessions::SessionKey;
use super::state_requests::StateLayout;
use crate::api::api_error::ApiError;
use crate::api::authorization::{Operation, Resource};
use crate::api::epoch_groups::is_share_member_id;
use crate::api::other_shards::on_shard;
use crate::api::{Broker, RequestContext};
use crate::cluster::request_queue::RequestQueues;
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
/// How long a last delivery waits for a broker that does not answer.
const ANSWER_MS: u64 = 2_000;

pub(super) type NoticeQueues = RequestQueues<Request>;

/// Makes the leaders of these partitions forget what they know of a group. If one does not answer, this waits until it no longer trusts
/// its state.
pub(super) async fn announce_change<E: Env>(
    broker: &Rc<Broker<E>>,
    group: &Arc<str>,
    partitions: Vec<TopicPartition>,
) {
    let env = broker.client.env();
    let tell = async |id: &TopicPartition| {
        let leader = broker.image().topics.partition(*id).map(|it| it.leader);
        let Some(leader) = leader.filter(|leader| *leader >= 0) else { return Ok(false) };
        let key = ShareKey { group: Arc::clone(group), partition: *id };
        send(broker, leader, key, Notice { notice: STATE_CHANGED, ..Notice::default() }).await
    };
    let deadline = env.now().plus_ms(TRUST_MS);
    if for_each(env, deadline, partitions, tell).await.values().any(Result::is_err) {
        env.sleep_until(deadline).await;
    }
}

/// Sends [`PAUSE`] or [`RESUME`] to all brokers, including this one. Returns whether the member is busy on any of them.
pub(super) async fn broadcast<E: Env>(
    broker: &Rc<Broker<E>>,
    key: &ShareKey,
    notice: i8,
    pause: &Pause,
) -> bool {
    let (env, member_id) = (broker.client.env(), (*pause.session.member_id).into());
    let notice = Notice { notice, member_id, ticket: pause.ticket, ..Notice::default() };
    let mut nodes = vec![broker.node_id()];
    nodes.extend(broker.image().cluster.brokers.values().filter(|it| !it.fenced).map(|it| it.id));
    let tell = async |node: &NodeId| send(broker, *node, key.clone(), notice.clone()).await;
    let answers = for_each(env, env.now().plus_ms(ANSWER_MS), nodes, tell).await;
    answers.into_iter().any(|(node, is_busy)| is_busy.unwrap_or(node == broker.node_id()))
}

async fn send<E: Env>(
    broker: &Rc<Broker<E>>,
    node: NodeId,
    key: ShareKey,
    notice: Notice,
) -> Result<bool, ErrorCode> {
    if node == broker.node_id() {
        return receive(broker, key, &notice).await;
    }
    let notice = Notice { partition: key.partition.partition, ..notice };
    let answer = broker.share.notices.send(&broker.client, &broker.config, node, (key, notice));
    let is_admitted = |it: &Answer| it.error_code != ErrorCode::ClusterAuthorizationFailed.code();
    answer.await.filter(is_admitted).map(|it| it.is_busy).ok_or(ErrorCode::NetworkException)
}

/// Answers a request that has notices.
pub(in crate::api) async fn handle<E: Env>(
    broker: &Rc<Broker<E>>,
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
            Ok(Answer { is_busy: receive(broker, key, notice).await?, ..Answer::default() })
        };
        for some in notices.chunks(QUEUED_REQUEST_ITEMS_MAX) {
            results.extend(join_all(some.iter().map(&answer)).await);
        }
    }
    request.response(results)
}

/// Returns whether the member of a pause is busy.
async fn receive<E: Env>(
    broker: &Rc<Broker<E>>,
    key: ShareKey,
    notice: &Notice,
) -> Result<bool, ErrorCode> {
    let pause = || {
        let is_valid =
            is_share_member_id(&notice.member_id) && key.group.len() <= GROUP_ID_BYTES_MAX;
        let (member_id, group) = (notice.member_id.as_str().into(), Arc::clone(&key.group));
        let pause = Pause { session: SessionKey { member_id, group }, ticket: notice.ticket };
        is_valid.then_some(pause).ok_or(ErrorCode::InvalidRequest)
    };
    match notice.notice {
        PAUSE => return Ok(pauses::extend(broker, pause()?).await),
        RESUME => pauses::end(broker, pause()?),
        STATE_CHANGED if broker.image().topics.partition(key.partition).is_some() => {
            let shard = broker.client.owner(key.partition);
            on_shard(broker, shard, move |broker| persistence::discard(broker, key)).await;
        }
        _ => return Err(ErrorCode::InvalidRequest),
    }
    Ok(false)
}
