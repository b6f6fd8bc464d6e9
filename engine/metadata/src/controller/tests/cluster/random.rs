//! Random failures and requests at each kind of `metadata.version`. The harness checks that a broker which reads the records gets the
//! controller's image.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use millrace_formats::splitmix::SplitMix64;
use millrace_formats::types::NodeId;

use super::{Cluster, MIN_ISR, UNCLEAN, log_dir, topic};
use crate::MetadataImage;
use crate::controller::call::{AssignLogDir, ElectLeaders, UnregisterBroker};
use crate::controller::cluster_calls::AssignReplicasToDirs;
use crate::features::{ELR_VERSION, METADATA_VERSION};
use crate::topics::{NO_LEADER, PartitionImage};

const BROKERS: NodeId = 5;
const PARTITIONS: i32 = 4;

struct Dice(SplitMix64);

impl Dice {
    fn below(&mut self, bound: i32) -> i32 {
        i32::try_from(self.0.next_u64() % u64::from(bound.unsigned_abs())).unwrap()
    }

    fn is_one_in(&mut self, count: i32) -> bool {
        self.below(count) == 0
    }
}

fn step(cluster: &mut Cluster, dice: &mut Dice, allows_loss: bool) {
    let (id, index) = (1 + dice.below(BROKERS), dice.below(PARTITIONS));
    let dir = log_dir(id, dice.below(2).unsigned_abs());
    let partition = cluster.host.image.topics.partition(cluster.at(index)).unwrap().clone();
    let is_registered = cluster.epoch(id) >= 0;
    match dice.below(24) {
        0 => cluster.kill(id),
        1 | 2 => drop(cluster.register(id, dice.is_one_in(2))),
        3 if is_registered => {
            cluster.beat(id, |call| call.want_shut_down = true);
        }
        4 if is_registered => {
            cluster.beat(id, |call| call.offline_log_dirs = vec![dir]);
        }
        5 if is_registered => {
            cluster.beat(id, |call| call.cordoned_log_dirs = Some(vec![dir]));
        }
        6 => cluster.run(500, &[]),
        7 => cluster.fail_over(),
        8 => {
            let replicas: Vec<_> = (0..=dice.below(3)).map(|n| (id + n) % BROKERS + 1).collect();
            cluster.reassign(index, Some(&replicas));
        }
        9 => drop(cluster.reassign(index, None)),
        10 => {
            let election_type = i8::from(allows_loss && dice.is_one_in(2));
            cluster.host.call(ElectLeaders { election_type, partitions: None }).unwrap();
        }
        11 if dice.is_one_in(4) => drop(cluster.host.call(UnregisterBroker { broker_id: id })),
        12 if dice.is_one_in(4) => {
            cluster.configure_topic(MIN_ISR, &(1 + dice.below(3)).to_string());
            cluster.configure_topic(UNCLEAN, &(allows_loss && dice.is_one_in(2)).to_string());
        }
        13 => {
            let replicas = vec![AssignLogDir { partition: cluster.at(index), log_dir: dir }];
            let broker_epoch = cluster.epoch(id);
            drop(cluster.host.call(AssignReplicasToDirs { broker_id: id, broker_epoch, replicas }));
        }
        14..=18 => {
            let mut isr = partition.replicas.clone();
            isr.retain(|id| cluster.host.image.cluster.is_active(*id) && !dice.is_one_in(6));
            cluster.alter(partition.leader, cluster.isr_change(index, &isr));
        }
        _ if is_registered => {
            cluster.beat(id, |_| {});
        }
        _ => {}
    }
}

fn check_partition(image: &MetadataImage, it: &PartitionImage) {
    let distinct = |ids: &[NodeId]| ids.iter().collect::<BTreeSet<_>>().len() == ids.len();
    let candidates = [&it.isr[..], &it.elr[..]].concat();
    assert!(!it.replicas.is_empty() && distinct(&it.replicas) && distinct(&candidates));
    let moving = it.adding_replicas.iter().chain(&it.removing_replicas);
    assert!(candidates.iter().chain(moving).all(|id| it.replicas.contains(id)));
    if !image.features.has_eligible_leader_replicas() {
        assert!(!it.isr.is_empty() && it.elr.is_empty() && it.last_known_elr.is_empty());
    }
    let can_lead = |id: &NodeId| {
        let broker = image.cluster.broker(*id);
        broker.is_some_and(|b| b.is_active() && b.is_online(it.directory_on(*id).unwrap()))
    };
    if it.leader == NO_LEADER {
        let complete = if it.isr.is_empty() { &it.elr } else { &it.isr };
        assert!(!complete.iter().any(can_lead), "a clean election is possible");
    } else {
        assert!(can_lead(&it.leader) && it.isr.contains(&it.leader));
        assert!(it.last_known_elr.is_empty());
    }
}

fn check_change(old: &PartitionImage, new: &PartitionImage, allows_loss: bool) {
    assert!(new == old || new.partition_epoch > old.partition_epoch);
    assert!(new.leader_epoch >= old.leader_epoch);
    if new.leader == old.leader {
        return;
    }
    assert!(new.leader_epoch > old.leader_epoch);
    // The change that completes a reassignment can add the next leader to the ISR.
    let completes = old.is_reassigning() && new.replicas == wanted(old) && old.leader != NO_LEADER;
    let was_complete = old.isr.contains(&new.leader) || old.elr.contains(&new.leader);
    let is_last_known = old.last_known_elr == [new.leader] && new.leader_recovering;
    assert!(new.leader == NO_LEADER || was_complete || completes || is_last_known || allows_loss);
}

fn wanted(partition: &PartitionImage) -> Vec<NodeId> {
    let replicas = partition.replicas.iter().copied();
    replicas.filter(|id| !partition.removing_replicas.contains(id)).collect()
}

#[test]
fn random_histories_keep_the_invariants_of_partitions() {
    let levels = [(7, 0), (12, 0), (17, 0), (23, 1), (30, 1), (33, 0), (33, 1)];
    let mut elections = 0;
    for (seed, (level, elr)) in (0..56).zip(levels.into_iter().cycle()) {
        let (mut dice, allows_loss) = (Dice(SplitMix64::new(seed)), seed % 2 == 0);
        let mut cluster = Cluster::new(&[(METADATA_VERSION, level), (ELR_VERSION, elr)], BROKERS);
        cluster.host.create(topic("t", PARTITIONS, 3)).unwrap();
        cluster.configure_topic(MIN_ISR, "2");
        for number in 0..300 {
            let before = cluster.host.image.topics.by_name("t").unwrap().clone();
            step(&mut cluster, &mut dice, allows_loss);
            let after = cluster.host.image.topics.by_name("t").unwrap();
            for (old, new) in before.partitions.iter().zip(&after.partitions) {
                let checked = catch_unwind(AssertUnwindSafe(|| {
                    check_partition(&cluster.host.image, new);
                    check_change(old, new, allows_loss);
                }));
                assert!(checked.is_ok(), "seed {seed}, step {number}: {old:?} became {new:?}");
                elections += usize::from(new.leader >= 0 && new.leader != old.leader);
            }
        }
    }
    assert!(elections > 400, "{elections}");
}
