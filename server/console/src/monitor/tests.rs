//! Samples a cluster of two brokers. Broker 1 coordinates the group, and broker 2 leads its partition.

use std::net::SocketAddr;

use bytes::Bytes;
use millrace_formats::types::Uuid;
use serde_json::{Value, json};

use super::*;
use crate::host::{Credentials, HostError, Operation, Resource, User};
use crate::report::{
    Answer, Bucket, GroupReport, Replica, Report, ShareOffsets, TopicOffsets, TopicReport,
    Topology, Unread,
};

#[derive(Clone, Default)]
struct World {
    clock_s: u64,
    wall_ms: i64,
    restarted_s: u64,
    topic: u128,
    epoch: i32,
    down: i32,
    is_loading: bool,
    is_deleted: bool,
    /// The time and the epoch of the only rebalance.
    joined: (i64, i32),
    written: [u64; 2],
    end: i64,
    committed: i64,
    markers: u64,
    samples: usize,
}

#[derive(Default)]
struct Brokers {
    world: Lock<World>,
    /// Broker 2 hangs while this is locked.
    gate: Lock<()>,
}

impl World {
    fn leader(&self) -> i32 {
        2 - self.epoch
    }

    fn report(&self, node: i32) -> Report {
        let (is_leader, written) = (node == self.leader(), self.written[node as usize - 1]);
        let replica = Replica {
            is_leader,
            leader_epoch: self.epoch,
            size_bytes: 7,
            high_watermark: self.end,
            ..Replica::default()
        };
        let topic = TopicReport {
            id: Uuid(self.topic),
            records_in: written,
            replicas: vec![replica],
            ..TopicReport::default()
        };
        let offsets = TopicOffsets { topic: "t".into(), partitions: vec![(0, self.committed)] };
        let group = |name: &str, offsets| GroupReport {
            name: name.into(),
            kind: name.into(),
            offsets,
            rebalances: vec![Rebalance {
                time_ms: self.joined.0,
                epoch: self.joined.1,
                cause: "joined".into(),
                ..Rebalance::default()
            }],
            ..GroupReport::default()
        };
        let groups = vec![group("classic", vec![offsets.clone()]), group("share", Vec::new())];
        Report {
            started_ms: self.restarted_s as i64,
            uptime_ms: (self.clock_s - self.restarted_s) * 1000,
            is_recording: true,
            produce_latency: vec![Bucket { upper_ns: node as u64 * 1_000_000, count: written }],
            topics: vec![topic],
            is_loading_groups: self.is_loading,
            groups: if node == 1 && !self.is_loading && !self.is_deleted {
                groups
            } else {
                Vec::new()
            },
            share_offsets: Vec::from_iter(
                is_leader.then(|| ShareOffsets { group: "share".into(), offsets }),
            ),
            ..Report::default()
        }
    }
}

impl Host for Brokers {
    fn exchange(&self, _: &User, _: &str, _: Bytes, _: Duration) -> Result<Bytes, HostError> {
        unreachable!()
    }

    fn log_in(&self, _: &Credentials, _: SocketAddr) -> Result<User, HostError> {
        unreachable!()
    }

    fn is_valid(&self, _: &User) -> Result<bool, HostError> {
        unreachable!()
    }

    fn permitted(
        &self,
        _: &User,
        _: Operation,
        _: Resource,
        _: &[&str],
    ) -> Result<Vec<bool>, HostError> {
        unreachable!()
    }

    fn inspect(&self, node: i32, _: &Query) -> Result<Answer, HostError> {
        drop((node == 2).then(|| self.gate.lock()));
        let world = self.world.lock();
        if world.down == node {
            return Err(HostError::Unavailable("it is off".into()));
        }
        let unread = Unread { timestamp_ms: Some(world.wall_ms - 3000), markers: world.markers };
        Ok(Answer { report: world.report(node), unread: vec![unread; 2], ..Answer::default() })
    }

