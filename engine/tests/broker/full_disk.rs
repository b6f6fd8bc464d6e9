//! Brokers on a full or stalled disk: reads and deletions still work, and appends resume by themselves.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use futures_lite::future;
use millrace_base::limits::{IDLE_MS, WAL_FILE_BYTES};
use millrace_base::typed_call::TypedCall;
use millrace_coordinators::group::call::{
    GroupCall, HeartbeatCall, JoinCall, OffsetCommitCall, OffsetCommitPartition, OffsetCommitTopic,
    SyncCall,
};
use millrace_engine::partition::AppendError;
use millrace_engine::shard::call::GetStats;
use millrace_formats::types::TopicId;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};
use millrace_metadata::controller::call::{AlterConfigs, ResourceValues};

use crate::broker::harness::{
    LOG_DIR, SimClient, append, call_controller, create_topic, delete_records, delete_topic,
    partition, read, read_all, shut_down, sleep, start, with_broker,
};

const CAPACITY: u64 = 80 << 20;
const RESUME_TIMEOUT_MS: u64 = 5_000;
const REPLY_TIMEOUT_MS: u64 = 2_000;

/// Appends until the disk is full. Returns the number of acknowledged records.
async fn append_until_full(client: &SimClient, topic: &str) -> i64 {
    for count in 0..10_000 {
        let began = client.env().now();
        if let Err(error) = append(client, topic, 400_000).await {
            assert!(matches!(error, AppendError::Storage), "{error}");
            assert!(client.env().now().ms_since(began) <= 1_000);
            return count;
        }
    }
    panic!("the disk does not fill up")
}

/// Retries until an append succeeds.
async fn await_append(client: &SimClient, topic: &str) -> i64 {
    let began = client.env().now();
    loop {
        if let Ok(offset) = append(client, topic, 400_000).await {
            return offset;
        }
        assert!(client.env().now().ms_since(began) < RESUME_TIMEOUT_MS, "appends do not resume");
        sleep(client, 100).await;
    }
}

fn full_disk(seed: u64) -> Sim {
    let sim = Sim::new(seed);
    sim.set_disk_capacity(Some(CAPACITY));
    sim
}

#[test]
fn full_disk_allows_reads_and_deletions_after_which_appends_resume() {
    with_broker(&full_disk(1), |client| async move {
        create_topic(&client, "kept").await;
        assert_eq!(append(&client, "kept", 1_000).await, Ok(0));
        create_topic(&client, "fill").await;
        let count = append_until_full(&client, "fill").await;
        // How far the write-ahead log grows meanwhile is a matter of timing. It takes up to 64 of the 80 MiB.
        assert!(count > 30, "only {count} appends");
        read_all(&client, "fill", count).await;
        read_all(&client, "kept", 1).await;
        delete_records(&client, "fill", count - 2).await;
        await_append(&client, "fill").await;
        append_until_full(&client, "fill").await;
        delete_topic(&client, "fill").await;
        await_append(&client, "kept").await;
        read_all(&client, "kept", 2).await;
    });
}

#[test]
fn records_fill_the_disk_before_the_first_refusal() {
    // Large appends go to their segments, and small ones make the write-ahead log grow.
    for (partitions, bytes) in [(8, 400_000), (64, 400_000), (64, 60_000)] {
        let (sim, capacity) = (Sim::new(1), 5 * CAPACITY);
        sim.set_disk_capacity(Some(capacity));
        with_broker(&sim, move |client| async move {
            let topics = Vec::from_iter((0..partitions).map(|it| format!("t{it}")));
            for topic in &topics {
                create_topic(&client, topic).await;
            }
            // Each shard keeps two WAL files, and their reserve.
            let usable = capacity - u64::from(client.shards()) * 4 * WAL_FILE_BYTES.get();
            for count in 0..usable as usize * 98 / 100 / bytes {
                let appended = append(&client, &topics[count % partitions], bytes).await;
                assert!(
                    appended.is_ok(),
                    "{count} appends of {bytes} bytes to {partitions} partitions"
                );
            }
        });
    }
}

