//! Plays the part of the request handlers.

use millrace_base::typed_call::TypedCall;
use millrace_formats::types::{Offset, TopicId, TopicPartition};

pub(super) use crate::group::call::*;
pub(super) use crate::group::share::call::*;
pub(super) use crate::group::tests::consumer::host::{AUDIT, Host, ORDERS, indexes, names};

/// The end offset of each partition of `orders`.
pub(super) const END: Offset = 40;

pub(super) fn starts(
    topic_id: TopicId,
    indexes: std::ops::Range<i32>,
    start: Offset,
) -> StartOffsets {
    indexes.map(|partition| (TopicPartition { topic_id, partition }, start)).collect()
}

pub(super) fn staying(member_id: &str, member_epoch: i32) -> ShareHeartbeatCall {
    ShareHeartbeatCall {
        group_id: "g".into(),
        member_id: member_id.into(),
        member_epoch,
        client_id: "app".into(),
        client_host: "/127.0.0.1".into(),
        ..Default::default()
    }
}

pub(in crate::group::tests) fn joining(member_id: &str) -> ShareHeartbeatCall {
    let (topics, start_offsets) = (Some(names(&["orders"])), Some(starts(ORDERS, 0..6, END)));
    ShareHeartbeatCall { topics, start_offsets, ..staying(member_id, 0) }
}

pub(super) fn success(change: &StateChange) -> ShareReportCall {
    ShareReportCall {
        group_id: "g".into(),
        lease: change.lease,
        deleted: change.delete.iter().map(|id| id.topic_id).collect(),
        initialized: change.initialize.keys().copied().collect(),
    }
}

pub(super) fn deleting_offsets() -> ShareDeleteOffsetsCall {
    ShareDeleteOffsetsCall { group_id: "g".into(), topics: None }
}

pub(super) fn altering(start_offsets: StartOffsets) -> ShareAlterOffsetsCall {
    ShareAlterOffsetsCall { group_id: "g".into(), start_offsets }
}

/// The partitions of `orders` in a reply.
pub(super) fn assigned(reply: &ShareHeartbeatReply) -> Vec<i32> {
    indexes(reply.assignment.as_ref().unwrap())
}

impl Host {
    pub(in crate::group::tests) fn ask<C: TypedCall<GroupCall>>(&mut self, call: C) -> C::Reply {
        C::unwrap_reply(self.call(call.into_call()).unwrap())
    }

    /// Sends a heartbeat. If it returns a change, reports its success and sends another.
    pub(super) fn serve(&mut self, call: ShareHeartbeatCall) -> ShareHeartbeatReply {
        let reply = self.ask(call.clone()).unwrap();
        let Some(change) = &reply.change else { return reply };
        self.ask(success(change)).unwrap();
        self.ask(staying(&call.member_id, reply.member_epoch)).unwrap()
    }

    pub(super) fn share_group(&mut self) -> Result<DescribedShareGroup, GroupError> {
        self.ask(ShareDescribeCall { group_id: "g".into() })
    }

    pub(super) fn delete_share_group(&mut self) -> Result<(), GroupError> {
        self.ask(DeleteCall { group_ids: vec!["g".into()] }).remove(0).1
    }

    /// A host whose group has state for `orders`, and no members.
    pub(super) fn with_empty_share_group() -> Self {
        let mut host = Self::new();
        host.serve(joining("a"));
        host.serve(staying("a", -1));
        host
    }
}
