//! What each broker holds before and after a plan.

use std::collections::BTreeMap;

use millrace_formats::types::NodeId;
use serde::Serialize;

use crate::reassignment::planner::{Layout, Move};

#[derive(Clone, Copy, Default, Serialize)]
pub struct Load {
    pub replicas: u64,
    /// The partitions of which it is the preferred leader.
    pub leaders: u64,
    pub bytes: u64,
}

impl Load {
    /// `position` is that among the replicas of the partition.
    pub fn add_replica(&mut self, position: usize, bytes: u64) {
        self.replicas += 1;
        self.leaders += u64::from(position == 0);
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

pub fn loads(layout: &Layout, moves: &[Move]) -> BTreeMap<NodeId, Load> {
    let targets: BTreeMap<_, _> = moves.iter().map(|it| (&it.partition, &it.to)).collect();
    let mut loads: BTreeMap<_, _> =
        layout.brokers.keys().map(|id| (*id, Load::default())).collect();
    for partition in &layout.partitions {
        let ids = targets.get(&partition.name).map_or(&partition.replicas, |ids| ids);
        for (position, id) in ids.iter().enumerate() {
            loads.entry(*id).or_default().add_replica(position, partition.bytes);
        }
    }
    loads
}
