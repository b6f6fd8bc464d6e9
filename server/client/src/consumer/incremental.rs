//! Membership in a consumer group with the consumer protocol (KIP-848).
//!
//! A thread sends the heartbeats and passes new assignments to the consumer. It reports an assignment to the coordinator only
//! after the consumer has committed its offsets and taken that assignment.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;

use super::heartbeat::{OwnedPartitions, assignment, join_request};
use super::{ConsumerError, ConsumerSettings};
use crate::clock::sleep;
use crate::cluster::Cluster;
use crate::metadata::ClusterMetadata;
use crate::offsets::{Offsets, commit_request};
use crate::partition::NamedPartition;
use crate::request_error::RequestError;

/// How long a heartbeat is retried before the member gives up its partitions. It is the default session timeout of brokers.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(45);
/// How often, and after which pause, a commit is repeated if a heartbeat has just changed the epoch of the member.
const STALE_EPOCH_RETRIES: usize = 20;
const STALE_EPOCH_PAUSE: Duration = Duration::from_millis(50);
const LEAVE_EPOCH: i32 = -1;

/// A change of the partitions that the consumer reads.
pub(super) enum Reassignment {
    /// The consumer commits its offsets, switches to these partitions, and calls [`IncrementalMembership::acknowledge`].
    To(BTreeSet<NamedPartition>),
    /// The member was removed from the group, and others may already read its partitions.
    Lost,
}

/// What the consumer has changed since the last heartbeat.
enum Update {
    Topics(Vec<String>),
    Owned(OwnedPartitions),
}

/// The consumer's side of the heartbeat thread, which ends after an error or when this is dropped.
struct Session {
    updates: Sender<Update>,
    assignments: Receiver<Result<OwnedPartitions, RequestError>>,
    topics: Vec<String>,
    /// The newest assignment, until the consumer has taken it.
    pending: Option<OwnedPartitions>,
}

pub(super) struct IncrementalMembership {
    /// The first heartbeat of each session, apart from the topics.
    join: ConsumerGroupHeartbeatRequest,
    epoch: Arc<AtomicI32>,
    session: Option<Session>,
}

impl IncrementalMembership {
    pub(super) fn new(group: &str, settings: &ConsumerSettings) -> Self {
        let mut join = join_request(group, &[], settings.rebalance_timeout_ms);
        join.server_assignor = settings.remote_assignor.as_ref().map(Into::into);
        Self { join, epoch: Arc::default(), session: None }
    }

    /// Joins the group if necessary, and returns the change that is due.
    pub(super) fn poll(
        &mut self,
        cluster: &Cluster,
        topics: Vec<String>,
    ) -> Result<Option<Reassignment>, ConsumerError> {
        let Some(session) = &mut self.session else {
            self.session = Some(self.start(cluster, topics)?);
            return Ok(None);
        };
        if session.topics != topics {
            session.topics.clone_from(&topics);
            session.send(Update::Topics(topics));
        }
        match session.assignments.try_iter().last() {
            Some(Ok(owned)) => session.pending = Some(owned),
            Some(Err(error)) => {
                self.session = None;
                let is_lost = matches!(error, RequestError::TimedOut { .. })
                    || is_unknown_member(&error)
                    || error.code() == Some(ErrorCode::FencedMemberEpoch);
                return if is_lost { Ok(Some(Reassignment::Lost)) } else { Err(error.into()) };
            }
            None => {}
        }
        let Some(owned) = &session.pending else { return Ok(None) };
        Ok(Some(Reassignment::To(with_names(owned, cluster.last_metadata())?)))
    }

    /// Lets the coordinator give the partitions that the consumer has released to other members.
    pub(super) fn acknowledge(&mut self) {
        if let Some(session) = &mut self.session
            && let Some(owned) = session.pending.take()
        {
            session.send(Update::Owned(owned));
        }
    }

    fn start(&self, cluster: &Cluster, topics: Vec<String>) -> Result<Session, ConsumerError> {
        let (updates, updated) = channel();
        let (assign, assignments) = channel();
        let mut heartbeats = HeartbeatLoop {
            cluster: cluster.with_own_connections(),
            request: self.join.clone(),
            epoch: Arc::clone(&self.epoch),
        };
        heartbeats.apply(Update::Topics(topics.clone()));
        let run = move || heartbeats.run(&updated, &assign);
        std::thread::Builder::new().spawn(run).map_err(ConsumerError::Thread)?;
        Ok(Session { updates, assignments, topics, pending: None })
    }

