//! Sends the changes of in-sync replicas that the shards propose to the controller (AlterPartition, KIP-497).
//!
//! There is one request at a time. It contains what all shards have proposed in the meantime, so a follower that fails or returns causes
//! few changes of the metadata, which each wake every shard of the cluster.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use millrace_engine::rpc::ShardClient;
use millrace_engine::shard::in_sync::{
    AwaitInSyncChanges, FinishInSyncChanges, InSyncChange, InSyncDecision, InSyncOutcome,
};
use millrace_formats::types::{NodeId, ShardId, TopicPartition, Uuid};
use millrace_io::event::Event;

use super::connection::api_versions_request;
use super::controller_channel::ControllerChannel;
use crate::limits::CONTROLLER_RETRY_MS;
use crate::protocol::ErrorCode;
use crate::protocol::messages::alter_partition::{
    AlterPartitionRequestBrokerState, AlterPartitionRequestPartition, AlterPartitionRequestTopic,
    AlterPartitionResponsePartition,
};
use crate::protocol::messages::{AlterPartitionRequest, AlterPartitionResponse};

/// A request with this many partitions takes no further shards. Controllers limit the records of one request.
const PARTITIONS_TARGET: usize = 2_000;

static SHRINKS: AtomicU64 = AtomicU64::new(0);
static EXPANSIONS: AtomicU64 = AtomicU64::new(0);
static FAILURES: AtomicU64 = AtomicU64::new(0);

/// How many proposals of this process have removed replicas, added one, and failed.
pub(crate) fn proposal_counts() -> [u64; 3] {
    [&SHRINKS, &EXPANSIONS, &FAILURES].map(|count| count.load(Relaxed))
}

/// The proposals that wait for a request, by shard and in the order of their arrival.
#[derive(Default)]
struct Proposals {
    waiting: RefCell<Vec<(ShardId, Vec<InSyncChange>)>>,
    has_arrived: Event,
}

impl Proposals {
    /// Adds the next proposals of a shard when it has some.
    fn watch(self: &Rc<Self>, client: &ShardClient, shard: ShardId) {
        let (own, reply) = (Rc::clone(self), client.call(shard, AwaitInSyncChanges));
        client.env().spawn(async move {
            let changes = reply.await;
            own.waiting.borrow_mut().push((shard, changes));
            own.has_arrived.raise();
        });
    }

    /// Removes those of the next request. It names no partition twice, although one that moves can have proposals of two shards.
    fn take(&self) -> Vec<(ShardId, Vec<InSyncChange>)> {
        let mut named = BTreeSet::new();
        let fits = |(_, changes): &mut (ShardId, Vec<InSyncChange>)| {
            named.len() < PARTITIONS_TARGET && changes.iter().all(|it| named.insert(it.partition))
        };
        self.waiting.borrow_mut().extract_if(.., fits).collect()
    }
}

/// Sends the proposals of all shards, until the broker stops.
pub async fn run(client: ShardClient, controller: ControllerChannel, node_id: NodeId) {
    let env = client.env();
    let proposals = Rc::new(Proposals::default());
    (0..client.shards()).for_each(|shard| proposals.watch(&client, shard));
    while !client.is_stopping() {
        let by_shard = proposals.take();
        if by_shard.is_empty() {
            proposals.has_arrived.wait().await;
            continue;
        }
        let changes: Vec<_> = by_shard.iter().flat_map(|(_, own)| own).cloned().collect();
        let before = client.image();
        let request = request(&changes, node_id, client.broker_epoch());
        // If the controller hears this broker, but not the other way round, the proposal would make this broker the only one that can lead.
        // So it needs an answer first.
        let response = match controller.call(&api_versions_request()).await {
            Ok(_) => controller.call(&request).await,
            Err(error) => Err(error),
        };
        let decisions = match response {
            Ok(response) => decisions(&changes, &response),
            Err(error) => {
                tracing::warn!(%error, partitions = changes.len(),
                    "the controller did not answer a change of in-sync replicas: trying again");
                decisions(&changes, &AlterPartitionResponse::default())
            }
        };
        for (change, decision) in changes.iter().zip(&decisions) {
            let earlier = before.topics.partition(change.partition).map_or(0, |it| it.isr.len());
            let count = match decision.outcome {
                InSyncOutcome::Committed { .. } if change.in_sync.len() < earlier => &SHRINKS,
                InSyncOutcome::Committed { .. } => &EXPANSIONS,
                _ => &FAILURES,
            };
            count.fetch_add(1, Relaxed);
        }
        let must_retry = |decision: &InSyncDecision| decision.outcome == InSyncOutcome::Retry;
        if decisions.iter().any(must_retry) {
            env.sleep_until(env.now().plus_ms(CONTROLLER_RETRY_MS)).await;
        }
        let mut decisions = decisions.into_iter();
        for (shard, own) in by_shard {
            let own = decisions.by_ref().take(own.len()).collect();
            drop(client.call(shard, FinishInSyncChanges(own)));
            proposals.watch(&client, shard);
        }
    }
}

