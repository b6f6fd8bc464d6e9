//! ShareFetch, versions 1 and 2.
//!
//! Applies the acknowledgements of a member of a share group, and acquires records for it while they are being stored. Batches are sent
//! whole, as for Fetch. As in Kafka, `batch_size` divides the ranges of acquired records at the ends of batches.

use std::collections::BTreeMap;
use std::rc::Rc;

use millrace_formats::codec::Records;
use millrace_formats::types::TopicPartition;
use millrace_metadata::quota_kind::QuotaKind;

use super::activity::{Role, Tally};
use super::api_error::ApiError;
use super::epoch_groups::check_rules;
use super::grouping::by_topic;
use super::share::acknowledgements::Acknowledgements;
use super::share::delivery::{Delivered, Delivery, Limits, lock_ms};
use super::share::responses::leader_after;
use super::share::sessions::{
    self, CLOSING_EPOCH, OPENING_EPOCH, SessionChange, SessionKey, SessionView,
};
use super::{Broker, RequestContext};
use crate::limits::DELAYED_FETCH_MS_MAX;
use crate::memory_budget::Reservation;
use crate::metrics::SentRecords;
use crate::protocol::ErrorCode;
use crate::protocol::messages::share_fetch::{
    ShareFetchResponseAcquiredRecords, ShareFetchResponsePartition, ShareFetchResponseTopic,
};
use crate::protocol::messages::{ShareFetchRequest, ShareFetchResponse};

const RECORD_LIMIT_MODE: i8 = 1;

type Partitions = BTreeMap<TopicPartition, ShareFetchResponsePartition>;

/// `memory` is the reservation for the records.
pub(super) async fn handle(
    broker: &Rc<Broker>,
    context: &RequestContext,
    request: ShareFetchRequest,
    memory: &mut Reservation,
) -> ShareFetchResponse {
    let (env, limits) = (broker.client.env(), limits(broker, &request));
    match fetch(broker, context, request, limits, memory).await {
        Ok(response) => response,
        Err(error) => {
            // Clients try again at once.
            if error.code == ErrorCode::ShareSessionLimitReached.code() {
                env.sleep_until(limits.deadline.min(env.now().plus_ms(DELAYED_FETCH_MS_MAX))).await;
            }
            ShareFetchResponse {
                error_code: error.code,
                error_message: error.message,
                ..Default::default()
            }
        }
    }
}

fn limits(broker: &Broker, request: &ShareFetchRequest) -> Limits {
    let bytes_cap = usize::try_from(broker.config.fetch.bytes_max).unwrap_or(usize::MAX);
    let is_strict = request.share_acquire_mode == RECORD_LIMIT_MODE;
    let is_divided = !is_strict && request.batch_size > 0;
    Limits {
        records: request.max_records.into(),
        is_strict,
        range_offsets: if is_divided { request.batch_size.into() } else { i64::MAX },
        bytes_min: usize::try_from(request.min_bytes).unwrap_or(0),
        bytes_max: usize::try_from(request.max_bytes).unwrap_or(0).min(bytes_cap),
        deadline: broker
            .client
            .env()
            .now()
            .plus_ms(u64::try_from(request.max_wait_ms).unwrap_or(0)),
    }
}

/// Leaves only the partitions with acknowledgements in the request.
fn take_session_change(request: &mut ShareFetchRequest) -> Result<SessionChange, ApiError> {
    let mut change = SessionChange {
        epoch: request.share_session_epoch,
        reads: request.max_bytes > 0,
        ..Default::default()
    };
    for topic in &mut request.topics {
        let ids = topic
            .partitions
            .iter()
            .map(|it| TopicPartition { topic_id: topic.topic_id, partition: it.partition_index });
        change.named.extend(ids);
        topic.partitions.retain(|it| !it.acknowledgement_batches.is_empty());
    }
    for topic in &request.forgotten_topics_data {
        let ids = topic
            .partitions
            .iter()
            .map(|&partition| TopicPartition { topic_id: topic.topic_id, partition });
        change.forgotten.extend(ids);
    }
    let has_limits =
        [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms] != [0; 4];
    let has_acknowledgements = request.topics.iter().any(|topic| !topic.partitions.is_empty());
    check_rules([
        (
            request.is_renew_ack && has_limits,
            "A fetch that renews locks must have all limits at 0.",
        ),
        (
            change.epoch == OPENING_EPOCH && has_acknowledgements,
            "The first fetch of a session cannot acknowledge.",
        ),
        (
            !(0..=RECORD_LIMIT_MODE).contains(&request.share_acquire_mode),
            "The acquire mode is unknown.",
        ),
    ])?;
    Ok(change)
}

