//! Import cycles between the modules of a crate.

use std::collections::{BTreeMap, BTreeSet};

use crate::imports::imports;
use crate::modules::Module;
use crate::tokens::without_tests;
use crate::tree::SourceTree;

/// A pool hands out buffers, which return themselves to it.
const EXEMPT: &str = "engine/io/src/memory/";

/// For each module, the modules of the same crate that it imports.
type ImportGraph<'t> = BTreeMap<&'t str, BTreeSet<&'t str>>;

/// Groups of modules below `scopes` that import each other, directly or through others. Each group is one line with a
/// shortest cycle. Code under `#[cfg(test)]` is ignored.
pub fn import_cycles(
    tree: &SourceTree,
    modules: &BTreeMap<String, Module>,
    scopes: &[&str],
) -> Vec<String> {
    let in_scope = |path: &str| {
        scopes.iter().any(|scope| path.starts_with(scope)) && !path.starts_with(EXEMPT)
    };
    let files: BTreeMap<_, _> =
        modules.iter().map(|(path, it)| ((&it.root, it.names.join("::")), path.as_str())).collect();
    let mut graph = ImportGraph::new();
    for source in tree.sources.iter().filter(|source| in_scope(&source.path)) {
        let Some(Module { root, names }) = modules.get(&source.path) else { continue };
        for (_, path) in imports(&without_tests(&source.tokens), names) {
            let path = match path.strip_prefix(&["crate"]) {
                Some(path) => path.to_vec(),
                // A child module. The path into another crate leads to this module itself.
                None => names.iter().map(String::as_str).chain(path).collect(),
            };
            let mut prefixes = (0..=path.len()).rev().map(|end| path[..end].join("::"));
            let file = prefixes.find_map(|prefix| files.get(&(root, prefix)));
            graph.entry(&source.path).or_default().extend(file.filter(|it| **it != source.path));
        }
    }
    let mut reported = BTreeSet::new();
    let mut cycles = Vec::new();
    for start in graph.keys() {
        if reported.contains(start) {
            continue;
        }
        if let Some(cycle) = shortest_cycle(&graph, start) {
            reported.extend(cycle.iter().copied());
            cycles.push(format!("{} > {start}", cycle.join(" > ")));
        }
    }
    cycles
}

/// Returns the modules of a shortest cycle through `start`, beginning with `start`.
fn shortest_cycle<'t>(graph: &ImportGraph<'t>, start: &'t str) -> Option<Vec<&'t str>> {
    let mut paths = std::collections::VecDeque::from([vec![start]]);
    let mut visited = BTreeSet::new();
    while let Some(path) = paths.pop_front() {
        for next in graph.get(path[path.len() - 1]).into_iter().flatten() {
            if *next == start {
                return Some(path);
            }
            if visited.insert(*next) {
                let mut longer = path.clone();
                longer.push(next);
                paths.push_back(longer);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortest_cycle_is_found() {
        let graph = ImportGraph::from([
            ("a", BTreeSet::from(["b"])),
            ("b", BTreeSet::from(["c", "d"])),
            ("c", BTreeSet::from(["a"])),
            ("d", BTreeSet::from(["c"])),
            ("e", BTreeSet::from(["a"])),
        ]);
        assert_eq!(shortest_cycle(&graph, "a"), Some(vec!["a", "b", "c"]));
        assert_eq!(shortest_cycle(&graph, "e"), None);
    }
}
