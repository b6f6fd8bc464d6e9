//! The series of the cluster, its brokers, disks, topics and groups, and the charts of them.

use std::hash::{BuildHasher, RandomState};

use millrace_formats::types::Uuid;
use serde::ser::{Serialize, SerializeMap, Serializer};

use super::MIB;
use super::forecast::{self, Trend};
use super::groups::Group;
use super::rates::{Load, Traffic};
use super::series::{Grid, KEPT_S};
use super::snapshot::Snapshot;
use super::store::Store;

const CHART_POINTS: u32 = 180;
/// Stands for the cluster among the ids of brokers.
const CLUSTER: i32 = -1;

pub(crate) struct History {
    /// Keyed, so that clients cannot choose names that share a series.
    hasher: RandomState,
    now_s: u32,
    now_ms: i64,
    traffic: Store,
    latency: Store,
    disks: Store,
    topics: Store,
    /// A series for each group and topic, so that sums can leave out topics.
    lag: Store,
}

/// Named series with common times. Gaps are `null`.
pub(crate) struct Chart {
    times_ms: Vec<i64>,
    notices: Vec<&'static str>,
    series: Vec<(&'static str, Vec<f32>)>,
}

impl Chart {
    /// Replaces the series that `other` has too.
    pub(crate) fn replace(&mut self, other: Self) {
        for (name, values) in other.series {
            if let Some(series) = self.series.iter_mut().find(|it| it.0 == name) {
                series.1 = values;
            }
        }
        self.notices.extend(other.notices);
    }

    /// Turns the selected series into gaps.
    pub(crate) fn hide(&mut self, is_hidden: fn(&str) -> bool) {
        self.series.iter_mut().filter(|it| is_hidden(it.0)).for_each(|it| it.1.fill(f32::NAN));
    }
}

impl Serialize for Chart {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("times_ms", &self.times_ms)?;
        map.serialize_entry("notices", &self.notices)?;
        self.series.iter().try_for_each(|(name, values)| map.serialize_entry(name, values))?;
        map.end()
    }
}

impl Default for History {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            now_s: 0,
            now_ms: 0,
            traffic: Store::new(MIB / 2, [false; 4]),
            latency: Store::new(MIB / 2, [false, true, false, true]),
            disks: Store::new(MIB, [true; 4]),
            topics: Store::new(14 * MIB, [false; 4]),
            lag: Store::new(12 * MIB, [false, true, false, false]),
        }
    }
}

impl History {
    /// Records the values of `now` for the time since `since_s`.
    pub(super) fn record(&mut self, since_s: f64, now: &Snapshot) {
        (self.now_s, self.now_ms) = (now.clock_s as u32, now.time_ms);
        let time = since_s as u32..self.now_s;
        let with = |it: Traffic, last| [it.bytes_in, it.bytes_out, it.records_in, last];
        let brokers = now.brokers.iter().map(|it| (it.metadata.id, &it.load));
        for (id, load) in [(CLUSTER, &now.load)].into_iter().chain(brokers) {
            let Load { traffic, connections, produce, fetch } = load;
            self.traffic.record(id as u64, &time, with(*traffic, *connections));
            let quantiles = [(produce, 0.5), (produce, 0.99), (fetch, 0.5), (fetch, 0.99)];
            self.latency.record(id as u64, &time, quantiles.map(|it| it.0.quantile_ms(it.1)));
        }
        for broker in &now.brokers {
            for disk in broker.report.iter().flat_map(|it| &it.disks) {
                let used = disk
                    .total_bytes
                    .zip(disk.free_bytes)
                    .map(|it| it.0.saturating_sub(it.1) as f64);
                let key = self.key(broker.metadata.id as u128, &disk.path);
                self.disks.record(key, &time, [used, None, None, None]);
            }
        }
        for topic in &now.topics {
            let values = with(topic.traffic, topic.size_bytes().map(|it| it as f64));
            self.topics.record(self.key(topic.id.0, ""), &time, values);
        }
        for group in &now.groups {
            for topic in &group.topics {
                let lag = topic.lag;
                let values = [
                    lag.records.map(|it| it as f64),
                    lag.seconds,
                    lag.consumed_per_s,
                    lag.produced_per_s,
                ];
                let values = if lag.unknown_partitions == 0 { values } else { [None; 4] };
                self.lag.record(self.lag_key(group, topic.id), &time, values);
            }
        }
        for store in
            [&mut self.traffic, &mut self.latency, &mut self.disks, &mut self.topics, &mut self.lag]
        {
            store.trim(self.now_s);
        }
    }

