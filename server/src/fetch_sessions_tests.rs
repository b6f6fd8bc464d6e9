//! Tests of fetch sessions against the rules of KIP-227.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use millrace_formats::codec::Records;

use super::cache::{ABANDONED_MS, EVICTION_MS, FULL_MS};
use super::*;
use crate::protocol::messages::fetch::{
    FetchRequestForgottenTopic, FetchRequestPartition, FetchRequestTopic,
};

const NOW: Nanos = Nanos(1_000_000_000);
static USER: Str = Str::from_static("broker");
/// Replaces the random numbers for session ids.
static NEXT_ID: AtomicU64 = AtomicU64::new(1);

fn request(session_id: i32, session_epoch: i32, partitions: &[i32]) -> FetchRequest {
    let partitions = partitions
        .iter()
        .map(|&partition| FetchRequestPartition {
            partition,
            partition_max_bytes: 1000,
            ..FetchRequestPartition::default()
        })
        .collect::<Vec<_>>();
    let topic = FetchRequestTopic { topic_id: Uuid(7), partitions, topic: "t".into() };
    let topics = if topic.partitions.is_empty() { vec![] } else { vec![topic] };
    FetchRequest { session_id, session_epoch, topics, ..FetchRequest::default() }
}

fn part(partition: i32, high_watermark: i64, bytes: &'static [u8]) -> FetchedPartition {
    let part = FetchResponsePartition {
        partition_index: partition,
        high_watermark,
        log_start_offset: 0,
        records: Some(Records::from(Bytes::from_static(bytes))),
        ..FetchResponsePartition::default()
    };
    (TopicKey::Id(Uuid(7)), part)
}

fn partitions(context: &FetchContext) -> Vec<i32> {
    context.partitions.iter().map(|wanted| wanted.partition).collect()
}

impl FetchSessions {
    /// Each request has a new connection.
    fn open_as(
        &self,
        now: Nanos,
        user: &Str,
        version: i16,
        request: &FetchRequest,
    ) -> Result<FetchContext, ErrorCode> {
        self.open(
            now,
            SessionClient { user, last: &LastSession::default(), changed: None },
            version,
            request,
            Vec::new(),
        )
    }
}

fn begin(sessions: &FetchSessions, now: Nanos, wanted: &[i32]) -> i32 {
    begin_as(-1, sessions, now, wanted)
}

fn begin_as(replica_id: i32, sessions: &FetchSessions, now: Nanos, wanted: &[i32]) -> i32 {
    let context = sessions
        .open_as(now, &USER, 18, &FetchRequest { replica_id, ..request(0, 0, wanted) })
        .unwrap();
    let mut parts: Vec<_> = wanted.iter().map(|p| part(*p, 5, b"")).collect();
    let id = sessions.finish(now, &context, &mut parts, || NEXT_ID.fetch_add(1, Relaxed) << 33);
    assert_eq!(parts.len(), wanted.len(), "a full response contains all partitions");
    id.unwrap()
}

#[test]
fn incremental_responses_contain_only_changes() {
    let sessions = FetchSessions::new(10, 1, usize::MAX);
    let id = begin(&sessions, NOW, &[0, 1, 2]);
    assert!(id > 0);
    let round = |epoch, parts: &[FetchedPartition]| {
        let context = sessions.open_as(NOW, &USER, 18, &request(id, epoch, &[])).unwrap();
        let order = partitions(&context);
        let mut parts = parts.to_vec();
        assert_eq!(sessions.finish(NOW, &context, &mut parts, || 0), Ok(id));
        (order, parts.iter().map(|(_, part)| part.partition_index).collect::<Vec<_>>())
    };
    assert_eq!(
        round(1, &[part(0, 5, b""), part(1, 5, b""), part(2, 5, b"")]),
        (vec![0, 1, 2], vec![])
    );
    assert_eq!(
        round(2, &[part(0, 6, b"x"), part(1, 6, b""), part(2, 5, b"")]),
        (vec![0, 1, 2], vec![0, 1])
    );
    // Partition 0 returned records, so it is served last from now on.
    let mut failed = part(1, -1, b"");
    failed.1.error_code = 6;
    assert_eq!(round(3, &[failed.clone()]), (vec![1, 2, 0], vec![1]));
    assert_eq!(round(4, &[failed]), (vec![1, 2, 0], vec![1]));
    // After an error, the partition is included even if its high watermark is the same as before.
    assert_eq!(round(5, &[part(1, 6, b"")]), (vec![1, 2, 0], vec![1]));
}

