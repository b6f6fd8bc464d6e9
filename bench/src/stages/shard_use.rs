//! Which shards a broker uses during a run, from `/v1/shards`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::http;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ShardSample {
    /// On the time axis of the run, which starts with its warm-up.
    #[serde(default)]
    pub at_s: f64,
    pub active: u16,
    /// The part of a core that each shard uses, without the zeros at the end.
    pub loads: Vec<f64>,
    /// By reason, since the previous sample. The broker counts from its start.
    pub moved_partitions: BTreeMap<String, u64>,
}

#[derive(Default)]
pub struct ShardSampler {
    pub samples: Vec<ShardSample>,
    totals: Option<BTreeMap<String, u64>>,
}

impl ShardSampler {
    /// Returns `false` if the broker does not answer, as releases before 0.6 do not.
    pub fn take(&mut self, address: &str, at_s: f64) -> bool {
        let body = http::get(address, "/v1/shards").unwrap_or_default();
        serde_json::from_slice(&body).map(|sample| self.add(sample, at_s)).is_ok()
    }

    fn add(&mut self, mut sample: ShardSample, at_s: f64) {
        let totals = std::mem::take(&mut sample.moved_partitions);
        for (reason, before) in self.totals.iter().flatten() {
            let moved = totals.get(reason).map_or(0, |total| total.saturating_sub(*before));
            sample.moved_partitions.extend((moved > 0).then(|| (reason.clone(), moved)));
        }
        self.totals = Some(totals);
        sample.loads.truncate(sample.loads.iter().rposition(|it| *it > 0.0).map_or(0, |at| at + 1));
        self.samples.push(ShardSample { at_s: (at_s * 1e3).round() / 1e3, ..sample });
    }
}

/// Adds the samples of another run, whose time axis starts at `offset_s`.
pub fn append(all: &mut Vec<ShardSample>, more: &[ShardSample], offset_s: f64) {
    all.extend(more.iter().map(|it| ShardSample { at_s: it.at_s + offset_s, ..it.clone() }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_have_only_new_moves_and_shards_up_to_the_last_busy_one() {
        let mut sampler = ShardSampler::default();
        for (at_s, saturated) in [(0.0, 4), (0.25, 4), (0.5, 7)] {
            let moved_partitions = [("packed".into(), 2), ("saturated".into(), saturated)].into();
            let loads = vec![0.9, 0.0, 0.1, 0.0];
            sampler.add(ShardSample { at_s: 0.0, active: 3, loads, moved_partitions }, at_s);
        }
        let moves = Vec::from_iter(sampler.samples.iter().map(|it| it.moved_partitions.clone()));
        assert_eq!(moves, [[].into(), [].into(), [("saturated".to_owned(), 3)].into()]);
        assert_eq!(sampler.samples[2].loads, [0.9, 0.0, 0.1]);
    }
}