fn request(changes: &[InSyncChange], broker_id: i32, broker_epoch: i64) -> AlterPartitionRequest {
    let mut topics: BTreeMap<Uuid, Vec<AlterPartitionRequestPartition>> = BTreeMap::new();
    for change in changes {
        let state = |&(broker_id, broker_epoch): &(NodeId, i64)| AlterPartitionRequestBrokerState {
            broker_id,
            broker_epoch,
        };
        topics.entry(change.partition.topic_id).or_default().push(AlterPartitionRequestPartition {
            partition_index: change.partition.partition,
            leader_epoch: change.leader_epoch,
            // Each version has one of the two lists.
            new_isr: change.in_sync.iter().map(|(broker, _)| *broker).collect(),
            new_isr_with_epochs: change.in_sync.iter().map(state).collect(),
            // As in Kafka, a leader has recovered from an unclean election as soon as it leads.
            leader_recovery_state: 0,
            partition_epoch: change.partition_epoch,
        });
    }
    let topic = |(topic_id, partitions)| AlterPartitionRequestTopic { topic_id, partitions };
    let topics = topics.into_iter().map(topic).collect();
    AlterPartitionRequest { broker_id, broker_epoch, topics }
}

/// The decision on each change. Those that the response does not contain are proposed again.
fn decisions(changes: &[InSyncChange], response: &AlterPartitionResponse) -> Vec<InSyncDecision> {
    if response.error_code != 0 {
        let error = ErrorCode::from_code(response.error_code);
        tracing::warn!(
            ?error,
            partitions = changes.len(),
            "the controller rejected a request to change in-sync replicas: trying again"
        );
    }
    let mut results: BTreeMap<TopicPartition, &AlterPartitionResponsePartition> = BTreeMap::new();
    for topic in response.topics.iter().filter(|_| response.error_code == 0) {
        for result in &topic.partitions {
            let (topic_id, partition) = (topic.topic_id, result.partition_index);
            results.insert(TopicPartition { topic_id, partition }, result);
        }
    }
    let decision = |change: &InSyncChange| {
        let result = results.get(&change.partition);
        InSyncDecision {
            partition: change.partition,
            leader_epoch: change.leader_epoch,
            partition_epoch: change.partition_epoch,
            outcome: result.map_or(InSyncOutcome::Retry, |result| outcome(change, result)),
        }
    };
    changes.iter().map(decision).collect()
}

