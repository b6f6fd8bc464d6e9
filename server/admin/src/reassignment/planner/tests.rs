//! Properties of the plans for random layouts, and examples.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

const MIB: u64 = 1 << 20;
const ROOMY: Room = Room { total: u64::MAX, largest: u64::MAX };
const BALANCE: Goal = Goal {
    replication_factor: None,
    balances: true,
    overrides: Overrides { allow_single_rack: false, allow_full_disk: false },
};

/// Brokers from 0 on, in the racks that the letters name, and topics of 50 partitions.
fn layout(racks: &str, partitions: impl IntoIterator<Item = (Vec<NodeId>, u64)>) -> Layout {
    let broker = |rack: char| Broker { rack: Some(rack.into()), room: ROOMY, ..Broker::default() };
    let partitions = (0..).zip(partitions).map(|(at, (replicas, bytes))| Partition {
        name: NamedPartition::new(&format!("t{:05}", at / 50), at % 50),
        in_sync: replicas.clone(),
        replicas,
        bytes,
    });
    Layout {
        brokers: (0..).zip(racks.chars().map(broker)).collect(),
        partitions: partitions.collect(),
    }
}

fn with_state(mut layout: Layout, id: NodeId, state: State) -> Layout {
    layout.brokers.get_mut(&id).unwrap().state = state;
    layout
}

fn applied(layout: &Layout, moves: &[Move]) -> Layout {
    let mut layout = layout.clone();
    for each in moves {
        let at = layout.partitions.binary_search_by(|it| it.name.cmp(&each.partition)).unwrap();
        layout.partitions[at].in_sync.extend(each.added());
        layout.partitions[at].replicas.clone_from(&each.to);
    }
    layout
}

/// The least and the most that an open broker has. `weight` gets a partition and the position of a replica.
fn spread(layout: &Layout, weight: fn(&Partition, usize) -> u64) -> (u64, u64) {
    let open = layout.brokers.iter().filter(|(_, broker)| broker.state == State::Open);
    let mut loads: BTreeMap<_, _> = open.map(|(id, _)| (*id, 0)).collect();
    for partition in &layout.partitions {
        for (position, id) in partition.replicas.iter().enumerate() {
            loads.entry(*id).and_modify(|load| *load += weight(partition, position));
        }
    }
    (loads.values().copied().min().unwrap_or(0), loads.values().copied().max().unwrap_or(0))
}

fn racks(layout: &Layout, ids: &[NodeId]) -> usize {
    ids.iter().map(|id| &layout.brokers[id].rack).collect::<BTreeSet<_>>().len()
}

fn any_layout() -> impl Strategy<Value = Layout> {
    let states = [State::Open; 7].into_iter().chain([State::Down, State::Barred, State::Leaving]);
    let room = prop_oneof![4 => Just(u64::MAX), 1 => 0..500 * MIB];
    let broker = (prop::sample::select(states.collect::<Vec<_>>()), room);
    ("[abc]{3,8}", prop::collection::vec(broker, 8)).prop_flat_map(|(racks, brokers)| {
        let ids: Vec<_> = (0..racks.len() as NodeId).collect();
        let replicas = prop::sample::subsequence(ids, 1..=3).prop_shuffle();
        let bytes = prop_oneof![Just(0), 0..MIB, 0..200 * MIB];
        prop::collection::vec((replicas, bytes), 0..80).prop_map(move |partitions| {
            let mut layout = layout(&racks, partitions);
            for (broker, (state, room)) in layout.brokers.values_mut().zip(&brokers) {
                (broker.state, broker.room) = (*state, Room { total: *room, largest: *room });
            }
            layout
        })
    })
}

proptest! {
    #[test]
    fn plans_respect_brokers_racks_and_disks(
        layout in any_layout(),
        replication_factor in prop::option::weighted(0.3, 1..4_usize),
        balances: bool,
    ) {
        let overrides = Overrides { allow_single_rack: true, allow_full_disk: false };
        let goal = Goal { replication_factor, balances, overrides };
        let result = plan(&layout, goal);
        prop_assert_eq!(&result, &plan(&layout, goal));
        let Ok(moves) = result else { return Ok(()) };
        let state = |id: &NodeId| layout.brokers[id].state;
        for (before, after) in layout.partitions.iter().zip(applied(&layout, &moves).partitions) {
            let distinct: BTreeSet<_> = after.replicas.iter().collect();
            prop_assert_eq!(distinct.len(), after.replicas.len());
            prop_assert_eq!(distinct.len(), replication_factor.unwrap_or(before.replicas.len()));
            prop_assert!(after.replicas.iter().all(|id| state(id) != State::Leaving));
        }
        for each in &moves {
            prop_assert!(each.added().all(|id| state(&id) == State::Open));
            prop_assert!(each.to.iter().all(|id| state(id) != State::Barred));
            let is_required = each.from.len() != each.to.len()
                || each.from.iter().any(|id| state(id) == State::Leaving);
            prop_assert!(is_required || balances);
            prop_assert!(is_required || racks(&layout, &each.to) >= racks(&layout, &each.from));
        }
        for (id, broker) in &layout.brokers {
            let arriving = moves.iter().filter(|each| each.added().any(|added| added == *id));
            prop_assert!(arriving.map(|each| each.bytes).sum::<u64>() <= broker.room.total);
        }
    }

    #[test]
    fn balanced_layout_needs_no_further_move(mut layout in any_layout()) {
        for broker in layout.brokers.values_mut() {
            (broker.state, broker.room) = (State::Open, ROOMY);
        }
        let balanced = applied(&layout, &plan(&layout, BALANCE).unwrap());
        prop_assert_eq!(plan(&balanced, BALANCE).unwrap(), []);
        let all: Vec<_> = layout.brokers.keys().copied().collect();
        for partition in &balanced.partitions {
            let possible = partition.replicas.len().min(racks(&layout, &all));
            prop_assert_eq!(racks(&layout, &partition.replicas), possible);
        }
    }

    #[test]
    fn decommission_copies_only_the_replicas_of_its_broker(mut layout in any_layout()) {
        layout.brokers.insert(8, Broker::default());
        for broker in layout.brokers.values_mut() {
            (broker.state, broker.room, broker.rack) = (State::Open, ROOMY, None);
        }
        let layout = with_state(layout, 0, State::Leaving);
        let moves = plan(&layout, Goal::default()).unwrap();
        let held = layout.partitions.iter().filter(|it| it.replicas.contains(&0)).count();
        prop_assert_eq!(moves.len(), held);
        prop_assert!(moves.iter().all(|each| each.added().count() == 1));
    }
}