    pub(super) fn commit(
        &self,
        cluster: &mut Cluster,
        offsets: &Offsets,
    ) -> Result<(), RequestError> {
        let mut retries = 0..STALE_EPOCH_RETRIES;
        loop {
            let member = (self.epoch.load(Ordering::Relaxed), self.join.member_id.as_str());
            let result =
                cluster.commit_offsets(&commit_request(&self.join.group_id, member, offsets));
            let code = result.as_ref().err().and_then(RequestError::code);
            if code != Some(ErrorCode::StaleMemberEpoch) || retries.next().is_none() {
                return result;
            }
            sleep(STALE_EPOCH_PAUSE);
        }
    }

    /// Lets the other members take over without waiting for the session timeout.
    pub(super) fn leave(&mut self, cluster: &mut Cluster) -> Result<(), RequestError> {
        if self.session.take().is_none() && self.epoch.load(Ordering::Relaxed) == 0 {
            return Ok(());
        }
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.join.group_id.clone(),
            member_id: self.join.member_id.clone(),
            member_epoch: LEAVE_EPOCH,
            ..Default::default()
        };
        match cluster.with_coordinator(&request.group_id, |it| it.consumer_heartbeat(&request)) {
            Err(error) if !is_unknown_member(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

impl Session {
    /// If the thread has ended, the next poll finds its error.
    fn send(&self, update: Update) {
        self.updates.send(update).ok();
    }
}

fn is_unknown_member(error: &RequestError) -> bool {
    error.code() == Some(ErrorCode::UnknownMemberId)
}

/// The error for a topic that the metadata do not have yet makes the consumer refresh them.
fn with_names(
    owned: &OwnedPartitions,
    metadata: &ClusterMetadata,
) -> Result<BTreeSet<NamedPartition>, RequestError> {
    let mut partitions = BTreeSet::new();
    for topic in owned {
        let found = metadata.topics.iter().find(|(_, known)| known.topic_id == topic.topic_id);
        let (name, _) = found.ok_or_else(|| {
            let what = format!("finding the assigned topic {}", topic.topic_id);
            RequestError::from_code(what, ErrorCode::UnknownTopicId)
        })?;
        partitions.extend(topic.partitions.iter().map(|index| NamedPartition::new(name, *index)));
    }
    Ok(partitions)
}

struct HeartbeatLoop {
    cluster: Cluster,
    /// Every heartbeat has all fields, so that it can be repeated after a lost response.
    request: ConsumerGroupHeartbeatRequest,
    epoch: Arc<AtomicI32>,
}

impl HeartbeatLoop {
    fn run(
        mut self,
        updates: &Receiver<Update>,
        assignments: &Sender<Result<OwnedPartitions, RequestError>>,
    ) {
        let mut last = None;
        loop {
            let request = &self.request;
            let result = self.cluster.retry_for(HEARTBEAT_TIMEOUT, |cluster| {
                cluster.with_coordinator(&request.group_id, |it| it.consumer_heartbeat(request))
            });
            let response = match result {
                Ok(response) => response,
                Err(error) => return drop(assignments.send(Err(error))),
            };
            self.request.member_epoch = response.member_epoch;
            self.epoch.store(response.member_epoch, Ordering::Relaxed);
            if let Some(owned) = assignment(&response).filter(|it| Some(it) != last.as_ref()) {
                assignments.send(Ok(last.insert(owned).clone())).ok();
            }
            let interval_ms = response.heartbeat_interval_ms.max(1).unsigned_abs();
            match updates.recv_timeout(Duration::from_millis(interval_ms.into())) {
                Ok(update) => self.apply(update),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn apply(&mut self, update: Update) {
        match update {
            Update::Topics(topics) => {
                self.request.subscribed_topic_names =
                    Some(topics.into_iter().map(Into::into).collect());
            }
            Update::Owned(owned) => self.request.topic_partitions = Some(owned),
        }
    }
}
