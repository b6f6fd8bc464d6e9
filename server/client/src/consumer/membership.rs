//! Membership in a consumer group with the classic protocol and the range assignor.

use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use millrace_formats::codec::{DecodeError, Str};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::heartbeat::HeartbeatRequest;
use millrace_protocol::messages::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use millrace_protocol::messages::leave_group::{LeaveGroupRequest, LeaveGroupRequestMember};
use millrace_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};

use super::{ConsumerError, ConsumerSettings};
use crate::cluster::Cluster;
use crate::consumer_protocol::{
    PROTOCOL_TYPE, RANGE_ASSIGNOR, decode_assignment, decode_subscription, encode_assignment,
    encode_subscription,
};
use crate::metadata::{ClusterMetadata, TopicSelection};
use crate::offsets::{Offsets, commit_request};
use crate::partition::NamedPartition;
use crate::request_error::{RequestError, check_error_code};

/// How much longer than the rebalance timeout to wait for the coordinator.
const JOIN_MARGIN: Duration = Duration::from_secs(5);

/// The thread that sends the heartbeats of a generation, also while the program waits for its output. It ends when the
/// member has to join again.
struct Heartbeats {
    thread: JoinHandle<()>,
    /// Dropping it ends the thread.
    _stop: Sender<()>,
}

pub(super) struct Membership {
    pub(super) group: String,
    member_id: Str,
    generation: i32,
    topics: Vec<String>,
    /// The number of partitions of each topic that this member has assigned as the leader of the group.
    pub(super) assigned_topics: BTreeMap<String, usize>,
    heartbeats: Option<Heartbeats>,
}

impl Membership {
    pub(super) fn new(group: String) -> Self {
        Self {
            group,
            member_id: Str::default(),
            generation: -1,
            topics: Vec::new(),
            assigned_topics: BTreeMap::new(),
            heartbeats: None,
        }
    }

    /// Whether the assignment is out of date, because the group, the subscribed topics or their partitions have changed.
    pub(super) fn must_join(&self, topics: &[String], metadata: &ClusterMetadata) -> bool {
        let has_changed = |(name, count): (&String, &usize)| {
            metadata.topics.get(name).is_some_and(|topic| topic.partitions.len() != *count)
        };
        self.heartbeats.as_ref().is_none_or(|heartbeats| heartbeats.thread.is_finished())
            || self.topics != topics
            || self.assigned_topics.iter().any(has_changed)
    }

    /// Returns the assigned partitions, or `None` if the member has to join once more.
    pub(super) fn join(
        &mut self,
        cluster: &mut Cluster,
        settings: &ConsumerSettings,
        topics: &[String],
    ) -> Result<Option<Vec<NamedPartition>>, ConsumerError> {
        self.heartbeats = None;
        self.topics = topics.to_vec();
        let error = match self.join_and_sync(cluster, settings) {
            Ok(partitions) => {
                self.heartbeats = Some(self.start_heartbeats(cluster, settings)?);
                return Ok(Some(partitions));
            }
            Err(error) => error,
        };
        match error.code() {
            Some(ErrorCode::UnknownMemberId) => self.member_id = Str::default(),
            Some(
                ErrorCode::MemberIdRequired
                | ErrorCode::RebalanceInProgress
                | ErrorCode::IllegalGeneration,
            ) => {}
            _ => return Err(error.into()),
        }
        Ok(None)
    }

