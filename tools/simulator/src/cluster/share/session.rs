//! The share sessions of one member with one broker. The member accepts most records, and mistreats the others in every way.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use millrace_formats::types::{Nanos, NodeId, Offset, TopicPartition};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::share_fetch::{
    ShareFetchRequestAcknowledgementBatch, ShareFetchRequestForgottenTopic,
    ShareFetchRequestPartition, ShareFetchRequestTopic, ShareFetchResponsePartition,
};
use millrace_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest};

use super::super::clients::Route;
use super::history::{Exchange, RecordEvent, SessionNumber, Step, Verdict};
use super::logs::parse_log;
use super::members::{COORDINATOR_ERRORS, ShareMember};
use super::situations::Situation;
use super::{GROUP, LOCK_MS, ShareClients};

const PAUSE_MS_MAX: u64 = 60;
const IDLE_MS: u64 = 50;
const WAIT_MS: i32 = 150;
/// How often a member stalls, disconnects or closes its session instead of continuing.
const DISTURBED_PERCENT: u64 = 2;
/// Members release one in this many records whenever they get it. Its last delivery pauses a member on all brokers, so more of them
/// would keep the group from working at full speed.
const POISON_INTERVAL: Offset = 211;
/// The session epoch that closes a session.
const CLOSING: i32 = -1;
const SESSION_ERRORS: &[ErrorCode] =
    &[ErrorCode::ShareSessionNotFound, ErrorCode::InvalidShareSessionEpoch];
/// The errors of a partition after which Kafka's consumer fetches again. It throws others at the application.
const FETCH_ERRORS: &[ErrorCode] = &[
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::ReplicaNotAvailable,
    ErrorCode::KafkaStorageError,
    ErrorCode::FencedLeaderEpoch,
    ErrorCode::UnknownLeaderEpoch,
    ErrorCode::OffsetNotAvailable,
    ErrorCode::UnknownTopicOrPartition,
    ErrorCode::UnknownTopicId,
];
/// The member does not hold a record. A new leader may not even know that it was delivered.
const REFUSALS: &[ErrorCode] = &[ErrorCode::InvalidRecordState, ErrorCode::InvalidRequest];

/// The acknowledgements of a request, in the order of their offsets.
type Verdicts = BTreeMap<TopicPartition, Vec<(Offset, Verdict)>>;
/// The error code of a response of either API, and its partitions.
type Answer = (i16, BTreeMap<TopicPartition, ShareFetchResponsePartition>);

pub(super) struct SessionClient {
    member: Rc<ShareMember>,
    group: Rc<ShareClients>,
    broker: NodeId,
    route: Route,
    number: SessionNumber,
    /// That of the next request.
    epoch: i32,
    /// The partitions that the broker has in the session.
    partitions: BTreeSet<TopicPartition>,
    /// What the member is going to say of its records, and when.
    held: BTreeMap<(TopicPartition, Offset), (Verdict, Nanos)>,
}

impl SessionClient {
    pub fn new(member: &Rc<ShareMember>, broker: NodeId) -> Self {
        let (member, group) = (Rc::clone(member), Rc::clone(&member.group));
        let (route, partitions, held) = Default::default();
        Self { member, group, broker, route, number: 0, epoch: 0, partitions, held }
    }

    pub async fn run(mut self) {
        let group = Rc::clone(&self.group);
        while !group.is_stopped.get() {
            let (wanted, verdicts) = (self.member.partitions_on(self.broker), self.take_due());
            if wanted.is_empty() && verdicts.is_empty() && self.epoch != CLOSING {
                group.clients.pause(IDLE_MS).await;
                continue;
            }
            group.requests_in_flight.update(|count| count + 1);
            self.request(&wanted, verdicts).await;
            group.requests_in_flight.update(|count| count - 1);
            group.clients.think(PAUSE_MS_MAX).await;
            if self.held.is_empty() {
                continue;
            }
            if group.is_disturbed(DISTURBED_PERCENT) {
                group.count(Situation::Stalled);
                group.clients.pause(LOCK_MS * 6 / 5).await;
            } else if group.is_disturbed(DISTURBED_PERCENT) {
                group.count(Situation::Disconnected);
                self.route = Route::default();
                self.forget();
            } else if group.is_disturbed(DISTURBED_PERCENT) {
                group.count(Situation::Closed);
                self.epoch = CLOSING;
            }
        }
    }

    /// Lets the next request open a session.
    fn forget(&mut self) {
        self.epoch = 0;
        self.partitions.clear();
        self.held.clear();
    }

    fn take_due(&mut self) -> Verdicts {
        let (now, mut verdicts) = (self.group.clients.env.now(), Verdicts::new());
        for ((id, offset), (verdict, _)) in self.held.extract_if(.., |_, (_, due)| *due <= now) {
            verdicts.entry(id).or_default().push((offset, verdict));
        }
        verdicts
    }

