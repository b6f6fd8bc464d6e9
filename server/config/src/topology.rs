//! The processors that this process may use, with their cores and NUMA nodes, and the choice of one for each shard.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A logical processor: a core, or one of its hyperthreads.
#[derive(Debug, Clone, Copy)]
struct Processor {
    id: usize,
    node: usize,
    /// How many allowed processors of the same core have a lower id.
    rank: usize,
}

/// The allowed processors, in the order of their ids.
#[derive(Debug)]
pub struct Topology(Vec<Processor>);

/// Parses a list of the kernel, such as `0-3,8`.
fn parse_list(list: &str) -> Vec<usize> {
    let ranges = list.split(',').filter_map(|range| {
        let range = range.trim_ascii();
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    });
    ranges.flatten().map(usize::from).collect()
}

impl Topology {
    pub fn detect() -> Self {
        Self::read(|path| std::fs::read_to_string(path).unwrap_or_default())
    }

    /// `read` returns the content of a file, or nothing. Without `/sys`, every processor is a core of the same node.
    fn read(read: impl Fn(&str) -> String) -> Self {
        let list = |path: &str| parse_list(&read(&format!("/sys/devices/system/{path}")));
        let status = read("/proc/self/status");
        let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        let (mut allowed, online) = (parse_list(allowed.unwrap_or_default()), list("cpu/online"));
        allowed.retain(|id| online.is_empty() || online.contains(id));
        let mut nodes = BTreeMap::new();
        for node in list("node/online") {
            nodes.extend(list(&format!("node/node{node}/cpulist")).iter().map(|id| (*id, node)));
        }
        let processor = |&id: &usize| {
            let siblings = list(&format!("cpu/cpu{id}/topology/thread_siblings_list"));
            let rank = siblings.iter().filter(|it| **it < id && allowed.contains(it)).count();
            Processor { id, node: nodes.get(&id).copied().unwrap_or_default(), rank }
        };
        Self(allowed.iter().map(processor).collect())
    }

    pub const fn processors(&self) -> usize {
        self.0.len()
    }

    fn cores(&self) -> usize {
        self.0.iter().filter(|processor| processor.rank == 0).count()
    }

    /// How many cores the defaults count if `usable` processors may be busy. All further hyperthreads together count as the core
    /// that gets no shard.
    pub fn counted_cores(&self, usable: usize) -> usize {
        if self.0.is_empty() { usable } else { usable.min(self.cores() + 1) }
    }

    /// The processors to choose from, by node, the best last. Cores are shared only as far as necessary, and evenly over the nodes.
    /// The first processor is left out if possible, because interrupts usually go there.
    fn candidates(&self, shards: usize) -> Vec<Vec<usize>> {
        let mut seen = BTreeMap::new();
        let mut ordered = Vec::from_iter(self.0.iter().skip(usize::from(shards < self.cores())));
        ordered.reverse();
        let mut ordered = Vec::from_iter(ordered.into_iter().map(|it| {
            let turn = seen.entry((it.rank, it.node)).and_modify(|turn| *turn += 1).or_insert(0);
            (it.rank, *turn, it.node, it.id)
        }));
        ordered.sort_unstable();
        ordered.truncate(shards.max(self.cores() - 1));
        let mut nodes = BTreeMap::<_, Vec<_>>::new();
        for (.., node, id) in ordered.into_iter().rev() {
            nodes.entry(node).or_default().push(id);
        }
        nodes.into_values().collect()
    }

    /// The processor of each shard. The shards of a log directory commit together, so they get one node if any has room for all.
    ///
    /// Returns `None` for more shards than processors, and for a single shard that the kernel could move away from other processes.
    pub fn choose(&self, shards: usize, log_dirs: usize) -> Option<Vec<usize>> {
        if shards > self.processors() || (shards == 1 && self.processors() > 1) {
            return None;
        }
        let (mut nodes, mut chosen) = (self.candidates(shards), vec![0; shards]);
        let of_dir = |dir| Vec::from_iter((dir..shards).step_by(log_dirs));
        let mut dirs = Vec::from_iter((0..log_dirs).map(of_dir));
        for may_split in [false, true] {
            for unplaced in &mut dirs {
                while !unplaced.is_empty()
                    && let Some(free) = nodes.iter_mut().max_by_key(|free| free.len())
                    && (may_split || free.len() >= unplaced.len())
                {
                    let count = free.len().min(unplaced.len());
                    for (shard, id) in unplaced.drain(..count).zip(free.drain(free.len() - count..))
                    {
                        chosen[shard] = id;
                    }
                }
            }
        }
        Some(chosen)
    }
}

