//! Finds items that only tests use. The compiler cannot: it assumes that other crates use public items.

use std::collections::{BTreeMap, BTreeSet};

use crate::tokens::{Token, without_tests};
use crate::tree::SourceTree;

/// Public items that only tests use, each with the reason.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("IDS", "the tests compare all record types with Kafka's"),
    ("SKIPPED_COMMITS_MAX", "it was released"),
    ("list_wal_files", "several test programs inspect the write-ahead log"),
    ("markdown", "a test generates the reference pages"),
    ("read_ahead_hits", "its effect cannot be observed otherwise"),
    ("replay_record", "it was released; tests use it to replay single records"),
];

/// The code for users (docs/reference/rust-api.md). Its released items stay even if the project no longer needs them.
const FOR_USERS: [&str; 6] = [
    "engine/formats/",
    "server/protocol/",
    "server/src/cli",
    "server/config/src/",
    "server/src/launch",
    "server/client/",
];

/// Keywords that begin an item with a name.
const ITEMS: [&str; 7] = ["fn", "struct", "enum", "trait", "const", "static", "type"];

/// Returns the public items that nothing outside of tests mentions.
pub fn unused_items(tree: &SourceTree) -> Vec<String> {
    let product = tree.sources.iter().filter(|source| !is_test(&source.path));
    let product: Vec<_> = product.map(|it| (&it.path, without_tests(&it.tokens))).collect();
    let mut mentions: BTreeMap<&str, usize> = BTreeMap::new();
    for (_, tokens) in &product {
        for (_, token) in tokens {
            if let Token::Word(word) = token {
                *mentions.entry(word).or_default() += 1;
            }
        }
    }
    let mut definitions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (path, tokens) in &product {
        for (line, name) in public_items(tokens) {
            definitions.entry(name).or_default().push(format!("{path}:{line}"));
        }
    }
    let (released, mut violations) = (released_names(tree), Vec::new());
    for (name, places) in &definitions {
        let is_used = mentions.get(name).is_some_and(|count| *count > places.len());
        let is_exception = EXCEPTIONS.iter().any(|(exception, _)| exception == name);
        let is_for_users = |place: &String| FOR_USERS.iter().any(|start| place.starts_with(start));
        let is_released = released.contains(name) && places.iter().all(is_for_users);
        if is_used == is_exception && (is_exception || !is_released) {
            violations.push(format!("{}: {name}", places.join(", ")));
        }
    }
    violations
}

/// The names of the items and members that releases have recorded.
fn released_names(tree: &SourceTree) -> BTreeSet<&str> {
    let lines = tree.files_ending_with("/rust-api.txt").flat_map(|file| file.text.lines());
    lines.filter_map(|line| line.split_whitespace().next()?.rsplit("::").next()).collect()
}

fn is_test(path: &str) -> bool {
    let is_product = path.contains("/src/") && !path.contains("/tests/");
    let is_tool_for_tests = [
        "engine/io/src/sim/",
        "server/src/api/simulated_broker.rs",
        "server/src/cluster/test_",
        "server/src/test_requests.rs",
        "server/tiering/src/test_log.rs",
        "server/security/src/tls/test_certificates.rs",
        "tools/fuzz/",
        "tools/tidy/",
    ]
    .iter()
    .any(|dir| path.starts_with(dir));
    !is_product || is_tool_for_tests || path.ends_with("tests.rs")
}

/// Line and name of each item that begins with `pub`.
fn public_items(tokens: &[(usize, Token)]) -> Vec<(usize, &str)> {
    let mut items = Vec::new();
    for (at, (line, token)) in tokens.iter().enumerate() {
        if !token.is("pub") {
            continue;
        }
        // Between `pub` and the keyword there may be `(super)`, `async`, `const` and `unsafe`.
        let next = tokens.iter().skip(at + 1).take(6).collect::<Vec<_>>();
        let keyword = next.windows(2).find_map(|pair| match pair {
            [(_, keyword), (_, Token::Word(name))]
                if ITEMS.iter().any(|item| keyword.is(item)) && name != "fn" =>
            {
                Some(name.as_str())
            }
            _ => None,
        });
        items.extend(keyword.map(|name| (*line, name)));
    }
    items
}