    fn topology(&self) -> Result<Topology, HostError> {
        let mut world = self.world.lock();
        world.samples += 1;
        let partition = report::Partition {
            leader: Some(world.leader()),
            replicas: vec![1, 2],
            ..Default::default()
        };
        let topic = report::Topic {
            name: "t".into(),
            id: Uuid(world.topic),
            partitions: vec![partition],
            ..Default::default()
        };
        let brokers = [1, 2].map(|id| report::Broker { id, ..Default::default() }).into();
        Ok(Topology { node_id: 1, brokers, topics: vec![topic], ..Topology::default() })
    }
}

fn cluster() -> (Arc<Brokers>, Monitor) {
    let brokers = Arc::new(Brokers::default());
    (brokers.clone(), Monitor::new(brokers, Duration::from_secs(3600), usize::MAX))
}

/// Applies a change, lets clients write 10 records per second for 10 seconds, and takes a sample.
fn step(brokers: &Brokers, sampler: &mut Sampler<'_>, change: fn(&mut World)) -> Arc<Snapshot> {
    let mut world = brokers.world.lock().clone();
    change(&mut world);
    world.written[world.leader() as usize - 1] += 100;
    world.end += 100;
    world.clock_s += 10;
    world.wall_ms += 10_000;
    *brokers.world.lock() = world.clone();
    sampler.sample(world.clock_s as f64, world.wall_ms, Duration::from_secs(60)).unwrap()
}

fn column(chart: &Chart, name: &str) -> Vec<Value> {
    let all = serde_json::to_value(chart).unwrap();
    all[name].as_array().unwrap().iter().step_by(10).cloned().collect()
}

#[test]
fn rates_are_right_or_missing_whatever_happens_to_brokers() {
    let (brokers, monitor) = cluster();
    let mut sampler = Sampler::new(&monitor);
    let mut rates = Vec::new();
    let mut check = |change: fn(&mut World), rate: Option<f64>| {
        let now = step(&brokers, &mut sampler, change);
        assert_eq!(
            [now.load.traffic.records_in, now.topics[0].traffic.records_in],
            [rate; 2],
            "{rates:?}"
        );
        rates.push(json!(rate));
        now
    };
    let first = check(|_| {}, Some(10.0));
    assert_eq!((first.topics[0].size_bytes(), first.topics[0].disk_bytes), (Some(7), 14));
    assert_eq!(first.load.produce.quantile_ms(0.99), Some(2.0));
    assert_eq!(check(|it| it.epoch = 1, Some(10.0)).load.produce.quantile_ms(0.99), Some(1.0));
    check(|it| it.wall_ms -= 3_600_000, Some(10.0));
    assert!(check(|it| it.down = 1, None).notices[0].contains("broker 1"));
    check(|it| it.down = 0, None);
    check(|it| (it.restarted_s, it.written) = (it.clock_s, [9999, 0]), None);
    check(|it| (it.topic, it.written, it.end) = (1, [0, 0], 0), Some(10.0));
    assert_eq!(column(&monitor.history().load(None, 70), "records_in"), rates);
    assert_eq!(
        column(&monitor.history().topics(&[Uuid(1)], 20), "records_in"),
        [Value::Null, json!(10.0)]
    );
}

