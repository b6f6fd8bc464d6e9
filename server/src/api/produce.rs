//! Produce, versions 3 to 13.
//!
//! Appends record batches. The response is sent when they are durable, with `acks=-1` on all in-sync replicas. `timeout_ms`
//! limits how long it waits for other replicas than the leader. Only Kafka's admin tools may write to internal topics.
//!
//! A transactional batch needs its partition to belong to the transaction, and from version 12 it adds the partition (KIP-890).

mod transactional;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use millrace_base::Few;
use millrace_engine::partition::AppendError;
use millrace_engine::shard::call::{Acks, Append, AppendItem, AppendOrigin, AppendReply, Appended};
use millrace_engine::shard::stages::AppendTimes;
use millrace_formats::codec::{Frame, Reader, Records, Str};
use millrace_formats::types::{Nanos, NodeId, TopicPartition, Uuid};
use millrace_io::event::Slot;
use millrace_metadata::MetadataImage;
use millrace_metadata::controller::topic_name::is_internal;
use millrace_metadata::topics::TopicImage;
pub use transactional::WaitingProduces;

use super::activity::{Batch, Role, Tally};
use super::authorization::{Operation, Resource};
use super::quotas::RequestTimer;
use super::{
    Broker, Outcome, RequestContext, RequestError, ResponseFuture, decode_body_into, encode_frame,
};
use crate::error_mapping::{ToErrorCode, record_errors};
use crate::fanout::Scatter;
use crate::limits::REUSED_PARTITIONS_MAX;
use crate::protocol::ErrorCode;
use crate::protocol::frame::RESPONSE_BYTES;
use crate::protocol::messages::produce::{
    ProduceRequest, ProduceRequestPartition, ProduceRequestTopic, ProduceResponse,
    ProduceResponseCurrentLeader, ProduceResponseNodeEndpoint, ProduceResponsePartition,
    ProduceResponseRecordError, ProduceResponseTopic,
};
use crate::stages::ProduceTrace;

/// The client id of Kafka's admin tools, which may write to internal topics.
const ADMIN_CLIENT_ID: &str = "__admin_client";

