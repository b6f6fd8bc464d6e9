//! A model of the threads of Kafka Streams.

use millrace_formats::types::Uuid;

use crate::group::call::*;
use crate::group::streams::call::*;
use crate::group::streams::task::{Role, Tasks};
use crate::group::streams::topology::{InternalTopic, Subtopology, Topology};
pub(super) use crate::group::tests::consumer::host::{Host, ORDERS};

pub(super) fn internal(name: &str, partitions: i32) -> InternalTopic {
    InternalTopic { name: name.into(), partitions, ..Default::default() }
}

/// Subtopology 0 repartitions `orders`, and subtopology 1 counts the result.
pub(in crate::group::tests) fn counting() -> Topology {
    let first = Subtopology {
        id: "0".into(),
        source_topics: vec!["orders".into()],
        repartition_sinks: vec!["by-key".into()],
        ..Default::default()
    };
    let second = Subtopology {
        id: "1".into(),
        repartition_sources: vec![internal("by-key", 0)],
        changelog_topics: vec![internal("counts", 0)],
        ..Default::default()
    };
    Topology { epoch: 0, subtopologies: vec![first, second] }
}

#[derive(Debug, Clone)]
pub(super) struct Thread {
    pub(super) fields: StreamsHeartbeatCall,
    pub(super) owned: Tasks,
}

impl Thread {
    /// The first letter of the id is the process.
    pub(super) fn new(member_id: &str) -> Self {
        let fields = StreamsHeartbeatCall {
            group_id: "g".into(),
            member_id: member_id.into(),
            process_id: Some(member_id[..1].into()),
            rebalance_timeout_ms: Some(30_000),
            topology: Some(counting()),
            ..Default::default()
        };
        Self { fields, owned: Tasks::new() }
    }

    pub(super) fn call(&self) -> StreamsHeartbeatCall {
        let topology = self.fields.topology.clone().filter(|_| self.fields.member_epoch == 0);
        StreamsHeartbeatCall { owned: Some(self.owned.clone()), topology, ..self.fields.clone() }
    }

    pub(super) fn accept(&mut self, reply: &StreamsHeartbeatReply) {
        (self.fields.member_epoch, self.fields.endpoints_epoch) =
            (reply.member_epoch, reply.endpoints_epoch);
        if let Some(assignment) = &reply.assignment {
            self.owned.clone_from(assignment);
        }
    }

    pub(super) fn count(&self, role: Role) -> usize {
        self.owned.iter().filter(|task| task.0 == role).count()
    }
}

impl Host {
    /// Also creates the internal topics, as the server does.
    pub(super) fn send_streams(
        &mut self,
        call: StreamsHeartbeatCall,
    ) -> Result<StreamsHeartbeatReply, GroupError> {
        let Some(GroupReply::StreamsHeartbeat(result)) =
            self.call(GroupCall::StreamsHeartbeat(call.into()))
        else {
            panic!("a heartbeat is answered at once");
        };
        for topic in result.iter().flat_map(|reply| &reply.missing_topics) {
            let id = Uuid(1_000 + u128::from(self.image.provenance.offset.unsigned_abs()));
            self.grow_topic(&topic.name, id, topic.partitions);
        }
        result
    }

    pub(super) fn step(&mut self, thread: &mut Thread) -> StreamsHeartbeatReply {
        let reply = self.send_streams(thread.call()).unwrap();
        thread.accept(&reply);
        reply
    }

    pub(super) fn stop(&mut self, thread: &Thread, member_epoch: i32) {
        let call = StreamsHeartbeatCall { member_epoch, topology: None, ..thread.call() };
        assert_eq!(self.send_streams(call).unwrap().member_epoch, member_epoch);
    }

    /// Lets the threads send heartbeats until the group is stable.
    pub(super) fn converge(&mut self, threads: &mut [Thread]) {
        for _ in 0..6 {
            threads.iter_mut().for_each(|thread| drop(self.step(thread)));
        }
        assert_eq!(self.application().state, GroupState::Stable);
    }

    pub(super) fn try_application(&mut self) -> Result<DescribedStreamsGroup, GroupError> {
        match self.call(GroupCall::StreamsDescribe(StreamsDescribeCall { group_id: "g".into() })) {
            Some(GroupReply::StreamsDescribe(result)) => result,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn application(&mut self) -> DescribedStreamsGroup {
        self.try_application().unwrap()
    }
}

pub(super) fn codes(reply: &StreamsHeartbeatReply) -> Vec<StatusCode> {
    reply.statuses.iter().map(|(code, _)| *code).collect()
}