#[test]
fn groups_catch_up_get_stuck_and_outlast_missing_brokers() {
    for name in ["classic", "share"] {
        let (brokers, monitor) = cluster();
        let mut sampler = Sampler::new(&monitor);
        let mut lag = |change: fn(&mut World)| {
            step(&brokers, &mut sampler, change).group(name).unwrap().lag(&|_| true)
        };
        let first = lag(|it| (it.end, it.markers) = (1010, 10));
        assert_eq!(
            (first.records, first.seconds, first.consumed_per_s),
            (Some(1100), Some(3.0), None)
        );
        let gaining = lag(|it| it.committed = 200);
        assert_eq!((gaining.consumed_per_s, gaining.catch_up_s), (Some(20.0), Some(100.0)));
        assert_eq!(lag(|it| it.committed = 5).consumed_per_s, None);
        (0..7).for_each(|_| assert_eq!(lag(|_| {}).stuck_partitions, 0));
        assert_eq!(lag(|it| it.down = 1).records.is_some(), name == "share");
        let stuck = lag(|it| it.down = 0);
        assert_eq!((stuck.stuck_since_ms, stuck.catch_up_s), (Some(30_000), None));
        let only_markers = lag(|it| it.committed = it.end + 90);
        assert_eq!(
            (only_markers.records, only_markers.seconds, only_markers.stuck_partitions),
            (Some(0), Some(0.0), 0)
        );

        let now = step(&brokers, &mut sampler, |it| it.down = 2);
        let group = now.group(name).unwrap();
        assert_eq!(group.lag(&|_| true), Lag { unknown_partitions: 1, ..Lag::default() });
        assert_eq!(group.lag(&|_| false), Lag::default());
        let history =
            |is_selected| column(&monitor.lag_history(group, 20, &|_| is_selected), "lag_records");
        assert_eq!(history(true), [json!(0.0), Value::Null]);
        assert_eq!(history(false), [Value::Null, Value::Null]);
    }
}

#[test]
fn pages_see_changes_at_once_although_a_broker_hangs() {
    let (brokers, monitor) = cluster();
    let (monitor, _hanging) = (Arc::new(monitor), brokers.gate.lock());
    let sampler = Arc::clone(&monitor);
    std::thread::Builder::new().spawn(move || sampler.run()).unwrap();
    clock::sleep(Duration::from_millis(50));
    assert_eq!(brokers.world.lock().samples, 0, "no page is open");
    for topic in 1..4 {
        brokers.world.lock().topic = topic;
        monitor.invalidate();
        let snapshot = monitor.snapshot().unwrap();
        assert_eq!(snapshot.topics[0].id, Uuid(topic));
        assert!(snapshot.notices[0].contains("broker 2"), "{:?}", snapshot.notices);
    }
    monitor.stop();
}

#[test]
fn history_of_a_group_outlasts_a_loading_coordinator_but_not_a_deletion() {
    let (brokers, monitor) = cluster();
    let mut sampler = Sampler::new(&monitor);
    // The numbers of notices, rebalances and points with a lag.
    let mut seen = |change: fn(&mut World)| {
        let now = step(&brokers, &mut sampler, change);
        let lag =
            column(&monitor.lag_history(now.group("classic")?, 100, &|_| true), "lag_records");
        let points = lag.iter().filter(|it| !it.is_null()).count();
        Some((now.notices.len(), monitor.rebalances("classic").len(), points))
    };
    assert_eq!(seen(|it| it.joined = (1, 5)), Some((0, 1, 1)));
    assert_eq!(seen(|it| it.is_loading = true), Some((1, 1, 1)));
    assert_eq!(seen(|it| (it.is_loading, it.joined) = (false, (2, 6))), Some((0, 2, 2)));
    assert_eq!(seen(|it| it.joined = (3, 1)), Some((0, 1, 1)));
    assert_eq!(seen(|it| it.is_deleted = true), None);
    assert_eq!(seen(|it| (it.is_deleted, it.joined) = (false, (4, 1))), Some((0, 1, 1)));
}

#[test]
fn offsets_beyond_the_memory_are_left_out_with_a_notice() {
    for offsets_max in [0, 1] {
        let (brokers, mut monitor) = cluster();
        monitor.offsets_max = offsets_max;
        let now = step(&brokers, &mut Sampler::new(&monitor), |_| ());
        assert_eq!(now.group("classic").unwrap().topics.len(), offsets_max);
        assert_eq!(now.notices.iter().any(|it| it.contains("left out")), offsets_max == 0);
        assert_eq!(now.lacks_offsets, offsets_max == 0);
    }
}