    /// The traffic and the latency of a broker, or of the cluster.
    pub(crate) fn load(&self, broker: Option<i32>, range_s: u32) -> Chart {
        let keys = [broker.unwrap_or(CLUSTER) as u64];
        let traffic = ["bytes_in", "bytes_out", "records_in", "connections"];
        let latency = ["produce_p50_ms", "produce_p99_ms", "fetch_p50_ms", "fetch_p99_ms"];
        let mut chart = self.chart(&self.traffic, &keys, &traffic, range_s);
        chart.series.extend(self.chart(&self.latency, &keys, &latency, range_s).series);
        chart
    }

    /// The sums over these topics.
    pub(crate) fn topics(&self, ids: &[Uuid], range_s: u32) -> Chart {
        let keys: Vec<_> = ids.iter().map(|id| self.key(id.0, "")).collect();
        self.chart(
            &self.topics,
            &keys,
            &["bytes_in", "bytes_out", "records_in", "size_bytes"],
            range_s,
        )
    }

    pub(super) fn lag(
        &self,
        group: &Group,
        range_s: u32,
        is_selected: &dyn Fn(&str) -> bool,
    ) -> Chart {
        let topics = group.topics.iter().filter(|it| is_selected(&it.name));
        let keys: Vec<_> = topics.map(|it| self.lag_key(group, it.id)).collect();
        let names = ["lag_records", "lag_seconds", "consumed_per_s", "produced_per_s"];
        self.chart(&self.lag, &keys, &names, range_s)
    }

    pub(crate) fn disk(&self, broker: i32, path: &str, range_s: u32) -> Chart {
        self.chart(&self.disks, &[self.key(broker as u128, path)], &["used_bytes"], range_s)
    }

    /// The trend of a disk, and the seconds until it is full.
    pub(crate) fn forecast(
        &self,
        broker: i32,
        path: &str,
        total_bytes: u64,
    ) -> (Trend, Option<f64>) {
        let grid = Grid::ending(self.now_s, KEPT_S, forecast::STEP_S);
        let points = self.disks.read(&[self.key(broker as u128, path)], grid);
        forecast::forecast(&points.iter().map(|it| it[0]).collect::<Vec<_>>(), total_bytes as f64)
    }

    fn lag_key(&self, group: &Group, topic: Uuid) -> u64 {
        self.key(topic.0, &group.name) ^ group.first_seen_s.to_bits()
    }

    fn key(&self, id: u128, name: &str) -> u64 {
        self.hasher.hash_one((id, name))
    }

    fn chart(&self, store: &Store, keys: &[u64], names: &[&'static str], range_s: u32) -> Chart {
        let grid = Grid::ending(self.now_s, range_s, range_s.div_ceil(CHART_POINTS).max(1));
        let points = store.read(keys, grid);
        let now_ms = if self.now_s == 0 { millrace_client::clock::unix_ms() } else { self.now_ms };
        let age_s = |point: i64| (i64::from(self.now_s) - grid.start - point * grid.step).max(0);
        let column = |(index, name): (usize, &&'static str)| {
            (*name, points.iter().map(|it| it[index]).collect())
        };
        let notice = keys.iter().any(|key| store.is_left_out(*key)).then_some(
            "Some or all of this history is left out, because the cluster has more series than fit the console's memory.",
        );
        Chart {
            times_ms: (1..=grid.points as i64).map(|point| now_ms - age_s(point) * 1000).collect(),
            notices: notice.into_iter().collect(),
            series: names.iter().enumerate().map(column).collect(),
        }
    }
}