#[test]
fn incremental_requests_add_and_remove_partitions() {
    let sessions = FetchSessions::new(10, 1, usize::MAX);
    let id = begin(&sessions, NOW, &[0, 1]);
    let mut add = request(id, 1, &[2]);
    let (topic_id, partitions_) = (Uuid(7), vec![0]);
    let forgotten =
        FetchRequestForgottenTopic { topic_id, partitions: partitions_, topic: "".into() };
    add.forgotten_topics_data = vec![forgotten];
    let context = sessions.open_as(NOW, &USER, 18, &add).unwrap();
    assert_eq!(partitions(&context), [1, 2]);
    assert_eq!(sessions.consumers.partition_count.load(Relaxed), 2);
    // A session without partitions is removed.
    let mut last = request(id, 2, &[]);
    let partitions_ = vec![1, 2];
    last.forgotten_topics_data =
        vec![FetchRequestForgottenTopic { topic_id, partitions: partitions_, topic: "".into() }];
    let context = sessions.open_as(NOW, &USER, 18, &last).unwrap();
    assert_eq!(sessions.finish(NOW, &context, &mut vec![], || 0), Ok(0));
    assert_eq!(
        (sessions.consumers.find(id).is_some(), sessions.consumers.partition_count.load(Relaxed)),
        (false, 0)
    );
}

#[test]
fn mismatched_requests_are_rejected() {
    let sessions = FetchSessions::new(10, 1, usize::MAX);
    let id = begin(&sessions, NOW, &[0]);
    let open = |version, id, epoch| {
        sessions.open_as(NOW, &USER, version, &request(id, epoch, &[])).map(|_| ()).unwrap_err()
    };
    assert_eq!(open(18, id + 1, 1), ErrorCode::FetchSessionIdNotFound);
    assert_eq!(open(18, id, 2), ErrorCode::InvalidFetchSessionEpoch);
    assert_eq!(open(12, id, 1), ErrorCode::FetchSessionTopicIdError);
    // A full request removes the session that it names.
    sessions.open_as(NOW, &USER, 18, &request(id, -1, &[0])).unwrap();
    let gone = sessions.open_as(NOW, &USER, 18, &request(id, 1, &[])).unwrap_err();
    assert_eq!(gone, ErrorCode::FetchSessionIdNotFound);
    // If two requests have the same epoch, the second one fails and the first one still completes.
    let id = begin(&sessions, NOW, &[0]);
    let first = sessions.open_as(NOW, &USER, 18, &request(id, 1, &[])).unwrap();
    let second = sessions.open_as(NOW, &USER, 18, &request(id, 1, &[])).unwrap_err();
    assert_eq!(second, ErrorCode::InvalidFetchSessionEpoch);
    assert_eq!(sessions.finish(NOW, &first, &mut vec![], || 0), Ok(id));
    assert_eq!((next_epoch(i32::MAX), next_epoch(-1), next_epoch(7)), (1, -1, 8));
}

#[test]
fn sessions_are_evicted_by_age_and_size() {
    let sessions = FetchSessions::new(2, 1, usize::MAX);
    let small = begin(&sessions, NOW, &[0]);
    let large = begin(&sessions, NOW, &[0, 1, 2]);
    assert_eq!(begin(&sessions, NOW, &[0, 1]), 0, "both sessions are recent");
    let later = NOW.plus_ms(EVICTION_MS + 1);
    for id in [small, large] {
        sessions.open_as(later, &USER, 18, &request(id, 1, &[])).unwrap();
    }
    assert_eq!(begin(&sessions, later, &[0]), 0, "sessions of one size would evict each other");
    assert_eq!(begin(&sessions, later, &[0, 1]), 0, "a search has just failed");
    let medium = begin(&sessions, later.plus_ms(FULL_MS), &[0, 1]);
    assert!(medium > 0);
    assert!(sessions.consumers.find(small).is_none(), "old and smaller than the new session");
    let much_later = later.plus_ms(EVICTION_MS + 1);
    sessions.open_as(much_later, &USER, 18, &request(medium, 1, &[])).unwrap();
    assert!(begin(&sessions, much_later, &[0]) > 0);
    assert!(sessions.consumers.find(large).is_none(), "stale");
    assert_eq!(begin(&FetchSessions::new(0, 1, usize::MAX), NOW, &[0]), 0);
}

#[test]
fn a_fetch_is_superseded_by_the_next_one_and_by_a_new_session() {
    let sessions = FetchSessions::new(10, 1, usize::MAX);
    for next_epoch in [2, 0] {
        let id = begin(&sessions, NOW, &[0]);
        let waiting = sessions.open_as(NOW, &USER, 18, &request(id, 1, &[])).unwrap();
        assert!(!waiting.is_superseded());
        let next = sessions.open_as(NOW, &USER, 18, &request(id, next_epoch, &[0])).unwrap();
        assert!(waiting.is_superseded() && !next.is_superseded());
    }
}