/// The error of a batch that is rejected before it is sent to a shard, with an optional message.
type PartitionError = (ErrorCode, Option<&'static str>);

/// The state of a partition's batch after the request has been started.
enum PartitionOutcome {
    Rejected(i32, PartitionError),
    /// The batch has been sent to its shard. Results have the order of the sent batches.
    Sent(i32, Batch),
}

struct TopicOutcome {
    name: Str,
    topic_id: Uuid,
    /// The ID of the topic if it exists, however the request names it.
    known_id: Option<Uuid>,
    partitions: Few<PartitionOutcome>,
}

/// The last request and response of a shard, for the memory of their first topics. They refer to no frame.
#[derive(Debug, Default)]
pub(super) struct SpareMessages {
    request: RefCell<ProduceRequest>,
    response: RefCell<ProduceResponse>,
}

/// Keeps the first topic of a message for reuse, unless the message was large.
fn keep_first<T>(topics: &mut Vec<T>, partitions: impl Fn(&T) -> usize) {
    if topics.capacity() + topics.first().map_or(0, partitions) > REUSED_PARTITIONS_MAX {
        *topics = Vec::new();
    } else if topics.len() > 1 {
        topics.truncate(1);
    }
}

/// How the batches of a request get to their shards.
enum Sending {
    AtOnce(Scatter<Append>),
    Later(Rc<Slot<transactional::Sent>>),
}

/// Sends the batches to their shards, in the order of the connection's requests, and returns a future that waits for the results.
pub(super) fn start(
    ctx: &Rc<Broker>,
    meta: RequestContext,
    reader: Reader,
    received: Nanos,
) -> Result<ResponseFuture, RequestError> {
    let (request, bytes) = (&mut *ctx.produce_messages.request.borrow_mut(), reader.input().len());
    decode_body_into(&meta.header, reader, request)
        .inspect_err(|_| *request = ProduceRequest::default())?;
    let acks = request.acks;
    let timer = RequestTimer::start(ctx, &meta, acks == 0);
    ctx.record_produced(&meta, bytes);
    let throttle_time_ms = meta.peer.throttle.take_ms();
    let mut topics = Few::with_capacity(request.topic_data.len());
    let sending = send(ctx, &meta, request, &mut topics);
    request.transactional_id = None;
    keep_first(&mut request.topic_data, |topic| topic.partition_data.capacity());
    let ctx = Rc::clone(ctx);
    Ok(timer.measure(Box::pin(async move {
        let sent = match sending {
            Sending::AtOnce(sent) => sent,
            Sending::Later(slot) => {
                let (sent, errors) = slot.take().await;
                reject_unsent(&mut topics, errors);
                sent
            }
        };
        // Those of the last shard to finish, or `None` if no batch had to become durable.
        let mut times: Option<AppendTimes> = None;
        let take_results = |reply: AppendReply| {
            if reply.times.map(|it| it.flushed) >= times.map(|it| it.flushed) {
                times = reply.times;
            }
            reply.results
        };
        let results = sent.gather_with(take_results).await;
        let now = || times.map_or_else(|| ctx.client.env().now(), |times| times.flushed);
        if let Some(tally) = ctx.activity.request(&meta, Role::Producer, now) {
            count_batches(&tally, acks, &topics, &results);
        }
        let awaits_followers = acks == -1 && ctx.config.cluster.is_some();
        if times.is_none() || acks == 0 {
            ctx.stages.borrow_mut().record_unstaged_produce(received, now(), awaits_followers);
        }
        let frame = match respond(&ctx, &meta, (acks, throttle_time_ms), &mut topics, &results) {
            Ok(Some(frame)) => frame,
            Ok(None) => return Outcome::NoResponse,
            Err(error) => return Outcome::Close(error),
        };
        let Some(times) = times else { return Outcome::Response(frame) };
        let (correlation_id, client_id) = (meta.header.correlation_id, meta.header.client_id);
        let (partitions, topic) = (results.len(), meta.peer.activity.take_main_topic());
        Outcome::Produced(
            frame,
            ProduceTrace {
                received,
                times,
                correlation_id,
                client_id,
                bytes,
                partitions,
                topic,
                awaits_followers,
            },
        )
    })))
}

/// Takes all names and records out of the request, and adds the state of every partition to `topics`.
fn send(
    ctx: &Rc<Broker>,
    meta: &RequestContext,
    request: &mut ProduceRequest,
    topics: &mut Few<TopicOutcome>,
) -> Sending {
    let acks = match request.acks {
        0 => Acks::None,
        1 => Acks::Leader,
        _ => Acks::All,
    };
    let timeout_ms = u64::try_from(request.timeout_ms).unwrap_or_default();
    let transaction = transactional::transaction_of(ctx, meta, request);
    let request_error = transaction.as_ref().err().copied();
    let items =
        ctx.client.with_image(|image| validate(ctx, meta, image, (request, request_error), topics));
    let origin = AppendOrigin::Client { zstd_allowed: meta.version() >= 7 };
    let append = |items| Append { items, acks, timeout_ms, origin };
    let (transaction, waiting) = (transaction.ok().flatten(), &meta.peer.waiting_produces);
    if transaction.is_none() && waiting.is_empty() {
        Sending::AtOnce(Scatter::begin_list(&ctx.client, items, |item| item.partition, append))
    } else {
        Sending::Later(transactional::send_later(ctx, waiting, transaction, append(items)))
    }
}

/// Returns the batches to send.
fn validate(
    ctx: &Broker,
    meta: &RequestContext,
    image: &MetadataImage,
    (request, request_error): (&mut ProduceRequest, Option<PartitionError>),
    topics: &mut Few<TopicOutcome>,
) -> Few<AppendItem> {
    let validator = ProduceValidator {
        image,
        node_id: ctx.node_id(),
        version: meta.version(),
        has_valid_acks: matches!(request.acks, -1..=1),
        is_admin: meta.header.client_id.as_ref().is_some_and(|id| id == ADMIN_CLIENT_ID),
    };
    let mut items = Few::None;
    for ProduceRequestTopic { name, topic_id, partition_data } in &mut request.topic_data {
        let (name, topic_id) =
            (meta.peer.produced_topic.detached(&std::mem::take(name)), *topic_id);
        let topic = validator.topic(&name, topic_id, |name| {
            ctx.authorize(meta, Operation::Write, Resource::Topic(name))
        });
        let mut partitions = Few::with_capacity(partition_data.len());
        for &mut ProduceRequestPartition { index, ref mut records } in partition_data {
            let records = records.take().map(Records::into_bytes).unwrap_or_default();
            let checked = match request_error {
                Some(error) => Err(error),
                None => topic.and_then(|topic| validator.partition(topic, index)),
            };
            partitions.push(match checked {
                Err(error) => PartitionOutcome::Rejected(index, error),
                Ok(partition) => {
                    let batch =
                        if ctx.activity.is_on() { Batch::of(&records) } else { Batch::default() };
                    items.push(AppendItem { partition, records });
                    PartitionOutcome::Sent(index, batch)
                }
            });
        }
        let known_id = topic.ok().or_else(|| find_topic(image, topic_id, &name)).map(|it| it.id);
        topics.push(TopicOutcome { name, topic_id, known_id, partitions });
    }
    items
}

fn find_topic<'a>(image: &'a MetadataImage, id: Uuid, name: &str) -> Option<&'a Arc<TopicImage>> {
    image.topics.by_id(id).or_else(|| image.topics.by_name(name))
}