#[test]
fn retention_by_size_frees_a_disk_that_is_smaller_than_a_segment() {
    const RETAINED_BYTES: i64 = 8 << 20;
    let (sim, capacity) = (Sim::new(1), 5 * CAPACITY);
    sim.set_disk_capacity(Some(capacity));
    with_broker(&sim, move |client| async move {
        create_topic(&client, "fill").await;
        let count = append_until_full(&client, "fill").await;
        let values = vec![("retention.bytes".to_owned(), Some(RETAINED_BYTES.to_string()))];
        let resources = vec![ResourceValues { kind: 2, name: "fill".to_owned(), values }];
        call_controller(&client, AlterConfigs { resources, validate_only: false }).await;
        for _ in 0..count / 2 {
            await_append(&client, "fill").await;
        }
        let end = await_append(&client, "fill").await;
        assert!(read(&client, "fill", end - RETAINED_BYTES / 400_000).await.is_ok());
    });
}

#[test]
fn space_that_records_can_get_back_is_reported() {
    with_broker(&Sim::new(1), |client| async move {
        create_topic(&client, "t").await;
        let returnable = || client.signals().disks.returnable_bytes(0);
        for _ in 0..100 {
            append(&client, "t", 400_000).await.unwrap();
            sleep(&client, IDLE_MS / 40).await;
        }
        let while_written = returnable();
        sleep(&client, 3 * IDLE_MS).await;
        assert!(while_written > returnable(), "an idle partition has freed its preallocation");
        assert_eq!(returnable() % WAL_FILE_BYTES.get(), 0);
    });
}

#[test]
fn records_that_were_deleted_on_a_full_disk_stay_deleted_after_a_crash() {
    let sim = Rc::new(Sim::new(1));
    let machine = Rc::clone(&sim);
    with_broker(&sim, |client| async move {
        create_topic(&client, "t").await;
        for offset in 0..2 {
            assert_eq!(append(&client, "t", 100).await, Ok(offset));
        }
        for _ in 0..2 {
            let file = "millrace-log-start-offsets".into();
            machine.add_fault(FaultRule::Next(OpKind::Write, file, Fault::NoSpace));
        }
        delete_records(&client, "t", 1).await;
        sleep(&client, RESUME_TIMEOUT_MS).await;
    });
    sim.kill();
    with_broker(&sim, |client| async move {
        assert!(!read(&client, "t", 1).await.unwrap().is_empty());
        assert!(read(&client, "t", 0).await.is_err());
    });
}

