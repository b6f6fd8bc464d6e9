//! Chooses the partitions that leave a shard.

use std::cmp::Reverse;

use millrace_formats::types::TopicPartition;

use crate::shard::handover::call::MeasuredWork;

/// A partition and its estimated cost.
pub(super) type Costed = (TopicPartition, u64);

/// Partitions pause together, each for a write of its own. So few of those with traffic move at a time.
const WORKING_MAX: usize = 4;
/// On a saturated shard, a move mostly waits for its iterations, however many partitions it has.
const URGENT_WORKING_MAX: usize = 32;
const TOGETHER_MAX: usize = 256;

/// Chooses about this share of a shard's work, or nothing if no choice comes near it. Requests mostly name partitions of one topic, so
/// topics stay whole if they can. Otherwise similar partitions alternate between the shards: a client that takes them in turn would
/// leave one shard idle while all its requests wait for the other.
pub(super) fn select(measured: &MeasuredWork, share: f64) -> Vec<Costed> {
    let wanted = (measured.total as f64 * share) as u64;
    let sum = |partitions: &[Costed]| partitions.iter().map(|(_, work)| work).sum::<u64>();
    let mut topics = Vec::from_iter(measured.movable.chunk_by(|a, b| a.0.topic_id == b.0.topic_id));
    topics.sort_by_key(|topic| Reverse(sum(topic)));
    let (mut chosen, mut taken, mut others) = (Vec::new(), 0, Vec::new());
    let (enough, most) = (wanted - wanted / 8, wanted + wanted / 8);
    for topic in topics {
        if sum(topic) > 0 && taken < enough && taken + sum(topic) <= most {
            taken += sum(topic);
            chosen.extend_from_slice(topic);
        } else {
            others.push(topic);
        }
    }
    let mut smallest: Option<Costed> = None;
    let nearly = if taken < enough { wanted - wanted / 32 } else { 0 };
    for topic in others {
        let mut working = Vec::from_iter(topic.iter().copied().filter(|(_, work)| *work > 0));
        let largest = working.iter().map(|(_, work)| *work).max().unwrap_or(0);
        working.sort_by_key(|(id, work)| {
            ((largest / work).ilog2(), id.partition.cast_unsigned().reverse_bits())
        });
        for partition in working {
            if taken + partition.1 / 2 < nearly && taken + partition.1 <= most {
                taken += partition.1;
                chosen.push(partition);
            } else if smallest.is_none_or(|(_, work)| partition.1 < work) {
                smallest = Some(partition);
            }
        }
    }
    // Up to twice as much as is wanted would still make the two shards more even.
    if let Some(partition) =
        smallest.filter(|(_, work)| 2 * taken < wanted && 2 * (taken + work) <= 3 * wanted)
    {
        taken += partition.1;
        chosen.push(partition);
    }
    if 5 * taken < wanted { Vec::new() } else { chosen }
}

/// For a shard whose partitions are too large for [`select`]: one of them, and those of `other` that it gets in return.
pub(super) fn exchange(
    measured: &MeasuredWork,
    share: f64,
    other: &MeasuredWork,
) -> Option<(Costed, Vec<Costed>)> {
    let wanted = (measured.total as f64 * share) as u64;
    let fits = |(_, work): &&Costed| *work > wanted && 2 * work <= measured.total;
    let large = *measured.movable.iter().filter(fits).min_by_key(|(_, work)| work)?;
    let small = select(other, (large.1 - wanted) as f64 / other.total.max(1) as f64);
    let net = large.1.saturating_sub(small.iter().map(|(_, work)| work).sum());
    (wanted / 2..=3 * wanted / 2).contains(&net).then_some((large, small))
}

/// Divides partitions into those that move together.
pub(super) fn in_groups(partitions: &[Costed], is_urgent: bool) -> Vec<&[Costed]> {
    let working_max = if is_urgent { URGENT_WORKING_MAX } else { WORKING_MAX };
    let (mut working, mut count) = (0, 1);
    let is_together = |last: &Costed, next: &Costed| {
        working += usize::from(last.1 > 0);
        count += 1;
        let fits = working + usize::from(next.1 > 0) <= working_max && count <= TOGETHER_MAX;
        if !fits {
            (working, count) = (0, 1);
        }
        fits
    };
    partitions.chunk_by(is_together).collect()
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::Uuid;

    use super::*;

    fn measured(topics: &[&[u64]]) -> MeasuredWork {
        let mut movable = Vec::new();
        for (topic, partitions) in (0..).zip(topics) {
            let id = |partition| TopicPartition { topic_id: Uuid(topic), partition };
            movable.extend((0..).map(id).zip(partitions.iter().copied()));
        }
        MeasuredWork { total: movable.iter().map(|(_, work)| work).sum(), movable }
    }

    fn half_of(topics: &[&[u64]]) -> Vec<(u128, i32)> {
        select(&measured(topics), 0.5).iter().map(|(id, _)| (id.topic_id.0, id.partition)).collect()
    }

    #[test]
    fn topics_stay_whole_unless_that_leaves_the_shards_uneven() {
        assert_eq!(half_of(&[&[100, 100, 0], &[100, 110], &[0]]), [(1, 0), (1, 1)]);
        assert_eq!(half_of(&[&[100, 100, 100, 100], &[0]]), [(0, 0), (0, 2)]);
        assert_eq!(half_of(&[&[100, 130]]), [(0, 0)]);
    }

    #[test]
    fn similar_partitions_are_divided_evenly_and_alternate() {
        let mut chosen = half_of(&[&[110, 115, 110, 90, 110, 95, 105, 90, 110, 100, 90, 95]]);
        chosen.sort_unstable();
        assert_eq!(chosen, [0, 2, 4, 6, 8, 10].map(|partition| (0, partition)));
    }

    #[test]
    fn single_hot_partition_stays() {
        assert_eq!(half_of(&[&[1_000], &[10, 10]]), []);
        assert_eq!(half_of(&[&[1_000], &[100, 100]]), [(1, 0), (1, 1)]);
        assert_eq!(half_of(&[&[0, 0]]), []);
    }

    #[test]
    fn large_partition_is_exchanged_for_small_ones() {
        let works = |own: &[u64], other: &[u64]| {
            let (large, small) = exchange(&measured(&[own]), 0.25, &measured(&[other]))?;
            Some((large.1, Vec::from_iter(small.iter().map(|(_, work)| *work))))
        };
        assert_eq!(works(&[500, 400], &[90; 5]), Some((400, vec![90, 90])));
        assert_eq!([works(&[500, 400], &[450]), works(&[900], &[90; 5])], [None, None]);
    }

    #[test]
    fn few_working_partitions_pause_together() {
        let all = measured(&[&[1; 9], &[0; 600]]).movable;
        assert_eq!(
            Vec::from_iter(in_groups(&all, false).iter().map(|it| it.len())),
            [4, 4, 256, 256, 89]
        );
    }
}
