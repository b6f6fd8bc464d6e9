//! TxnOffsetCommit, and what OffsetFetch sees of it.

use super::*;
use ErrorCode::{IllegalGeneration, InvalidTxnState, TransactionAbortable, UnknownMemberId};

const OK: ErrorCode = ErrorCode::None;
const GROUP: &str = "billing";

impl Client {
    fn commit_request(&self, producer: Producer, offset: i64) -> m::TxnOffsetCommitRequest {
        let partition = m::txn_offset_commit::TxnOffsetCommitRequestPartition {
            committed_offset: offset,
            ..Default::default()
        };
        let topic = m::txn_offset_commit::TxnOffsetCommitRequestTopic {
            name: TOPIC.into(),
            topic_id: self.broker.image().topics.id_of(TOPIC).unwrap(),
            partitions: vec![partition],
        };
        m::TxnOffsetCommitRequest {
            transactional_id: TRANSACTIONAL_ID.into(),
            group_id: GROUP.into(),
            producer_id: producer.0,
            producer_epoch: producer.1,
            topics: vec![topic],
            ..Default::default()
        }
    }

    async fn commit_in_transaction(
        &self,
        version: i16,
        request: &m::TxnOffsetCommitRequest,
    ) -> ErrorCode {
        code(self.send_version(request, version).await.topics[0].partitions[0].error_code)
    }

    /// The offset that a plain fetch returns, and whether a stable fetch returns it too.
    async fn visible_offset(&self) -> (i64, bool) {
        self.sleep_ms(1_000).await;
        let fetch = async |require_stable| {
            let (name, partition_indexes) = (TOPIC.into(), vec![0]);
            let topics =
                Some(vec![m::offset_fetch::OffsetFetchRequestTopic { name, partition_indexes }]);
            let group_id = GROUP.into();
            let request =
                m::OffsetFetchRequest { group_id, topics, require_stable, ..Default::default() };
            let found = self.send_version(&request, 7).await.topics.remove(0).partitions.remove(0);
            (found.committed_offset, code(found.error_code))
        };
        let ((offset, _), stable) = (fetch(false).await, fetch(true).await);
        assert!(
            [(offset, OK), (-1, ErrorCode::UnstableOffsetCommit)].contains(&stable),
            "{stable:?}"
        );
        (offset, stable.1 == OK)
    }
}

#[test]
fn offsets_take_effect_when_their_transaction_commits() {
    with_producer(|client, mut producer| async move {
        client.find_coordinator_of(0, GROUP).await;
        let mut visible = -1;
        for (version, is_commit) in (0..=6).flat_map(|version| [(version, false), (version, true)])
        {
            let offset = i64::from(version) * 10 + i64::from(is_commit);
            let request = client.commit_request(producer, offset);
            if version < 5 {
                let refusal = if version == 4 { TransactionAbortable } else { InvalidTxnState };
                assert_eq!(client.commit_in_transaction(version, &request).await, refusal);
                let add = m::AddOffsetsToTxnRequest {
                    transactional_id: TRANSACTIONAL_ID.into(),
                    producer_id: producer.0,
                    producer_epoch: producer.1,
                    group_id: GROUP.into(),
                };
                assert_eq!(client.send(&add).await.error_code, 0);
            }
            assert_eq!(client.commit_in_transaction(version, &request).await, OK);
            assert_eq!(client.visible_offset().await, (visible, false), "version {version}");
            if version < 5 {
                client.end(4, producer, is_commit).await;
            } else {
                producer = client.end(5, producer, is_commit).await;
            }
            visible = if is_commit { offset } else { visible };
            assert_eq!(client.visible_offset().await, (visible, true), "version {version}");
        }
    });
}

#[test]
fn commits_of_zombies_and_stale_members_are_refused() {
    with_producer(|client, zombie| async move {
        client.find_coordinator_of(0, GROUP).await;
        let late = client.commit_request(zombie, 7);
        assert_eq!(client.commit_in_transaction(5, &late).await, OK);
        let producer = client.init_transactions().await;
        assert_eq!(client.commit_in_transaction(5, &late).await, ErrorCode::InvalidProducerEpoch);
        assert_eq!(client.visible_offset().await, (-1, true));

        let protocols = vec![m::join_group::JoinGroupRequestProtocol::default()];
        let join = m::JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms: 30_000,
            rebalance_timeout_ms: 30_000,
            protocol_type: "test".into(),
            protocols,
            ..Default::default()
        };
        let joined = client.send_version(&join, 3).await;
        let (member, generation) = (joined.member_id.as_str(), joined.generation_id);
        // The group waits for its assignment, which does not hold back transactions.
        for (member_id, generation_id, expected) in [
            (member, generation + 1, IllegalGeneration),
            ("other", generation, UnknownMemberId),
            (member, generation, OK),
            ("", -1, OK),
        ] {
            let mut request = client.commit_request(producer, 8);
            (request.member_id, request.generation_id) = (member_id.into(), generation_id);
            assert_eq!(client.commit_in_transaction(5, &request).await, expected);
        }
        for (group_id, version, expected) in [
            ("missing", 5, IllegalGeneration),
            ("missing", 6, ErrorCode::GroupIdNotFound),
            ("", 6, ErrorCode::InvalidGroupId),
        ] {
            let mut request = client.commit_request(producer, 9);
            (request.group_id, request.generation_id) = (group_id.into(), 1);
            assert_eq!(client.commit_in_transaction(version, &request).await, expected);
        }
        let mut request = client.commit_request(producer, 9);
        request.topics[0].topic_id.0 += 1;
        assert_eq!(client.commit_in_transaction(6, &request).await, ErrorCode::UnknownTopicId);
        client.end(5, producer, true).await;
        assert_eq!(client.visible_offset().await, (8, true));
    });
}