#[test]
fn abandoned_sessions_make_room_for_others() {
    let sessions = FetchSessions::new(10, 1, usize::MAX);
    let many: Vec<i32> = (0..i32::try_from(PARTITIONS_MAX).unwrap()).collect();
    assert!(begin(&sessions, NOW, &many) > 0);
    assert_eq!(begin(&sessions, NOW, &[0]), 0);
    assert!(begin(&sessions, NOW.plus_ms(ABANDONED_MS + 1), &[0]) > 0);
}

#[test]
fn a_follower_reads_only_what_it_names_or_has_changed() {
    let sessions = FetchSessions::new(10, 1, usize::MAX);
    let id = begin_as(2, &sessions, NOW, &[0, 1, 2, 3]);
    let at = |partition| TopicPartition { topic_id: Uuid(7), partition };
    let client = SessionClient {
        user: &USER,
        last: &LastSession::default(),
        changed: Some(&[at(1), at(9)].into()),
    };
    let request = FetchRequest { replica_id: 2, ..request(id, 1, &[2]) };
    let context = sessions.open(NOW, client, 18, &request, Vec::new()).unwrap();
    assert_eq!(partitions(&context), [1, 2]);
    assert_eq!(context.partition(at(3)).map(|changed| changed.partition), Some(3));
}

#[test]
fn consumers_cannot_take_the_sessions_of_followers() {
    let sessions = FetchSessions::new(2, 31, usize::MAX);
    let count =
        |replica_id| (0..99).filter(|_| begin_as(replica_id, &sessions, NOW, &[0]) > 0).count();
    assert_eq!((count(-1), count(2)), (2, 62));
}

#[test]
fn a_follower_that_is_behind_gets_its_partitions_in_turn() {
    let sessions = FetchSessions::new(10, 1, usize::MAX);
    let id = begin_as(2, &sessions, NOW, &[0, 1, 2]);
    for (epoch, first) in [(1, 0), (2, 1), (3, 2), (4, 0)] {
        let request = FetchRequest { replica_id: 2, ..request(id, epoch, &[0, 1, 2]) };
        let context = sessions.open_as(NOW, &USER, 18, &request).unwrap();
        assert_eq!(partitions(&context)[0], first);
        // The response has room for one partition only.
        let mut parts = vec![part(first, 10, b"records")];
        sessions.finish(NOW, &context, &mut parts, || 1).unwrap();
    }
}

#[test]
fn a_follower_gets_the_offsets_of_a_partition_that_it_names_again() {
    let sessions = FetchSessions::new(10, 1, usize::MAX);
    let id = begin_as(2, &sessions, NOW, &[0, 1]);
    for (epoch, named) in [(1, &[][..]), (2, &[1][..]), (3, &[][..])] {
        let request = FetchRequest { replica_id: 2, ..request(id, epoch, named) };
        let context = sessions.open_as(NOW, &USER, 18, &request).unwrap();
        let mut parts = vec![part(0, 10, b""), part(1, 10, b"")];
        sessions.finish(NOW, &context, &mut parts, || 1).unwrap();
        let sent: Vec<_> = parts.iter().map(|(_, part)| part.partition_index).collect();
        // The first response of a session has the offsets of all partitions.
        assert_eq!(sent, if epoch == 1 { &[0, 1][..] } else { named });
    }
}

#[test]
fn another_user_can_neither_change_nor_close_a_session() {
    let sessions = FetchSessions::new(10, 1, usize::MAX);
    let (id, other) = (begin(&sessions, NOW, &[0]), Str::from("mallory"));
    for epoch in [1, 2] {
        let error = sessions.open_as(NOW, &other, 18, &request(id, epoch, &[1])).unwrap_err();
        assert_eq!(error, ErrorCode::FetchSessionIdNotFound);
    }
    sessions.open_as(NOW, &other, 18, &request(id, FINAL_EPOCH, &[])).unwrap();
    assert_eq!(partitions(&sessions.open_as(NOW, &USER, 18, &request(id, 1, &[])).unwrap()), [0]);
}

#[test]
fn consumers_get_no_session_beyond_their_memory() {
    let sessions = FetchSessions::new(10, 31, 6 * PARTITION_BYTES);
    assert_ne!(begin(&sessions, NOW, &[0, 1]), 0);
    assert_eq!(begin(&sessions, NOW, &[0, 1]), 0);
}