fn count_batches(
    tally: &Tally<'_>,
    acks: i16,
    topics: &[TopicOutcome],
    results: &[Result<Appended, AppendError>],
) {
    let mut results = results.iter();
    for topic in topics {
        let Some(id) = topic.known_id else { continue };
        for outcome in &topic.partitions {
            let (batch, error) = match outcome {
                PartitionOutcome::Rejected(_, (error, _)) => (Batch::default(), *error),
                PartitionOutcome::Sent(_, batch) => match results.next() {
                    Some(Err(error)) => (*batch, error.error_code()),
                    _ => (*batch, ErrorCode::None),
                },
            };
            tally.add_batch(id, batch, acks, error.code());
        }
    }
}

/// `errors` has an item for each batch that was to be sent.
fn reject_unsent(topics: &mut [TopicOutcome], errors: Vec<Option<PartitionError>>) {
    let mut errors = errors.into_iter();
    for outcome in topics.iter_mut().flat_map(|topic| topic.partitions.iter_mut()) {
        if let PartitionOutcome::Sent(index, _) = *outcome
            && let Some(error) = errors.next().flatten()
        {
            *outcome = PartitionOutcome::Rejected(index, error);
        }
    }
}

/// Checks topics and partitions before batches are sent to their shards.
struct ProduceValidator<'a> {
    image: &'a MetadataImage,
    node_id: NodeId,
    version: i16,
    has_valid_acks: bool,
    is_admin: bool,
}

impl ProduceValidator<'_> {
    fn topic(
        &self,
        name: &Str,
        topic_id: Uuid,
        authorize: impl Fn(&str) -> Result<(), ErrorCode>,
    ) -> Result<&Arc<TopicImage>, PartitionError> {
        let found = if self.version >= 13 {
            let topic = self.image.topics.by_id(topic_id).ok_or(ErrorCode::UnknownTopicId);
            topic.and_then(|topic| authorize(&topic.name).map(|()| topic))
        } else {
            let topic = self.image.topics.by_name(name);
            authorize(name).and_then(|()| topic.ok_or(ErrorCode::UnknownTopicOrPartition))
        };
        found.map_err(|error| (error, None))
    }

    /// The checks have the same order as in Kafka, because only the first error is returned.
    fn partition(&self, topic: &TopicImage, index: i32) -> Result<TopicPartition, PartitionError> {
        let partition = topic.partition(index).ok_or((ErrorCode::UnknownTopicOrPartition, None))?;
        if !self.has_valid_acks {
            return Err((ErrorCode::InvalidRequiredAcks, None));
        }
        if is_internal(&topic.name) && !self.is_admin {
            let message = "Clients cannot write to internal topics.";
            return Err((ErrorCode::InvalidTopicException, Some(message)));
        }
        if partition.leader != self.node_id {
            return Err((ErrorCode::NotLeaderOrFollower, None));
        }
        Ok(TopicPartition { topic_id: topic.id, partition: index })
    }
}

/// Returns `None` if the client does not expect a response.
fn respond(
    ctx: &Broker,
    meta: &RequestContext,
    (acks, throttle_time_ms): (i16, i32),
    topics: &mut [TopicOutcome],
    results: &[Result<Appended, AppendError>],
) -> Result<Option<Frame>, RequestError> {
    let response = &mut *ctx.produce_messages.response.borrow_mut();
    response.throttle_time_ms = throttle_time_ms;
    response.responses.resize_with(topics.len(), ProduceResponseTopic::default);
    let (mut results, mut has_error) = (results.iter(), false);
    for (topic, outcome) in response.responses.iter_mut().zip(topics) {
        std::mem::swap(&mut topic.name, &mut outcome.name);
        topic.topic_id = outcome.topic_id;
        topic.partition_responses.clear();
        topic.partition_responses.extend(outcome.partitions.iter().map(|part| match *part {
            PartitionOutcome::Rejected(index, (error, text)) => partition_error(index, error, text),
            PartitionOutcome::Sent(index, _) => {
                match results.next().expect("one result for each batch") {
                    Ok(appended) => success_response(index, appended),
                    Err(error) => {
                        if let Some(id) = outcome.known_id {
                            ctx.metrics.count_append_error(id, error.error_code());
                        }
                        append_error(index, error)
                    }
                }
            }
        }));
        has_error |= topic.partition_responses.iter().any(|it| it.error_code != 0);
    }
    if has_error && meta.version() >= 10 {
        add_current_leaders(ctx, meta, response);
    }
    let frame = match acks {
        0 => first_error(response)
            .map_or(Ok(None), |it| Err(RequestError::UnacknowledgedProduce(it))),
        _ => encode_frame(
            &ctx.metrics,
            &meta.header,
            response,
            ctx.frame_buffers.writer(RESPONSE_BYTES),
        )
        .map(Some),
    };
    // Errors come with addresses, and with texts of any length.
    if has_error || response.responses.first().is_some_and(|it| it.partition_responses.is_empty()) {
        *response = ProduceResponse::default();
    }
    keep_first(&mut response.responses, |topic| topic.partition_responses.capacity());
    frame
}

