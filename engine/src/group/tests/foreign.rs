//! Share groups that a broker of Apache Kafka has written.

use bytes::Bytes;

use super::harness::*;
use crate::coordinator::CoordinatorRecord;
use crate::group::call::*;
use crate::group::consumer::call::ConsumerHeartbeatCall;
use crate::group::streams::call::StreamsHeartbeatCall;

const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1000;

#[test]
fn no_call_and_no_expiration_writes_a_record_for_a_foreign_group() {
    let (key, name) = (b"\0\x0b\0\x01g", "share");
    let record =
        |value| CoordinatorRecord { timestamp_ms: 0, key: Some(Bytes::from_static(key)), value };
    let mut host = Harness::new();
    host.commit(commit("", -1, 7)).unwrap();
    host.log.insert(0, record(Some(Bytes::from_static(b"epoch"))));
    host.restart();
    let written = host.log.len();

    assert_eq!(host.join(dynamic_member("a")), Err(GroupError::InconsistentGroupProtocol));
    assert_eq!(host.commit(commit("", -1, 8)), Err(GroupError::GroupIdNotFound));
    let heartbeat = ConsumerHeartbeatCall { group_id: "g".into(), ..Default::default() };
    assert_eq!(
        host.call(GroupCall::ConsumerHeartbeat(heartbeat)),
        Some(GroupReply::ConsumerHeartbeat(Err(GroupError::NotConsumerGroup)))
    );
    let heartbeat = StreamsHeartbeatCall { group_id: "g".into(), ..Default::default() };
    assert_eq!(
        host.call(GroupCall::StreamsHeartbeat(heartbeat.into())),
        Some(GroupReply::StreamsHeartbeat(Err(GroupError::NotStreamsGroup)))
    );
    assert_eq!(
        host.call(GroupCall::Delete(DeleteCall { group_ids: vec!["g".into()] })),
        Some(GroupReply::Delete(vec![("g".into(), Err(GroupError::GroupIdNotFound))]))
    );
    let list = ListCall { types: vec![name.into()], states: Vec::new() };
    let listed = host.call(GroupCall::List(list));
    assert!(matches!(&listed, Some(GroupReply::List(groups)) if groups.len() == 1), "{listed:?}");
    host.advance(YEAR_MS);
    assert_eq!((host.log.len(), host.offsets().len()), (written, 1));

    host.log.push(record(None));
    host.restart();
    assert_eq!(host.commit(commit("", -1, 8)), Ok(()), "the id is free again");
}