    fn join_and_sync(
        &mut self,
        cluster: &mut Cluster,
        settings: &ConsumerSettings,
    ) -> Result<Vec<NamedPartition>, RequestError> {
        let what = format!("joining group `{}`", self.group);
        let timeout = Duration::from_millis(settings.rebalance_timeout_ms as u64) + JOIN_MARGIN;
        let metadata = encode_subscription(&self.topics);
        let request = JoinGroupRequest {
            group_id: (&self.group).into(),
            session_timeout_ms: settings.session_timeout_ms,
            rebalance_timeout_ms: settings.rebalance_timeout_ms,
            member_id: self.member_id.clone(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![JoinGroupRequestProtocol { name: RANGE_ASSIGNOR.into(), metadata }],
            ..Default::default()
        };
        let wait = cluster.limit(timeout);
        let joined = cluster.with_coordinator(&self.group, |client| {
            client.set_timeout(wait)?;
            let response = client.request(&request)?;
            if !response.member_id.is_empty() {
                self.member_id = response.member_id.clone();
            }
            check_error_code(&what, response.error_code, None).map(|()| response)
        })?;
        self.generation = joined.generation_id;
        let request = SyncGroupRequest {
            group_id: request.group_id,
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: Some(RANGE_ASSIGNOR.into()),
            assignments: self.assign(cluster, &joined)?,
            ..Default::default()
        };
        let wait = cluster.limit(timeout);
        let synced = cluster.with_coordinator(&self.group, |client| {
            client.set_timeout(wait)?;
            let response = client.request(&request)?;
            check_error_code(&what, response.error_code, None).map(|()| response)
        })?;
        decode_assignment(synced.assignment).map_err(|error| self.malformed(&error))
    }

    /// Only the leader of the group receives the members.
    fn assign(
        &mut self,
        cluster: &mut Cluster,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, RequestError> {
        let mut subscribers: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for member in &joined.members {
            for topic in decode_subscription(member.metadata.clone())
                .map_err(|error| self.malformed(&error))?
            {
                subscribers.entry(topic).or_default().push(&member.member_id);
            }
        }
        self.assigned_topics.clear();
        if !subscribers.is_empty() {
            let topics: Vec<_> = subscribers.keys().cloned().collect();
            cluster.refresh_metadata(TopicSelection::Named(&topics))?;
        }
        let mut shares: BTreeMap<&str, Vec<NamedPartition>> = BTreeMap::new();
        for (topic, mut members) in subscribers {
            let partitions = cluster.last_metadata().partitions(&topic);
            self.assigned_topics.insert(topic, partitions.len());
            members.sort_unstable();
            members.dedup();
            for (member, range) in members.iter().zip(ranges(&partitions, members.len())) {
                shares.entry(member).or_default().extend_from_slice(range);
            }
        }
        let assignments = joined.members.iter().map(|member| SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: encode_assignment(
                &shares.remove(member.member_id.as_str()).unwrap_or_default(),
            ),
        });
        Ok(assignments.collect())
    }

    fn malformed(&self, error: &DecodeError) -> RequestError {
        RequestError::ErrorResponse {
            what: format!("joining group `{}`", self.group),
            code: ErrorCode::InconsistentGroupProtocol.code(),
            detail: format!(": another member has sent malformed data: {error}"),
        }
    }

    fn start_heartbeats(
        &self,
        cluster: &Cluster,
        settings: &ConsumerSettings,
    ) -> Result<Heartbeats, ConsumerError> {
        let request = HeartbeatRequest {
            group_id: (&self.group).into(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            ..Default::default()
        };
        let mut cluster = cluster.with_own_connections();
        let interval = settings.heartbeat_interval;
        let session_timeout = Duration::from_millis(settings.session_timeout_ms as u64);
        let (stop, stopped) = channel();
        let send = move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let sent = cluster.retry_for(session_timeout, |cluster| {
                    cluster.with_coordinator(&request.group_id, |client| {
                        check_error_code(
                            "sending a heartbeat",
                            client.request(&request)?.error_code,
                            None,
                        )
                    })
                });
                if sent.is_err() {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().spawn(send).map_err(ConsumerError::Thread)?;
        Ok(Heartbeats { thread, _stop: stop })
    }

    pub(super) fn commit(
        &self,
        cluster: &mut Cluster,
        offsets: &Offsets,
    ) -> Result<(), RequestError> {
        cluster.commit_offsets(&commit_request(
            &self.group,
            (self.generation, &self.member_id),
            offsets,
        ))
    }

    /// Lets the other members take over without waiting for the session timeout.
    pub(super) fn leave(&mut self, cluster: &mut Cluster) -> Result<(), RequestError> {
        self.heartbeats = None;
        if self.member_id.is_empty() {
            return Ok(());
        }
        let member_id = self.member_id.clone();
        let request = LeaveGroupRequest {
            group_id: (&self.group).into(),
            members: vec![LeaveGroupRequestMember {
                member_id: member_id.clone(),
                ..Default::default()
            }],
            member_id,
        };
        cluster.with_coordinator(&self.group, |client| {
            check_error_code("leaving the group", client.request(&request)?.error_code, None)
        })
    }
}

/// Splits `items` into `count` ranges. The first ones are longer if they cannot be equal.
fn ranges<T>(items: &[T], count: usize) -> impl Iterator<Item = &[T]> {
    let start = move |rank: usize| rank * (items.len() / count) + rank.min(items.len() % count);
    (0..count).map(move |rank| &items[start(rank)..start(rank + 1)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_members_get_the_remaining_partitions() {
        let split = |items, count| ranges(items, count).collect::<Vec<&[i32]>>();
        assert_eq!(split(&[0, 1, 2, 3, 4], 3), [&[0, 1][..], &[2, 3], &[4]]);
        assert_eq!(split(&[0], 2), [&[0][..], &[]]);
    }
}
