//! A follower with a real shard, and a leader that gives prepared answers.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use bytes::Bytes;
use millrace_formats::codec::{Frame, Message, Reader};
use millrace_formats::types::{LeaderEpoch, Offset};

use super::test_follower::{BROKER_EPOCH, FOLLOWER, LEADER_EPOCH, TOPIC, batch, start_follower};
use super::test_node::{on_shard, raw_frame, start_node};
use crate::protocol::frame::response_frame;
use crate::protocol::messages::fetch::{
    FetchResponseDivergingEpoch, FetchResponsePartition, FetchResponseTopic,
};
use crate::protocol::messages::list_offsets::{
    ListOffsetsResponsePartition, ListOffsetsResponseTopic,
};
use crate::protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
};
use crate::protocol::{ApiKey, ErrorCode, RequestHeader};

const SESSION: i32 = 77;
/// Where the leader's log starts and ends according to ListOffsets.
const LOG_RANGE: (Offset, Offset) = (50, 60);

/// What a Fetch request asks for: its session with the epoch, and the offset and last epoch if it names the partition.
type Wanted = ((i32, i32), Option<(Offset, LeaderEpoch)>);

/// Answers the follower's fetches in this order. `None` closes the connection, and further fetches wait forever. Returns all requests.
fn follow(responses: Vec<Option<FetchResponse>>) -> Vec<Wanted> {
    let wanted = |request: &FetchRequest| {
        let position = request.topics.first().map(|topic| {
            let partition = &topic.partitions[0];
            assert_eq!((topic.topic_id, partition.current_leader_epoch), (TOPIC, LEADER_EPOCH));
            assert_eq!(partition.unflushed_offsets, 0, "Kafka would ignore it");
            (partition.fetch_offset, partition.last_fetched_epoch)
        });
        ((request.session_id, request.session_epoch), position)
    };
    requests_for(responses).iter().map(wanted).collect()
}

fn requests_for(responses: Vec<Option<FetchResponse>>) -> Vec<FetchRequest> {
    on_shard(|env| async move {
        let requests = Rc::new(RefCell::new(Vec::new()));
        let (seen, responses) = (Rc::clone(&requests), RefCell::new(VecDeque::from(responses)));
        let leader = start_node(&env, move |header, mut body| {
            if header.api == ApiKey::ListOffsets {
                return Some(list_offsets(header, body));
            }
            let request = FetchRequest::decode(header.version, &mut body).unwrap();
            let state = &request.replica_state;
            assert_eq!((state.replica_id, state.replica_epoch), (FOLLOWER, BROKER_EPOCH));
            assert_eq!(request.max_bytes, 8 << 20, "a quarter of the memory");
            seen.borrow_mut().push(request);
            match responses.borrow_mut().pop_front() {
                Some(response) => Some(response_frame(header, &response?).unwrap()),
                None => Some(raw_frame(&[])),
            }
        });
        start_follower(&env, leader.await.port).await;
        env.sleep_until(env.now().plus_ms(5_000)).await;
        requests.take()
    })
}

fn list_offsets(header: &RequestHeader, mut body: Reader) -> Frame {
    let request = ListOffsetsRequest::decode(header.version, &mut body).unwrap();
    let is_earliest = request.topics[0].partitions[0].timestamp == -2;
    let offset = if is_earliest { LOG_RANGE.0 } else { LOG_RANGE.1 };
    let partitions = vec![ListOffsetsResponsePartition { offset, ..Default::default() }];
    let topics = vec![ListOffsetsResponseTopic { name: "orders".into(), partitions }];
    response_frame(header, &ListOffsetsResponse { topics, ..Default::default() }).unwrap()
}

fn response(partition: FetchResponsePartition) -> Option<FetchResponse> {
    let (topic_id, partitions) = (TOPIC, vec![partition]);
    let responses = vec![FetchResponseTopic { topic_id, partitions, ..Default::default() }];
    Some(FetchResponse { session_id: SESSION, responses, ..Default::default() })
}

/// A response with one record of each of these leader epochs, from `offset` on.
fn records(offset: Offset, epochs: &[LeaderEpoch]) -> Option<FetchResponse> {
    let batches = (offset..).zip(epochs).map(|(offset, epoch)| batch(offset, *epoch, b"value"));
    let records = Some(Bytes::from(batches.collect::<Vec<_>>().concat()).into());
    response(FetchResponsePartition { records, log_start_offset: 0, ..Default::default() })
}

fn partition_error(error: ErrorCode) -> Option<FetchResponse> {
    response(FetchResponsePartition { error_code: error.code(), ..Default::default() })
}

/// The position in the last request that names the partition.
fn last_position(requests: &[Wanted]) -> Option<(Offset, LeaderEpoch)> {
    requests.iter().rev().find_map(|(_, position)| *position)
}

const FIRST: Wanted = ((0, 0), Some((0, -1)));

