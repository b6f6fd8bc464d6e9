//! Rules for documents and other text files.

use std::collections::BTreeSet;

use crate::crates::manifests;
use crate::tree::{File, SourceTree};

/// The document with the code map.
const CODE_MAP: &str = "docs/internals/architecture.md";

/// Finds crates that are missing in the code map, and paths in it that do not exist.
pub fn check_code_map(tree: &SourceTree) -> Vec<String> {
    let map = tree.text(CODE_MAP);
    let mut violations = Vec::new();
    let mut named = BTreeSet::new();
    for (line, span) in inline_code(map) {
        let top = span.split('/').next().unwrap_or_default();
        let looks_like_path = ["engine", "server", "bench", "tools", "docs"].contains(&top);
        if !looks_like_path || span.contains([' ', '*', '<', '{']) {
            continue;
        }
        let path = span.split(':').next().unwrap_or_default().trim_end_matches('/');
        named.insert(path.to_owned());
        if !tree.exists(path) {
            violations.push(format!("{CODE_MAP}:{line}: {path} does not exist"));
        }
    }
    let missing = manifests(tree).filter(|(dir, _)| !named.contains(*dir));
    violations.extend(missing.map(|(dir, _)| format!("{CODE_MAP}: the crate {dir} is missing")));
    violations
}

/// Returns the inline code of a document with line numbers.
fn inline_code(text: &str) -> Vec<(usize, &str)> {
    let mut out = Vec::new();
    for (line, content) in prose_lines(text) {
        out.extend(content.split('`').skip(1).step_by(2).map(|span| (line, span)));
    }
    out
}

/// Returns the lines outside of fenced blocks, numbered from 1.
pub fn prose_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_fenced = false;
    text.lines().enumerate().filter_map(move |(index, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_fenced ^= is_fence;
        (!is_fence && !is_fenced).then_some((index + 1, line))
    })
}

/// Finds documents that do not start with their only title.
pub fn check_titles(tree: &SourceTree) -> Vec<String> {
    let wrong = |file: &&File| {
        let titles = prose_lines(&file.text).filter(|(_, line)| line.starts_with("# ")).count();
        titles != 1 || !file.text.starts_with("# ")
    };
    tree.files_ending_with(".md").filter(wrong).map(|file| file.path.clone()).collect()
}

/// Finds notes about unfinished work that do not name an issue.
pub fn check_todos(tree: &SourceTree) -> Vec<String> {
    // Concatenated, so that this file does not violate the rule itself.
    let marks = [["TO", "DO"].concat(), ["FIX", "ME"].concat()];
    let mut violations = Vec::new();
    each_line(tree, |file, line, content| {
        for mark in &marks {
            for (at, _) in content.match_indices(mark.as_str()) {
                let after = content.get(at + mark.len()..).unwrap_or_default();
                let before = content.get(..at).unwrap_or_default();
                let is_word = !before.ends_with(|c: char| c.is_alphanumeric() || c == '_')
                    && !after.starts_with(|c: char| c.is_alphanumeric() || c == '_');
                let number = after.trim_start_matches(['(', ' ']).strip_prefix('#');
                let has_issue = number.is_some_and(|n| n.starts_with(|c: char| c.is_ascii_digit()));
                if is_word && !has_issue {
                    violations.push(format!("{file}:{line}: {mark} without an issue"));
                }
            }
        }
    });
    violations
}

/// Finds paths of a particular machine and hosts of package registries.
pub fn check_machine_specific_paths(tree: &SourceTree) -> Vec<String> {
    let marks = [
        ["/wo", "rk/"],
        ["/ro", "ot/"],
        ["/ho", "me/"],
        ["/Us", "ers/"],
        ["/tm", "p/w/"],
        ["crates", ".io/"],
        ["registry.", "npmjs"],
        ["py", "pi.org"],
        ["python", "hosted"],
        ["repo.", "maven"],
        ["repo1.", "maven"],
    ]
    .map(|parts| parts.concat());
    // Cargo writes the index of the public registry to every lock file.
    let index = ["registry+https://github.com/rust-lang/", "crates", ".io-index"].concat();
    let mut violations = Vec::new();
    each_line(tree, |file, line, content| {
        let rest = content.replace(&index, "");
        for mark in marks.iter().filter(|mark| rest.contains(mark.as_str())) {
            violations.push(format!("{file}:{line}: {mark}"));
        }
    });
    violations
}

fn each_line(tree: &SourceTree, mut each: impl FnMut(&str, usize, &str)) {
    // The text of the licence is not ours.
    for file in tree.files.iter().filter(|file| file.path != "LICENSE") {
        for (index, content) in file.text.lines().enumerate() {
            each(&file.path, index + 1, content);
        }
    }
}