    /// Sends one request, and adds its result to the history.
    async fn request(&mut self, wanted: &BTreeSet<TopicPartition>, mut verdicts: Verdicts) {
        let (group, broker) = (Rc::clone(&self.group), self.broker);
        if self.epoch == 0 {
            group.last_session.update(|last| last + 1);
            self.number = group.last_session.get();
        }
        let sent: Vec<_> = group.queues.keys().map(|id| group.moment(broker, *id)).collect();
        let only_acknowledges = self.epoch == CLOSING
            || wanted.is_empty()
            || (!verdicts.is_empty() && group.clients.context.rng.chance_percent(40));
        let answer = match only_acknowledges {
            true => self.acknowledge(&verdicts).await,
            false => self.fetch(wanted, &verdicts).await,
        };
        let (code, parts) = answer.unzip();
        let error = code.map(|code| group.expect("a share session", code, &[SESSION_ERRORS]));
        let (is_open, mut parts) = (error == Some(ErrorCode::None), parts.unwrap_or_default());
        group.clients.context.trace(|| {
            let (id, number, epoch, us) = (&self.member.id, self.number, self.epoch, sent[0].us);
            format!("{us} µs: {id} on broker {broker}, session {number}, epoch {epoch}: {error:?}")
        });
        for (queue, sent) in group.queues.values().zip(sent) {
            let (id, exchange) = (queue.id, group.exchange(broker, queue.id, sent));
            let part = parts.remove(&id);
            if is_open {
                queue.history.borrow_mut().open_until.insert(self.number, sent.us);
            }
            if let Some(verdicts) = verdicts.remove(&id) {
                let step = self.result_of_verdicts(error, part.as_ref());
                verdicts
                    .into_iter()
                    .for_each(|(offset, it)| self.record(id, offset, exchange, step(it)));
            }
            if let Some(part) = part {
                self.receive(id, exchange, part);
            }
        }
        if is_open && self.epoch != CLOSING {
            self.epoch += 1;
        } else {
            self.member.needs_leaders.set(true);
            self.forget();
        }
    }

    /// `error` is that of the whole response, if there is one.
    fn result_of_verdicts(
        &self,
        error: Option<ErrorCode>,
        part: Option<&ShareFetchResponsePartition>,
    ) -> fn(Verdict) -> Step {
        let expected = [REFUSALS, FETCH_ERRORS, COORDINATOR_ERRORS];
        let of_part = part.map(|it| {
            self.group.expect("an acknowledgement", it.acknowledge_error_code, &expected)
        });
        match (error, of_part) {
            (Some(ErrorCode::None), Some(ErrorCode::None)) => Step::Confirmed,
            (Some(ErrorCode::None), None) => {
                self.group.report("a response lacks the result of an acknowledgement".to_owned());
                Step::InDoubt
            }
            (_, Some(error)) if REFUSALS.contains(&error) => Step::Refused,
            (Some(error), _) if SESSION_ERRORS.contains(&error) => Step::Refused,
            _ => Step::InDoubt,
        }
    }

    fn record(&mut self, id: TopicPartition, offset: Offset, exchange: Exchange, step: Step) {
        let (queue, event) =
            (&self.group.queues[&id], RecordEvent { session: self.number, exchange, step });
        self.group.clients.context.trace(|| format!("  {queue} at {offset}: {event}"));
        queue.history.borrow_mut().events.entry(offset).or_default().push(event);
        if step == Step::Confirmed(Verdict::Renew) {
            // That is after the end of the first lock.
            let due = self.group.clients.env.now().plus_ms(LOCK_MS * 3 / 5);
            self.held.insert((id, offset), (Verdict::Accept, due));
        }
    }

