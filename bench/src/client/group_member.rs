//! A group member during the run: sends heartbeats and commits offsets.

use std::collections::VecDeque;
use std::io;

use millrace_client::error_code;
use millrace_client::offsets::commit_request;
use millrace_client::partition::NamedPartition;
use millrace_protocol::messages::Request;
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use millrace_protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use millrace_protocol::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use millrace_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;

use super::connection::Connection;
use super::group_join::JoinedMember;
use super::group_protocol::GroupProtocol;
use crate::measure::recorder::Recorder;
use crate::sys::Poll;
use crate::workload::Workload;

const HEARTBEAT_VERSION: i16 = 1;
const OFFSET_COMMIT_VERSION: i16 = 5;
const CONSUMER_HEARTBEAT_VERSION: i16 = 1;
const SHARE_HEARTBEAT_VERSION: i16 = 1;
/// The first version that members with the consumer protocol may use.
const CONSUMER_OFFSET_COMMIT_VERSION: i16 = 9;
/// Defaults of the Java consumer.
const HEARTBEAT_INTERVAL_NS: u64 = 3_000_000_000;
const COMMIT_INTERVAL_NS: u64 = 5_000_000_000;
/// Greater than any correlation id used while joining.
const FIRST_CORRELATION_ID: i32 = 1 << 20;

pub struct GroupMember {
    group: String,
    topic: String,
    connection: Connection,
    member_id: String,
    generation: i32,
    protocol: GroupProtocol,
    heartbeat_interval_ns: u64,
    next_heartbeat_ns: u64,
    next_commit_ns: u64,
    correlation_id: i32,
    in_flight: VecDeque<InFlightRequest>,
}

#[derive(Clone, Copy)]
enum InFlightRequest {
    Heartbeat,
    ConsumerHeartbeat,
    ShareHeartbeat,
    Commit { version: i16 },
}

impl GroupMember {
    pub fn new(
        joined: JoinedMember,
        group: &str,
        workload: &Workload,
        token: u64,
        poll: &Poll,
    ) -> io::Result<Self> {
        let chosen_ns = |ms: i32| u64::from(ms.max(1).unsigned_abs()) * 1_000_000;
        let heartbeat_interval_ns =
            joined.heartbeat_interval_ms.map_or(HEARTBEAT_INTERVAL_NS, chosen_ns);
        Ok(Self {
            group: group.into(),
            topic: workload.topic.clone(),
            connection: Connection::new(joined.client, token, poll)?,
            member_id: joined.member_id,
            generation: joined.generation,
            protocol: workload.group_protocol,
            heartbeat_interval_ns,
            next_heartbeat_ns: heartbeat_interval_ns,
            next_commit_ns: COMMIT_INTERVAL_NS,
            correlation_id: FIRST_CORRELATION_ID,
            in_flight: VecDeque::new(),
        })
    }

    /// Sends the heartbeat and the commit that are due. Returns the time of the next one.
    pub fn send_due_requests(
        &mut self,
        now_ns: u64,
        offsets: impl Iterator<Item = (i32, i64)>,
        poll: &Poll,
    ) -> io::Result<u64> {
        if now_ns >= self.next_heartbeat_ns {
            self.next_heartbeat_ns = now_ns + self.heartbeat_interval_ns;
            self.send_heartbeat(poll)?;
        }
        let version = match self.protocol {
            GroupProtocol::Classic => OFFSET_COMMIT_VERSION,
            GroupProtocol::Consumer => CONSUMER_OFFSET_COMMIT_VERSION,
            GroupProtocol::Share => return Ok(self.next_heartbeat_ns),
        };
        if now_ns >= self.next_commit_ns {
            self.next_commit_ns = now_ns + COMMIT_INTERVAL_NS;
            let offsets =
                offsets.map(|(index, offset)| (NamedPartition::new(&self.topic, index), offset));
            let request =
                commit_request(&self.group, (self.generation, &self.member_id), &offsets.collect());
            self.send(version, &request, InFlightRequest::Commit { version }, poll)?;
        }
        Ok(self.next_heartbeat_ns.min(self.next_commit_ns))
    }

    fn send_heartbeat(&mut self, poll: &Poll) -> io::Result<()> {
        let (group_id, member_id) = (self.group.as_str().into(), self.member_id.as_str().into());
        match self.protocol {
            GroupProtocol::Classic => {
                let generation_id = self.generation;
                let request =
                    HeartbeatRequest { group_id, generation_id, member_id, ..Default::default() };
                self.send(HEARTBEAT_VERSION, &request, InFlightRequest::Heartbeat, poll)
            }
            GroupProtocol::Share => {
                let member_epoch = self.generation;
                let request = ShareGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch,
                    ..Default::default()
                };
                self.send(SHARE_HEARTBEAT_VERSION, &request, InFlightRequest::ShareHeartbeat, poll)
            }
            GroupProtocol::Consumer => {
                let member_epoch = self.generation;
                let request = ConsumerGroupHeartbeatRequest {
                    group_id,
                    member_id,
                    member_epoch,
                    ..Default::default()
                };
                self.send(
                    CONSUMER_HEARTBEAT_VERSION,
                    &request,
                    InFlightRequest::ConsumerHeartbeat,
                    poll,
                )
            }
        }
    }

    fn send<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        kind: InFlightRequest,
        poll: &Poll,
    ) -> io::Result<()> {
        self.correlation_id += 1;
        self.connection.enqueue_message(request, version, self.correlation_id)?;
        self.in_flight.push_back(kind);
        self.connection.flush(poll)
    }

    /// Handles the responses that have arrived. Returns `false` if the coordinator closed the connection.
    pub fn receive(&mut self, recorder: &mut Recorder) -> io::Result<bool> {
        if !self.connection.read()? {
            return Ok(false);
        }
        while let Some(range) = self.connection.next_frame()? {
            let codes = match self.in_flight.pop_front() {
                Some(InFlightRequest::Heartbeat) => {
                    let response: HeartbeatResponse =
                        self.connection.decode::<HeartbeatRequest>(range, HEARTBEAT_VERSION)?;
                    vec![response.error_code]
                }
                Some(InFlightRequest::ConsumerHeartbeat) => {
                    let response = self.connection.decode::<ConsumerGroupHeartbeatRequest>(
                        range,
                        CONSUMER_HEARTBEAT_VERSION,
                    )?;
                    if response.error_code == 0 {
                        self.generation = response.member_epoch;
                    }
                    vec![response.error_code]
                }
                Some(InFlightRequest::ShareHeartbeat) => {
                    let response = self
                        .connection
                        .decode::<ShareGroupHeartbeatRequest>(range, SHARE_HEARTBEAT_VERSION)?;
                    if response.error_code == 0 {
                        self.generation = response.member_epoch;
                    }
                    vec![response.error_code]
                }
                Some(InFlightRequest::Commit { version }) => {
                    let response: OffsetCommitResponse =
                        self.connection.decode::<OffsetCommitRequest>(range, version)?;
                    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
                    partitions.map(|partition| partition.error_code).collect()
                }
                None => return Err(io::Error::other("received a response without a request")),
            };
            for code in codes.into_iter().filter(|code| *code != 0) {
                recorder.record_error(format!("group: {}", error_code::name(code)));
            }
        }
        Ok(true)
    }
}