#[test]
fn new_broker_gets_its_share_of_empty_partitions_and_no_more() {
    let before = layout("aaaa", (0..12).map(|at| (vec![at % 3, (at + 1) % 3], 0)));
    let moves = plan(&before, BALANCE).unwrap();
    assert_eq!(moves.iter().flat_map(Move::added).collect::<Vec<_>>(), [3; 6]);
    let after = applied(&before, &moves);
    assert_eq!(spread(&after, |_, _| 1), (6, 6));
    assert_eq!(spread(&after, |_, position| u64::from(position == 0)), (3, 3));
}

#[test]
fn bytes_count_more_than_numbers() {
    let sizes = [(0, 100), (0, 100), (1, 1), (1, 1)];
    let before = layout("aa", sizes.map(|(id, mib)| (vec![id], mib * MIB)));
    let after = applied(&before, &plan(&before, BALANCE).unwrap());
    assert_eq!(spread(&after, |it, _| it.bytes / MIB), (101, 101));
}

#[test]
fn lower_replication_factor_drops_replicas_that_lag_or_share_a_rack() {
    let mut before = layout("aabc", [(vec![0, 1, 2], 0), (vec![0, 2, 3], 0)]);
    before.partitions[1].in_sync = vec![0, 3];
    let moves = plan(&before, Goal { replication_factor: Some(2), ..Goal::default() }).unwrap();
    assert_eq!(racks(&before, &moves[0].to), 2);
    assert!(!moves[1].to.contains(&2));
    assert_eq!(moves.iter().flat_map(Move::added).count(), 0);
}

#[test]
fn impossible_and_dangerous_plans_are_refused() {
    let leaving = |racks| with_state(layout(racks, [(vec![0, 1], 10)]), 0, State::Leaving);
    let refusal = |layout: &Layout| plan(layout, Goal::default()).unwrap_err();
    let allowing = |allow_single_rack, allow_full_disk| Goal {
        overrides: Overrides { allow_single_rack, allow_full_disk },
        ..Goal::default()
    };
    assert!(matches!(refusal(&leaving("aa")), Refusal::TooFewBrokers { possible: 1, .. }));
    let cordoned = with_state(leaving("aaa"), 2, State::Barred);
    assert!(matches!(refusal(&cordoned), Refusal::TooFewBrokers { .. }));
    assert!(matches!(refusal(&leaving("abb")), Refusal::SingleRack { .. }));
    assert_eq!(plan(&leaving("abb"), allowing(true, false)).unwrap()[0].to, [2, 1]);
    let other_rack_is_down = with_state(leaving("aaab"), 3, State::Down);
    assert!(matches!(refusal(&other_rack_is_down), Refusal::SingleRack { .. }));
    let mut full = leaving("aaa");
    full.brokers.get_mut(&2).unwrap().room = Room { total: 18, largest: 9 };
    assert!(matches!(refusal(&full), Refusal::NoRoom { bytes: 10, .. }));
    assert_eq!(plan(&full, allowing(false, true)).unwrap()[0].to, [2, 1]);
}

#[test]
fn hundred_thousand_partitions_spread_to_new_brokers_with_few_moves() {
    let partitions = (0..100_000).map(|at: NodeId| {
        let replicas = (0..3).map(|rack| (at + rack) % 3 + 3 * ((at / (rack * 7 + 3)) % 8));
        let topic = u64::from(at.unsigned_abs() / 50);
        (replicas.collect(), (topic * 7_919 % 100).pow(2) * MIB)
    });
    let before = layout(&"abc".repeat(10), partitions);
    let moves = plan(&before, BALANCE).unwrap();
    let after = applied(&before, &moves);
    let weights: [fn(&Partition, usize) -> u64; 3] =
        [|it, _| it.bytes, |_, _| 1, |_, position| u64::from(position == 0)];
    for (least, most) in weights.map(|weight| spread(&after, weight)) {
        assert!(most - least <= most / 19, "{least} to {most}");
    }
    // The six new brokers need a fifth of everything.
    let total: u64 = before.partitions.iter().map(|it| 3 * it.bytes).sum();
    assert!(moves.iter().map(Move::bytes_to_copy).sum::<u64>() <= total / 100 * 22);
    assert!(moves.iter().flat_map(Move::added).count() <= 66_000);
}