    fn receive(
        &mut self,
        id: TopicPartition,
        exchange: Exchange,
        part: ShareFetchResponsePartition,
    ) {
        let group = Rc::clone(&self.group);
        let (queue, codes) = (&group.queues[&id], (part.error_code, part.acknowledge_error_code));
        if codes != (0, 0) {
            group.clients.context.trace(|| format!("  {queue} has the errors {codes:?}"));
        }
        if group.expect("a fetch", part.error_code, &[FETCH_ERRORS]) != ErrorCode::None {
            return self.member.needs_leaders.set(true);
        }
        let log = match parse_log(&part.records.into_bytes()) {
            Ok(log) => log,
            Err(error) => return group.report(format!("a fetch of {queue}: {error}")),
        };
        if !part.acquired_records.is_sorted_by(|a, b| a.last_offset < b.first_offset) {
            group.report(format!("the acquired ranges of {queue} are not in order"));
        }
        for range in &part.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                let has_record = log.records.contains_key(&offset);
                let (verdict, ms) =
                    if has_record { self.decide(offset) } else { (Verdict::Gap, 0) };
                self.record(id, offset, exchange, Step::Delivered(range.delivery_count));
                self.held.insert((id, offset), (verdict, group.clients.env.now().plus_ms(ms)));
            }
        }
    }

    /// Returns what to say of a record, and after how many milliseconds.
    fn decide(&self, offset: Offset) -> (Verdict, u64) {
        match self.group.clients.context.rng.below(200) {
            _ if self.group.clients.is_ending.get() => (Verdict::Accept, 0),
            _ if offset % POISON_INTERVAL == 1 => (Verdict::Release, 0),
            0 => (Verdict::Accept, LOCK_MS * 6 / 5),
            1..3 => (Verdict::Renew, LOCK_MS * 3 / 5),
            3..9 => (Verdict::Accept, LOCK_MS / 4),
            9..15 => (Verdict::Reject, 0),
            15..30 => (Verdict::Release, 0),
            _ => (Verdict::Accept, 0),
        }
    }

    async fn acknowledge(&mut self, verdicts: &Verdicts) -> Option<Answer> {
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member.id.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: has_renewal(verdicts),
            topics: request_topics(verdicts),
        };
        let response = self.group.clients.call(&mut self.route, self.broker, &request).await?;
        let mut parts = BTreeMap::<_, ShareFetchResponsePartition>::new();
        for topic in response.responses {
            for part in topic.partitions {
                let id =
                    TopicPartition { topic_id: topic.topic_id, partition: part.partition_index };
                parts.entry(id).or_default().acknowledge_error_code = part.error_code;
            }
        }
        Some((response.error_code, parts))
    }

    async fn fetch(
        &mut self,
        wanted: &BTreeSet<TopicPartition>,
        verdicts: &Verdicts,
    ) -> Option<Answer> {
        let mut named: Verdicts =
            wanted.difference(&self.partitions).map(|id| (*id, Vec::new())).collect();
        named.extend(verdicts.clone());
        let next = wanted.iter().chain(verdicts.keys()).copied().collect();
        let before = std::mem::replace(&mut self.partitions, next);
        let forgotten =
            before.difference(&self.partitions).map(|id| ShareFetchRequestForgottenTopic {
                topic_id: id.topic_id,
                partitions: vec![id.partition],
            });
        let (rng, is_renew_ack) = (&self.group.clients.context.rng, has_renewal(verdicts));
        let limit = |value: i32| if is_renew_ack { 0 } else { value };
        let random = |max| limit(i32::try_from(rng.log_uniform(max)).unwrap_or(1));
        let request = ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member.id.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: limit(WAIT_MS),
            // A member that changes its minimum looks for records, which would hide a lost wake-up in the end.
            min_bytes: if self.group.is_disturbed(10) { random(4_000) } else { limit(1) },
            max_bytes: if rng.chance_percent(30) { random(8_000) } else { limit(1 << 20) },
            max_records: random(200),
            batch_size: random(200),
            share_acquire_mode: i8::from(rng.chance_percent(40)),
            is_renew_ack,
            topics: request_topics(&named),
            forgotten_topics_data: forgotten.collect(),
        };
        let response = self.group.clients.call(&mut self.route, self.broker, &request).await?;
        let (mut parts, mut acquired) = (BTreeMap::new(), 0);
        for topic in response.responses {
            for part in topic.partitions {
                let id =
                    TopicPartition { topic_id: topic.topic_id, partition: part.partition_index };
                part.acquired_records
                    .iter()
                    .for_each(|it| acquired += it.last_offset + 1 - it.first_offset);
                parts.insert(id, part);
            }
        }
        if (request.share_acquire_mode == 1 || is_renew_ack)
            && acquired > i64::from(request.max_records)
        {
            self.group.report("a fetch acquires more records than its strict limit".to_owned());
        }
        Some((response.error_code, parts))
    }
}

fn has_renewal(verdicts: &Verdicts) -> bool {
    verdicts.values().flatten().any(|(_, verdict)| *verdict == Verdict::Renew)
}

fn request_topics(verdicts: &Verdicts) -> Vec<ShareFetchRequestTopic> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (id, verdicts) in verdicts {
        let runs = verdicts.chunk_by(|(first, _), (next, _)| first + 1 == *next);
        topics.entry(id.topic_id).or_default().push(ShareFetchRequestPartition {
            partition_index: id.partition,
            acknowledgement_batches: runs.map(acknowledgement_batch).collect(),
        });
    }
    let topic = |(topic_id, partitions)| ShareFetchRequestTopic { topic_id, partitions };
    topics.into_iter().map(topic).collect()
}

/// Consecutive offsets have one type, or one for each.
fn acknowledgement_batch(run: &[(Offset, Verdict)]) -> ShareFetchRequestAcknowledgementBatch {
    let distinct =
        if run.iter().all(|(_, verdict)| *verdict == run[0].1) { &run[..1] } else { run };
    ShareFetchRequestAcknowledgementBatch {
        first_offset: run[0].0,
        last_offset: run[run.len() - 1].0,
        acknowledge_types: distinct.iter().map(|(_, verdict)| *verdict as i8).collect(),
    }
}