async fn fetch(
    broker: &Rc<Broker>,
    context: &RequestContext,
    mut request: ShareFetchRequest,
    mut limits: Limits,
    memory: &mut Reservation,
) -> Result<ShareFetchResponse, ApiError> {
    let key = SessionKey::checked(
        broker,
        context,
        request.group_id.take().as_ref(),
        request.member_id.take().as_ref(),
    )?;
    let session =
        sessions::advance(broker, context, key, take_session_change(&mut request)?).await?;
    let acknowledgements = Acknowledgements::start(
        broker,
        context,
        &session.member,
        request.topics,
        request.is_renew_ack,
    );
    let mut delivery = Delivery::new(broker, context, &session);
    let mut partitions: Partitions =
        session.listed.iter().map(|id| (*id, Default::default())).collect();
    let quota = broker.quota(context, QuotaKind::Fetch);
    if limits.records > 0
        && let Some(allowed) =
            quota.as_ref().map_or(Some(usize::MAX), |rate| broker.fetch_allowance(context, rate))
    {
        limits.bytes_max = limits.bytes_max.min(allowed);
        limits.bytes_min = limits.bytes_min.min(limits.bytes_max);
        add_records(broker, &mut partitions, delivery.run(limits, memory).await);
    }
    sessions::note_errors(broker, &session.member, delivery.errors.keys().copied().collect());
    for (id, error) in delivery.errors {
        let (partition, error) = (partitions.entry(id).or_default(), ApiError::from(error));
        (partition.error_code, partition.error_message) = (error.code, error.message);
    }
    for (id, error) in acknowledgements.finish().await {
        let partition = partitions.entry(id).or_default();
        (partition.acknowledge_error_code, partition.acknowledge_error_message) =
            (error.code, error.message);
    }
    if let Some(rate) = &quota {
        broker.record_fetched(rate, partitions.values().map(|partition| partition.records.len()));
    }
    if let Some(tally) =
        broker.activity.request(context, Role::ShareConsumer, || broker.client.env().now())
    {
        count_partitions(&tally, &session, &partitions);
    }
    let acquisition_lock_timeout_ms = lock_ms(broker, &session.member);
    if request.share_session_epoch == CLOSING_EPOCH {
        sessions::close(broker, session.member);
    }
    let mut node_endpoints = Vec::new();
    for (id, partition) in &mut partitions {
        let mut codes = [partition.error_code, partition.acknowledge_error_code].into_iter();
        let leader =
            codes.find_map(|code| leader_after(broker, context, *id, code, &mut node_endpoints));
        (partition.partition_index, partition.current_leader) =
            (id.partition, leader.unwrap_or_default());
    }
    let responses =
        by_topic(partitions.into_iter().map(|(id, partition)| (id.topic_id, partition)))
            .map(|(topic_id, partitions)| ShareFetchResponseTopic { topic_id, partitions })
            .collect();
    Ok(ShareFetchResponse {
        acquisition_lock_timeout_ms,
        responses,
        node_endpoints,
        ..Default::default()
    })
}

fn count_partitions(tally: &Tally<'_>, session: &SessionView, partitions: &Partitions) {
    session.topics().for_each(|topic| tally.add(topic, SentRecords::default(), 0));
    for (id, partition) in partitions {
        let ranges = partition.acquired_records.iter();
        let records = ranges.map(|it| it.last_offset.abs_diff(it.first_offset) + 1).sum();
        let sent = SentRecords { records, bytes: partition.records.len() as u64 };
        tally.add(id.topic_id, sent, partition.error_code);
        tally.add(id.topic_id, SentRecords::default(), partition.acknowledge_error_code);
    }
}

fn add_records(broker: &Broker, partitions: &mut Partitions, delivered: Delivered) {
    for (id, acquired) in delivered {
        let partition = partitions.entry(id).or_default();
        partition.records = Records::from(acquired.records);
        partition.acquired_records.extend(acquired.ranges.iter().map(|range| {
            ShareFetchResponseAcquiredRecords {
                first_offset: range.first,
                last_offset: range.last,
                delivery_count: range.delivery_count,
            }
        }));
        let sent = SentRecords {
            records: acquired.count.cast_unsigned(),
            bytes: partition.records.len() as u64,
        };
        broker.metrics.count_sent_records(id.topic_id, sent);
    }
}