fn success_response(index: i32, appended: &Appended) -> ProduceResponsePartition {
    ProduceResponsePartition {
        index,
        base_offset: appended.base_offset,
        log_append_time_ms: appended.log_append_time_ms,
        log_start_offset: appended.log_start_offset,
        ..ProduceResponsePartition::default()
    }
}

fn partition_error(
    index: i32,
    error: ErrorCode,
    text: Option<&'static str>,
) -> ProduceResponsePartition {
    ProduceResponsePartition {
        index,
        error_code: error.code(),
        base_offset: -1,
        error_message: text.map(Str::from_static),
        ..ProduceResponsePartition::default()
    }
}

fn append_error(index: i32, error: &AppendError) -> ProduceResponsePartition {
    let record_error =
        |record: &millrace_formats::record::validate::RejectedRecord| ProduceResponseRecordError {
            batch_index: record.batch_index,
            batch_index_error_message: Some(record.reason.to_string().into()),
        };
    ProduceResponsePartition {
        record_errors: record_errors(error).iter().map(record_error).collect(),
        error_message: Some(error.to_string().into()),
        ..partition_error(index, error.error_code(), None)
    }
}

/// Adds the current leaders of partitions that this broker does not lead (KIP-951).
fn add_current_leaders(ctx: &Broker, meta: &RequestContext, response: &mut ProduceResponse) {
    let image = ctx.image();
    for topic in &mut response.responses {
        let is_elsewhere = |partition: &&mut ProduceResponsePartition| {
            partition.error_code == ErrorCode::NotLeaderOrFollower.code()
        };
        for partition in topic.partition_responses.iter_mut().filter(is_elsewhere) {
            let known = find_topic(&image, topic.topic_id, &topic.name);
            let Some(known) = known.and_then(|topic| topic.partition(partition.index)) else {
                continue;
            };
            let (leader_id, leader_epoch) = (known.leader, known.leader_epoch);
            partition.current_leader = ProduceResponseCurrentLeader { leader_id, leader_epoch };
            let is_named = |e: &ProduceResponseNodeEndpoint| e.node_id == leader_id;
            let broker = image.cluster.broker(leader_id);
            if let Some(broker) = broker
                && let Some(endpoint) = broker.endpoint(&meta.peer.listener)
                && !response.node_endpoints.iter().any(is_named)
            {
                response.node_endpoints.push(ProduceResponseNodeEndpoint {
                    node_id: leader_id,
                    host: endpoint.host.clone(),
                    port: i32::from(endpoint.port),
                    rack: broker.rack.clone(),
                });
            }
        }
    }
}

fn first_error(response: &ProduceResponse) -> Option<String> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    partitions
        .filter_map(|partition| ErrorCode::from_code(partition.error_code))
        .find(|error| !error.is_none())
        .map(|error| format!("{error}: {}", error.message()))
}

#[cfg(test)]
mod tests {
    use millrace_formats::record::builder::{BatchOptions, single_record};

    use super::*;
    use crate::api::{dispatch, simulated_broker};
    use crate::protocol::frame::{SIZE_BYTES, request_frame};

    #[test]
    fn frame_is_freed_before_the_response_is_sent() {
        simulated_broker::run_with_defaults(None, |client| async move {
            client.create_topic("orders").await;
            let batch = single_record(BatchOptions::default(), -1, None, Some(b"value")).unwrap();
            let partition = ProduceRequestPartition { index: 0, records: Some(batch.into()) };
            let topic = ProduceRequestTopic {
                name: "orders".into(),
                partition_data: vec![partition],
                ..Default::default()
            };
            let request =
                ProduceRequest { acks: -1, topic_data: vec![topic], ..Default::default() };
            let frame = request_frame(&request, 12, 7, Some("test")).unwrap().into_bytes();
            let response =
                dispatch(&client.service(), &client.peer, frame.slice(SIZE_BYTES..), Nanos(0))
                    .unwrap();
            assert!(!frame.is_unique());
            client.sleep_ms(10_000).await;
            assert!(frame.is_unique());
            assert!(matches!(response.await, Outcome::Produced(..)));
        });
    }
}