impl fmt::Display for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = BTreeSet::from_iter(self.0.iter().map(|processor| processor.node)).len();
        write!(f, "processors: {}, cores: {}, NUMA nodes: {nodes}", self.processors(), self.cores())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Machine {
        processors: usize,
        core_of: fn(usize) -> usize,
        nodes: &'static [&'static str],
    }

    // The numbering of two real machines, as the util-linux project has recorded it in `tests/expected/lscpu/`.
    /// `lscpu-x86_64-epyc_7451`: two sockets of 24 cores.
    const EPYC: Machine = Machine {
        processors: 96,
        core_of: |id| id % 48,
        nodes: &[
            "0-5,48-53",
            "6-11,54-59",
            "12-17,60-65",
            "18-23,66-71",
            "24-29,72-77",
            "30-35,78-83",
            "36-41,84-89",
            "42-47,90-95",
        ],
    };
    /// `lscpu-ppc64-POWER7-64cpu`: four adjacent threads in each core, and a node without processors.
    const POWER7: Machine = Machine { processors: 64, core_of: |id| id / 4, nodes: &["0-63", ""] };
    /// Constructed: two nodes whose processors alternate, without hyperthreads.
    const ALTERNATING: Machine =
        Machine { processors: 8, core_of: |id| id, nodes: &["0,2,4,6", "1,3,5,7"] };

    impl Machine {
        fn topology(&self, allowed: &str) -> Topology {
            let mut files = BTreeMap::from([
                (
                    "/proc/self/status".to_owned(),
                    format!("Name:\tx\nCpus_allowed_list:\t{allowed}"),
                ),
                ("cpu/online".to_owned(), format!("0-{}", self.processors - 1)),
                ("node/online".to_owned(), format!("0-{}", self.nodes.len() - 1)),
            ]);
            for (node, list) in self.nodes.iter().enumerate() {
                files.insert(format!("node/node{node}/cpulist"), (*list).to_owned());
            }
            for id in 0..self.processors {
                let same =
                    (0..self.processors).filter(|it| (self.core_of)(*it) == (self.core_of)(id));
                let list = Vec::from_iter(same.map(|it| it.to_string())).join(",");
                files.insert(format!("cpu/cpu{id}/topology/thread_siblings_list"), list);
            }
            Topology::read(|path| {
                files[path.trim_start_matches("/sys/devices/system/")].clone() + "\n"
            })
        }

        /// How many nodes the shards of each log directory use.
        fn nodes_used(&self, shards: usize, log_dirs: usize) -> Vec<usize> {
            let chosen = self.topology("0-255").choose(shards, log_dirs).unwrap();
            let node = |id| self.nodes.iter().position(|list| parse_list(list).contains(id));
            let of_dir =
                |dir| BTreeSet::from_iter(chosen[dir..].iter().step_by(log_dirs).map(node));
            (0..log_dirs).map(|dir| of_dir(dir).len()).collect()
        }
    }

    #[test]
    fn hyperthreads_get_no_shards_by_default() {
        for (machine, allowed, usable, shards) in [
            (EPYC, "0-95", 96, 48),
            (EPYC, "0-95", 4, 3),
            (EPYC, "0-3,48-51", 8, 4),
            (EPYC, "48-55", 8, 7),
            (POWER7, "0-63", 64, 16),
            (ALTERNATING, "0-7", 8, 7),
        ] {
            assert_eq!(machine.topology(allowed).counted_cores(usable) - 1, shards, "{allowed}");
        }
        assert_eq!(EPYC.topology("0-255").to_string(), "processors: 96, cores: 48, NUMA nodes: 8");
    }

    #[test]
    fn shards_share_cores_only_if_all_are_taken() {
        for machine in [EPYC, POWER7, ALTERNATING] {
            let topology = machine.topology("0-255");
            for shards in 2..=machine.processors {
                for log_dirs in 1..=shards.min(9) {
                    let chosen = BTreeSet::from_iter(topology.choose(shards, log_dirs).unwrap());
                    let cores = BTreeSet::from_iter(chosen.iter().copied().map(machine.core_of));
                    assert_eq!((chosen.len(), cores.len()), (shards, shards.min(topology.cores())));
                }
            }
        }
    }

    #[test]
    fn shards_of_a_log_directory_use_as_few_nodes_as_possible() {
        for shards in [8, 31, 48, 63, 96] {
            assert_eq!(EPYC.nodes_used(shards, 8), [1; 8], "{shards}");
        }
        assert_eq!(EPYC.nodes_used(48, 2), [4, 4]);
        assert_eq!(EPYC.nodes_used(7, 1), [2]);
        assert_eq!(ALTERNATING.nodes_used(4, 1), [1]);
        assert_eq!(ALTERNATING.nodes_used(7, 2), [1, 1]);
    }

    #[test]
    fn shards_get_the_last_processors_if_nothing_else_is_known() {
        let only = |list: &str| Topology::read(|_| format!("Cpus_allowed_list:\t{list}\n"));
        assert_eq!(only("3-5").choose(3, 1), Some(vec![3, 4, 5]));
        assert_eq!(only("2-5").choose(2, 1), Some(vec![4, 5]));
        assert_eq!(only("4").choose(1, 1), Some(vec![4]));
        for (list, shards) in [("0-1", 1), ("", 1), ("0", 2)] {
            assert_eq!(only(list).choose(shards, 1), None);
        }
        assert_eq!(only("").counted_cores(6), 6);
    }
}
