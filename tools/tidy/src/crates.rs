//! The dependencies between crates that Cargo would allow, but the design does not.

use std::collections::BTreeMap;

use crate::tree::SourceTree;

/// A crate depends only on crates of its own top-level folder, and of earlier ones.
const FOLDERS: [&str; 4] = ["engine", "server", "tools", "bench"];
/// What a client may depend on. It knows nothing about the broker.
const OF_CLIENTS: &[&str] = &[
    "engine/formats",
    "server/admin",
    "server/client",
    "server/protocol",
    "server/security",
    "server/version",
];
/// Further crates that depend only on those.
const CLIENTS: [&str; 3] = ["bench", "server/console", "server/store"];
/// Only these link the server, or the simulated `Env`.
const WITH_SERVER: [&str; 3] = ["tools/fuzz", "tools/releases/api", "tools/simulator"];

/// Returns the folder and the manifest of each crate.
pub fn manifests(tree: &SourceTree) -> impl Iterator<Item = (&str, &str)> {
    let files = tree.files_ending_with("/Cargo.toml");
    files.map(|file| (file.path.trim_end_matches("/Cargo.toml"), file.text.as_str()))
}

fn may_depend(from: &str, on: &str) -> bool {
    let rank = |dir: &str| FOLDERS.iter().position(|folder| dir.starts_with(folder));
    let is_client = CLIENTS.contains(&from) || OF_CLIENTS.contains(&from);
    rank(on) <= rank(from)
        && (!is_client || OF_CLIENTS.contains(&on))
        && (on != "server" && !WITH_SERVER.contains(&on) || WITH_SERVER.contains(&from))
}

/// Finds forbidden dependencies. Those of tests do not count, nor does the simulator as an option.
pub fn check_dependencies(tree: &SourceTree) -> Vec<String> {
    let named = manifests(tree).filter_map(|(dir, text)| Some((text.split('"').nth(1)?, dir)));
    let folders: BTreeMap<_, _> = named.collect();
    assert_eq!(folders.get("millrace"), Some(&"server"));
    let mut violations = Vec::new();
    for (dir, text) in manifests(tree) {
        let lines = text.lines().skip_while(|line| *line != "[dependencies]").skip(1);
        for line in lines.take_while(|line| !line.starts_with('[')) {
            let name = line.split(['.', ' ']).next().unwrap_or_default();
            let is_forbidden = folders.get(name).is_some_and(|on| !may_depend(dir, on));
            let is_option =
                dir == "tools" && name == "millrace-simulator" && line.contains("optional");
            let simulates = line.contains("\"simulation\"") && !WITH_SERVER.contains(&dir);
            if is_forbidden && !is_option || simulates {
                violations.push(format!("{dir}/Cargo.toml: depends on {name}"));
            }
        }
    }
    violations
}

#[test]
fn upward_dependencies_are_forbidden() {
    for (from, on) in [
        ("server/console", "tools/offline"),
        ("tools", "server"),
        ("tools", "tools/simulator"),
        ("bench", "engine"),
    ] {
        assert!(!may_depend(from, on), "{from} on {on}");
    }
}