fn outcome(change: &InSyncChange, result: &AlterPartitionResponsePartition) -> InSyncOutcome {
    let Some(error) = ErrorCode::from_code(result.error_code) else { return InSyncOutcome::Retry };
    match error {
        // The response describes a later state, which this broker will receive as metadata.
        ErrorCode::None
            if result.leader_epoch != change.leader_epoch
                || result.partition_epoch < change.partition_epoch =>
        {
            InSyncOutcome::Outdated
        }
        ErrorCode::None => InSyncOutcome::Committed {
            partition_epoch: result.partition_epoch,
            in_sync: result.isr.clone(),
        },
        ErrorCode::OperationNotAttempted | ErrorCode::IneligibleReplica => InSyncOutcome::Refused,
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::InvalidUpdateVersion
        | ErrorCode::InvalidRequest
        | ErrorCode::NewLeaderElected => {
            let partition = change.partition;
            tracing::debug!(%error, ?partition, "the controller has newer metadata of a partition");
            InSyncOutcome::Outdated
        }
        _ => {
            tracing::warn!(%error, partition = ?change.partition,
                "the controller did not change the in-sync replicas: trying again");
            InSyncOutcome::Retry
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::messages::alter_partition::AlterPartitionResponseTopic;

    const TOPIC: Uuid = Uuid(7);

    fn change(partition: i32) -> InSyncChange {
        InSyncChange {
            partition: TopicPartition { topic_id: TOPIC, partition },
            leader_epoch: 4,
            partition_epoch: 8,
            in_sync: vec![(1, 11), (2, -1)],
        }
    }

    /// The outcome for a partition whose response has these values.
    fn outcome_of(error: ErrorCode, leader_epoch: i32, partition_epoch: i32) -> InSyncOutcome {
        let (error_code, isr) = (error.code(), vec![1, 2]);
        let result = AlterPartitionResponsePartition {
            error_code,
            leader_epoch,
            isr,
            partition_epoch,
            ..Default::default()
        };
        let topics =
            vec![AlterPartitionResponseTopic { topic_id: TOPIC, partitions: vec![result] }];
        let response = AlterPartitionResponse { topics, ..Default::default() };
        decisions(&[change(0)], &response).remove(0).outcome
    }

    #[test]
    fn shards_share_a_request_unless_it_is_full_or_names_their_partition() {
        let requests = |shards: ShardId, each: i32, step: i32| {
            let proposals = Proposals::default();
            let change = |partition| InSyncChange {
                partition: TopicPartition { topic_id: Uuid(1), partition },
                leader_epoch: 0,
                partition_epoch: 0,
                in_sync: Vec::new(),
            };
            let own = |shard| (0..each).map(|it| change(i32::from(shard) * step + it)).collect();
            proposals.waiting.replace((0..shards).map(|shard| (shard, own(shard))).collect());
            let sizes = std::iter::repeat_with(|| proposals.take().len());
            Vec::from_iter(sizes.take_while(|shards| *shards > 0))
        };
        for shards in [1, 7, 31] {
            assert_eq!(requests(shards, 6, 6), [usize::from(shards)]);
        }
        assert_eq!(requests(31, 100, 100), [20, 11]);
        assert_eq!(requests(2, 6, 5), [1, 1]);
    }

    #[test]
    fn each_error_has_the_same_consequence_as_in_kafka() {
        let committed =
            |partition_epoch| InSyncOutcome::Committed { partition_epoch, in_sync: vec![1, 2] };
        assert_eq!(outcome_of(ErrorCode::None, 4, 9), committed(9));
        assert_eq!(outcome_of(ErrorCode::None, 4, 8), committed(8), "nothing had to change");
        assert_eq!(outcome_of(ErrorCode::None, 5, 9), InSyncOutcome::Outdated);
        for (error, expected) in [
            (ErrorCode::IneligibleReplica, InSyncOutcome::Refused),
            (ErrorCode::OperationNotAttempted, InSyncOutcome::Refused),
            (ErrorCode::InvalidUpdateVersion, InSyncOutcome::Outdated),
            (ErrorCode::FencedLeaderEpoch, InSyncOutcome::Outdated),
            (ErrorCode::NewLeaderElected, InSyncOutcome::Outdated),
            (ErrorCode::UnknownTopicId, InSyncOutcome::Outdated),
            (ErrorCode::UnknownServerError, InSyncOutcome::Retry),
        ] {
            assert_eq!(outcome_of(error, 0, 0), expected, "{error}");
        }
    }

    #[test]
    fn changes_without_an_answer_are_proposed_again() {
        let rejected = AlterPartitionResponse {
            error_code: ErrorCode::StaleBrokerEpoch.code(),
            ..Default::default()
        };
        for response in [AlterPartitionResponse::default(), rejected] {
            let decisions = decisions(&[change(0), change(1)], &response);
            assert!(decisions.iter().all(|decision| decision.outcome == InSyncOutcome::Retry));
            assert_eq!(decisions.len(), 2);
        }
    }

    #[test]
    fn partitions_are_grouped_by_topic() {
        let other = TopicPartition { topic_id: Uuid(8), partition: 0 };
        let changes = [change(0), InSyncChange { partition: other, ..change(0) }, change(1)];
        let request = request(&changes, 1, 11);
        let counts: Vec<_> = request.topics.iter().map(|topic| topic.partitions.len()).collect();
        assert_eq!((request.broker_epoch, counts), (11, vec![2, 1]));
        let state = &request.topics[0].partitions[0].new_isr_with_epochs[1];
        assert_eq!((state.broker_id, state.broker_epoch), (2, -1));
    }
}
