//! The acknowledgements in ShareFetch and ShareAcknowledge requests.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use millrace_coordinators::share::config::DeliveryRules;
use millrace_coordinators::share::partition::{AcknowledgeError, Acknowledgement, Verdict};
use millrace_formats::types::{ShardId, TopicPartition};

use super::hosted::{check_current, rules_of, settle};
use super::persistence::Stored;
use super::route::{check_readable, locate};
use super::sessions::Member;
use crate::api::api_error::ApiError;
use crate::api::other_shards::{Started, on_shard};
use crate::api::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::protocol::ErrorCode;
use crate::protocol::messages::share_fetch::{
    ShareFetchRequestAcknowledgementBatch, ShareFetchRequestTopic,
};

type Results = BTreeMap<TopicPartition, ApiError>;

/// Acknowledgements that are on their way to their partitions, ahead of anything else that the request sends there.
pub(in crate::api) struct Acknowledgements {
    results: Results,
    shards: Vec<Started<Results>>,
}

impl From<AcknowledgeError> for ApiError {
    fn from(error: AcknowledgeError) -> Self {
        Self::with_message(error.error_code(), format!("Cannot acknowledge: {error}."))
    }
}

impl Acknowledgements {
    pub fn start(
        broker: &Rc<Broker>,
        context: &RequestContext,
        member: &Arc<Member>,
        topics: Vec<ShareFetchRequestTopic>,
        may_renew: bool,
    ) -> Self {
        let mut by_partition = BTreeMap::<_, Vec<_>>::new();
        for ShareFetchRequestTopic { topic_id, partitions } in topics {
            for it in partitions {
                let id = TopicPartition { topic_id, partition: it.partition_index };
                by_partition.entry(id).or_default().extend(it.acknowledgement_batches);
            }
        }
        let (mut results, mut by_shard) = (Results::new(), BTreeMap::<_, Vec<_>>::new());
        let image = broker.image();
        for (id, batches) in by_partition {
            let readable = check_readable(broker, context, id.topic_id);
            match (parse(batches, may_renew), readable.and(locate(broker, &image, id))) {
                (Ok(all), Ok((shard, _))) => by_shard.entry(shard).or_default().push((id, all)),
                (Err(error), _) => drop(results.insert(id, error.into())),
                (_, Err(error)) => drop(results.insert(id, error.into())),
            }
        }
        let shards = by_shard.into_iter().map(|(shard, items)| send(broker, shard, member, items));
        Self { results, shards: shards.collect() }
    }

    /// Waits until they are stored or refused.
    pub async fn finish(mut self) -> Results {
        for shard in self.shards {
            self.results.extend(shard.await);
        }
        self.results
    }
}

/// Those for a partition that is moving wait for that, and follow it.
fn send(
    broker: &Rc<Broker>,
    shard: ShardId,
    member: &Arc<Member>,
    mut items: Vec<(TopicPartition, Vec<Acknowledgement>)>,
) -> Started<Results> {
    let member = Arc::clone(member);
    on_shard(broker, shard, move |broker| {
        let is_moving =
            |id| broker.share.holds.contains(id) || broker.client.moved_to(id).is_some();
        let moving = Vec::from_iter(items.extract_if(.., |(id, _)| is_moving(*id)));
        let rules = rules_of(&broker, member.group());
        let applied = items
            .iter()
            .map(|(id, all)| (*id, apply(&broker, &member, &rules, *id, all)))
            .collect();
        async move {
            let mut followed = Vec::new();
            for (id, all) in moving {
                broker.share.holds.ended(id).await;
                followed.push(send(&broker, broker.client.owner(id), &member, vec![(id, all)]));
            }
            let mut results = await_stored(applied).await;
            for later in followed {
                results.extend(later.await);
            }
            results
        }
    })
}

fn parse(
    batches: Vec<ShareFetchRequestAcknowledgementBatch>,
    may_renew: bool,
) -> Result<Vec<Acknowledgement>, AcknowledgeError> {
    let verdict =
        |id| Verdict::from_id(id).filter(|verdict| may_renew || *verdict != Verdict::Renew);
    let all = batches.into_iter().map(|batch| {
        let verdicts = batch.acknowledge_types.into_iter().map(verdict).collect::<Option<_>>()?;
        Some(Acknowledgement { first: batch.first_offset, last: batch.last_offset, verdicts })
    });
    let all: Vec<_> = all.collect::<Option<_>>().ok_or(AcknowledgeError::Malformed)?;
    Acknowledgement::check_all(&all).map(|()| all)
}

type Applied = Result<Option<Stored>, ApiError>;

fn apply(
    broker: &Rc<Broker>,
    member: &Member,
    rules: &DeliveryRules,
    id: TopicPartition,
    all: &[Acknowledgement],
) -> Applied {
    let Some(first) = all.first() else { return Ok(None) };
    let not_held = AcknowledgeError::NotHeld(first.first);
    let hosted = broker
        .share
        .partitions
        .get(member.group(), id)
        .filter(|it| check_current(broker, it))
        .ok_or(not_held)?;
    let revision = hosted.with(|records| {
        records.rules.clone_from(rules);
        records.acknowledge(broker.client.env().now(), member.holder, all)
    });
    let stored = revision.ok_or(not_held)??.map(|revision| hosted.persistence.wait_for(revision));
    settle(broker, &hosted);
    Ok(stored)
}

async fn await_stored(applied: Vec<(TopicPartition, Applied)>) -> Results {
    let mut results = Results::new();
    for (id, applied) in applied {
        let error = match applied {
            Ok(Some(stored)) => stored.take().await.err().map(ErrorCode::into),
            other => other.err(),
        };
        results.insert(id, error.unwrap_or(ApiError::NONE));
    }
    results
}