/// The number of simulations. `FULL_DISK_SEEDS` overrides it.
fn seeds() -> u64 {
    std::env::var("FULL_DISK_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(2)
}

/// Appends, and checks that the broker responds in time, successfully or not.
async fn append_in_time(client: &SimClient, topic: &str, bytes: usize) -> Result<i64, AppendError> {
    let end = client.env().now().plus_ms(REPLY_TIMEOUT_MS);
    let late = async {
        client.env().sleep_until(end).await;
        panic!("{topic}: no answer after {REPLY_TIMEOUT_MS} ms")
    };
    future::or(append(client, topic, bytes), late).await
}

/// Appends to several topics concurrently until all of them fail.
async fn append_until_full_concurrently(client: &SimClient, topics: &[String], bytes: usize) {
    let left = Rc::new(Cell::new(topics.len()));
    for topic in topics {
        let (client, topic, left) = (client.clone(), topic.clone(), Rc::clone(&left));
        client.env().clone().spawn(async move {
            while append_in_time(&client, &topic, bytes).await.is_ok() {}
            left.set(left.get() - 1);
        });
    }
    while left.get() > 0 {
        sleep(client, 20).await;
    }
}

/// Memory for recent records of all partitions, which includes all records that wait for disk space.
async fn tail_bytes(client: &SimClient) -> u64 {
    let mut bytes = 0;
    for shard in 0..2 {
        let stats = client.call(shard, GetStats).await;
        bytes += stats.tail_bytes as u64;
    }
    bytes
}

/// Neither WAL files nor reserved space may take the freed space first.
#[test]
fn all_topics_resume_when_space_for_their_pending_records_is_freed() {
    const SLACK: u64 = 256 * 1024;
    for (seed, (count, bytes, capacity)) in (0..seeds()).flat_map(|seed| {
        [(3, 400_000, 80), (8, 30_000, 80), (3, 400_000, 240), (30, 400_000, 120)]
            .map(|case| (seed, case))
    }) {
        let case = format!("seed {seed}: {count} topics, batches of {bytes}, {capacity} MiB");
        let sim = Rc::new(Sim::new(seed));
        sim.set_disk_capacity(Some(capacity << 20));
        let world = Rc::clone(&sim);
        with_broker(&sim, move |client| async move {
            let topics: Vec<_> = (0..count).map(|n| format!("topic-{n}")).collect();
            for topic in &topics {
                create_topic(&client, topic).await;
            }
            append_until_full_concurrently(&client, &topics, bytes).await;
            let ops = world.disk_ops();
            sleep(&client, 2_000).await;
            let ops = world.disk_ops() - ops;
            assert!(ops < 200 + 20 * count, "{case}: {ops} operations in 2 s");
            let more = tail_bytes(&client).await + count * SLACK;
            world.set_disk_capacity(Some((capacity << 20) + more));
            let (began, mut blocked) = (client.env().now(), topics);
            while !blocked.is_empty() {
                let mut again = Vec::new();
                for topic in blocked {
                    if append_in_time(&client, &topic, 1_000).await.is_err() {
                        again.push(topic);
                    }
                }
                blocked = again;
                let waited_ms = client.env().now().ms_since(began);
                assert!(
                    waited_ms < RESUME_TIMEOUT_MS,
                    "{case}: appends still fail after {waited_ms} ms: {blocked:?}"
                );
                sleep(&client, 20).await;
            }
        });
    }
}

/// Even the write-ahead log cannot be overwritten then.
#[test]
fn appends_resume_after_a_copy_on_write_disk_was_full() {
    let sim = Rc::new(Sim::new(50));
    sim.copy_on_write();
    let world = Rc::clone(&sim);
    let end = with_broker(&sim, |client| async move {
        create_topic(&client, "t").await;
        for _ in 0..3 {
            sleep(&client, 1_500).await;
            append(&client, "t", 100).await.expect("the disk has space");
            world.set_disk_capacity(Some(0));
            append_until_full_concurrently(&client, &vec!["t".to_owned(); 3], 100).await;
            sleep(&client, 2_500).await;
            world.set_disk_capacity(None);
            await_append(&client, "t").await;
        }
        append(&client, "t", 100).await.expect("the disk has space") + 1
    });
    sim.power_cut();
    with_broker(&sim, move |client| async move { read_all(&client, "t", end).await });
}

/// The failed entry may be torn, and a slow write to the segment, which does not include its records, ends after it.
#[test]
fn records_for_which_the_wal_has_no_space_are_committed_in_their_segment() {
    for (seed, kind) in [(51, OpKind::Write), (52, OpKind::Sync), (53, OpKind::Write)] {
        let sim = Rc::new(Sim::new(seed));
        let world = Rc::clone(&sim);
        let end = with_broker(&sim, move |client| async move {
            create_topic(&client, "t").await;
            create_topic(&client, "other").await;
            sleep(&client, 2_000).await;
            let stall = Fault::Stall(3_000_000_000);
            world.add_fault(FaultRule::Next(OpKind::Write, "t-0/0".to_owned(), stall));
            while world.triggered_faults().is_empty() {
                append(&client, "t", 10_000).await.expect("the disk has space");
            }
            world.add_fault(FaultRule::Next(kind, "millrace-wal-".to_owned(), Fault::NoSpace));
            let after_the_gap = async {
                // The write-ahead log is in use again by then.
                sleep(&client, 1_500).await;
                let offset = append(&client, "t", 100).await.expect("the segment has space");
                append(&client, "other", 100).await.expect("the disk has space");
                offset + 1
            };
            let unlogged = async {
                append(&client, "t", 10_000).await.expect("the segment has space");
                future::pending().await
            };
            future::or(after_the_gap, unlogged).await
        });
        assert_eq!(sim.triggered_faults().len(), 2);
        sim.power_cut();
        with_broker(&sim, move |client| async move {
            read_all(&client, "t", end).await;
            read_all(&client, "other", 1).await;
        });
    }
}

#[test]
fn segments_are_still_deleted_after_a_directory_flush_found_the_disk_full() {
    let sim = Rc::new(Sim::new(54));
    let world = Rc::clone(&sim);
    with_broker(&sim, |client| async move {
        create_topic(&client, "t").await;
        for _ in 0..9 {
            append(&client, "t", 1_000_000).await.expect("the disk has space");
        }
        sleep(&client, 2 * IDLE_MS).await;
        for _ in 0..2 {
            world.add_fault(FaultRule::Next(OpKind::SyncDir, "t-0".to_owned(), Fault::NoSpace));
        }
        delete_records(&client, "t", 8).await;
        sleep(&client, 400_000).await;
        let files = client.env().list_dir(&Path::new(LOG_DIR).join("t-0")).await.unwrap();
        let logs: Vec<_> = files.iter().filter(|file| file.name.contains(".log")).collect();
        assert_eq!((logs.len(), world.triggered_faults().len()), (1, 2), "{logs:?}");
    });
}

#[test]
fn failed_truncation_of_an_idle_segment_does_not_block_appends() {
    with_broker(&Sim::new(40), |client| async move {
        create_topic(&client, "kept").await;
        append(&client, "kept", 1_000).await.expect("the disk has space");
        for _ in 0..8 {
            client.env().simulated().fail_next(OpKind::Truncate, Fault::NoSpace);
        }
        // The idle partition is flushed now, and its reserved space would be released.
        sleep(&client, 3 * IDLE_MS).await;
        await_append(&client, "kept").await;
        read_all(&client, "kept", 2).await;
    });
}

/// Records that cannot be written stay in memory forever, so appends must not wait for free memory.
#[test]
fn appends_to_a_failed_disk_fail_immediately_even_if_memory_is_full() {
    let sim = Rc::new(Sim::new(41));
    let world = Rc::clone(&sim);
    with_broker(&sim, |client| async move {
        create_topic(&client, "lost").await;
        append(&client, "lost", 1_000).await.expect("the disk has space");
        sleep(&client, 2 * IDLE_MS).await;
        // Memory fills up during the stalled write, which then fails.
        let next = |kind, fault| FaultRule::Next(kind, "lost-0/".to_owned(), fault);
        world.add_fault(next(OpKind::Write, Fault::Stall(1_000_000_000)));
        world.add_fault(next(OpKind::Sync, Fault::Io));
        append_until_full_concurrently(&client, &vec!["lost".to_owned(); 200], 400_000).await;
        let error = append_in_time(&client, "lost", 1_000).await;
        assert!(matches!(error, Err(AppendError::Storage)), "{error:?}");
    });
}

#[test]
fn broker_can_stop_on_a_full_disk() {
    let sim = full_disk(3);
    let (count, stop, ended) = start(&sim, |client| async move {
        create_topic(&client, "fill").await;
        append_until_full(&client, "fill").await
    });
    shut_down(&sim, &stop, &ended, 2);
    with_broker(&sim, move |client| async move { read_all(&client, "fill", count).await });
}

#[test]
fn broker_starts_on_a_full_disk() {
    for seed in 10..14 {
        let sim = full_disk(seed);
        let (kept, count) = with_broker(&sim, |client| async move {
            create_topic(&client, "fill").await;
            create_topic(&client, "kept").await;
            let mut count = 0;
            let mut kept = 0;
            // Small appends go through the WAL, and are not all in their segment when the power fails.
            while append(&client, "fill", 400_000).await.is_ok() {
                count += 1;
                kept += i64::from(append(&client, "kept", 30_000).await.is_ok());
            }
            (kept, count)
        });
        sim.power_cut();
        with_broker(&sim, move |client| async move {
            read_all(&client, "fill", count).await;
            read_all(&client, "kept", kept).await;
            append_until_full(&client, "fill").await;
            delete_topic(&client, "fill").await;
            await_append(&client, "kept").await;
        });
    }
}

#[test]
fn log_is_readable_without_space_for_its_new_leader_epoch() {
    let sim = Sim::new(1);
    with_broker(&sim, |client| async move {
        // With this topic, each start begins new epochs.
        create_topic(&client, "__share_group_state").await;
        create_topic(&client, "kept").await;
        append(&client, "kept", 10).await.unwrap();
    });
    for _ in 0..2 {
        sim.power_cut();
        for _ in 0..100 {
            let path = "kept-0/leader-epoch".to_owned();
            sim.add_fault(FaultRule::Next(OpKind::Write, path, Fault::NoSpace));
        }
        with_broker(&sim, |client| async move { read_all(&client, "kept", 1).await });
    }
    assert!(!sim.triggered_faults().is_empty());
}

#[test]
fn topic_created_on_a_full_disk_works_when_space_is_freed() {
    with_broker(&full_disk(20), |client| async move {
        create_topic(&client, "fill").await;
        append_until_full(&client, "fill").await;
        while append(&client, "fill", 10).await.is_ok() {}
        create_topic(&client, "late").await;
        delete_topic(&client, "fill").await;
        await_append(&client, "late").await;
    });
}

async fn call_group<C: TypedCall<GroupCall>>(client: &SimClient, call: C) -> C::Reply {
    let partition = partition(client, "__consumer_offsets");
    client.call_group(partition, call).await.expect("the coordinator is loaded")
}

fn join_group_call() -> JoinCall {
    JoinCall {
        group_id: "readers".to_owned(),
        member_id: String::new(),
        instance_id: None,
        client_id: "reader".to_owned(),
        client_host: "here".to_owned(),
        session_timeout_ms: 6_000,
        rebalance_timeout_ms: 6_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![("range".to_owned(), Bytes::new())],
        require_known_member_id: false,
        supports_skip_assignment: false,
        requested_by: "reader".to_owned(),
        reason: None,
        random: 1,
    }
}

fn offset_commit_call(member_id: &str, generation: i32) -> OffsetCommitCall {
    let partition =
        OffsetCommitPartition { partition: 0, offset: 7, leader_epoch: -1, metadata: None };
    OffsetCommitCall {
        group_id: "readers".to_owned(),
        generation,
        member_id: member_id.to_owned(),
        instance_id: None,
        supports_member_epoch: true,
        retention_ms: None,
        topics: vec![OffsetCommitTopic {
            name: "kept".to_owned(),
            topic_id: TopicId::default(),
            partitions: vec![partition],
        }],
    }
}

/// A client that waits for an offset commit cannot send heartbeats on the same connection.
#[test]
fn no_session_expires_while_the_disk_is_stalled() {
    with_broker(&Sim::new(30), |client| async move {
        create_topic(&client, "kept").await;
        create_topic(&client, "__consumer_offsets").await;
        let joined = call_group(&client, join_group_call()).await.expect("the member joins");
        let (member_id, generation) = (joined.member_id, joined.generation);
        let synced = call_group(
            &client,
            SyncCall {
                group_id: "readers".to_owned(),
                generation,
                member_id: member_id.clone(),
                instance_id: None,
                protocol_type: None,
                protocol: None,
                assignments: vec![(member_id.clone(), Bytes::new())],
            },
        )
        .await;
        assert!(synced.is_ok(), "{synced:?}");
        const STALL_MS: u64 = 20_000;
        let began = client.env().now();
        // Other flushes run concurrently with the commit, and stall as well.
        for _ in 0..16 {
            client.env().simulated().fail_next(OpKind::Sync, Fault::Stall(STALL_MS * 1_000_000));
        }
        let committed = call_group(&client, offset_commit_call(&member_id, generation)).await;
        assert!(client.env().now().ms_since(began) >= STALL_MS, "the commit was not stalled");
        assert!(committed.is_ok(), "{committed:?}");
        let heartbeat = HeartbeatCall {
            group_id: "readers".to_owned(),
            generation,
            member_id,
            instance_id: None,
        };
        // Later than the session timeout after the start of the stall, but not after its end.
        sleep(&client, 3_000).await;
        let alive = call_group(&client, heartbeat.clone()).await;
        assert_eq!(alive, Ok(()));
        sleep(&client, 7_000).await;
        let gone = call_group(&client, heartbeat).await;
        assert!(gone.is_err(), "the session expires without heartbeats");
    });
}