#[test]
fn session_names_a_partition_only_when_its_position_has_changed() {
    let requests = follow(vec![records(0, &[2, 3]), records(2, &[]), records(2, &[4])]);
    let later = [((SESSION, 1), Some((2, 3))), ((SESSION, 2), None), ((SESSION, 3), Some((3, 4)))];
    assert_eq!((requests[0], &requests[1..]), (FIRST, &later[..]));
}

#[test]
fn session_that_the_leader_has_evicted_is_opened_again() {
    let error_code = ErrorCode::FetchSessionIdNotFound.code();
    let evicted = Some(FetchResponse { error_code, ..Default::default() });
    let requests = follow(vec![records(0, &[3]), evicted]);
    assert_eq!(requests, [FIRST, ((SESSION, 1), Some((1, 3))), ((0, 0), Some((1, 3)))]);
}

#[test]
fn new_connection_closes_the_old_session_and_names_all_partitions() {
    let requests = follow(vec![records(0, &[3]), records(1, &[]), None]);
    assert_eq!(requests[2..], [((SESSION, 2), None), ((SESSION, 0), Some((1, 3)))]);
}

#[test]
fn leader_without_a_session_gets_all_partitions_in_every_request() {
    let sessionless =
        || records(0, &[]).map(|response| FetchResponse { session_id: 0, ..response });
    assert_eq!(follow(vec![sessionless(), sessionless()]), [FIRST; 3]);
}

#[test]
fn diverging_records_are_removed() {
    let diverging_epoch = FetchResponseDivergingEpoch { epoch: 2, end_offset: 1 };
    let diverging = response(FetchResponsePartition { diverging_epoch, ..Default::default() });
    let requests = follow(vec![records(0, &[2, 3, 3]), diverging]);
    assert_eq!((requests[1].1, last_position(&requests)), (Some((3, 3)), Some((1, 2))));
}

#[test]
fn follower_behind_the_log_start_continues_there() {
    let requests = follow(vec![records(0, &[3]), partition_error(ErrorCode::OffsetOutOfRange)]);
    assert_eq!(last_position(&requests), Some((LOG_RANGE.0, -1)));
}

#[test]
fn partition_is_fetched_again_after_an_error_or_corrupt_records() {
    let mut corrupt = batch(0, 3, b"value").to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let corrupt = Some(Bytes::from(corrupt).into());
    let corrupt = response(FetchResponsePartition { records: corrupt, ..Default::default() });
    // The topic is not tiered, so the lookup fails, while the fetcher has nothing else to do.
    let moved = partition_error(ErrorCode::OffsetMovedToTieredStorage);
    for first in [partition_error(ErrorCode::NotLeaderOrFollower), corrupt, moved] {
        let requests = follow(vec![first, records(0, &[3])]);
        let positions: Vec<_> = requests.iter().map(|(_, position)| *position).collect();
        assert_eq!(positions, [Some((0, -1)), Some((0, -1)), Some((1, 3))]);
    }
}

fn backlog(response: Option<FetchResponse>) -> Option<FetchResponse> {
    response.map(|response| FetchResponse { has_backlog: true, ..response })
}

/// For each request: the offset that it acknowledges, and that from which it fetches.
fn progress(responses: Vec<Option<FetchResponse>>) -> Vec<(Offset, Offset)> {
    let offsets = |request: &FetchRequest| {
        let wanted = &request.topics[0].partitions[0];
        assert!(wanted.unflushed_offsets == 0 || request.max_wait_ms + request.idle_wait_ms == 0);
        (wanted.fetch_offset - wanted.unflushed_offsets, wanted.fetch_offset)
    };
    requests_for(responses).iter().map(offsets).collect()
}

#[test]
fn backlog_is_fetched_ahead_of_the_acknowledgements() {
    let start = [backlog(records(0, &[2, 3])), backlog(records(2, &[4]))];
    for (last, end) in [(records(3, &[4]), 4), (records(3, &[]), 3)] {
        let requests = progress([&start[..], &[last]].concat());
        assert_eq!(requests, [(0, 0), (0, 2), (2, 3), (end, end)]);
    }
}

#[test]
fn new_connection_or_session_does_not_fetch_ahead() {
    let error_code = ErrorCode::FetchSessionIdNotFound.code();
    for end in [None, Some(FetchResponse { error_code, ..Default::default() })] {
        assert_eq!(progress(vec![backlog(records(0, &[3])), end]), [(0, 0), (0, 1), (1, 1)]);
    }
}

#[test]
fn records_after_those_that_the_shard_has_refused_are_dropped() {
    for (epochs, stored) in [([3, LEADER_EPOCH + 1], 1), ([LEADER_EPOCH + 1; 2], 0)] {
        let requests = progress(vec![backlog(records(0, &epochs)), backlog(records(2, &[4]))]);
        assert_eq!(requests, [(0, 0), (0, 2), (stored, stored)]);
    }
}
