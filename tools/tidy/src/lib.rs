//! Checks the structure of the project: layers, banned tokens, file sizes, documents.
//!
//! The tests read the source tree as text, so they are fast and need no build. Each test prints all
//! violations.
#![cfg(test)]

mod banned_tokens;
mod crates;
mod cycles;
mod docs;
mod imports;
mod layers;
mod manual;
mod modules;
mod tokens;
mod tree;
mod unused;
mod vocabulary;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use banned_tokens::BANS;
use layers::PURE;
use modules::modules;
use tokens::Token;
use tree::SourceTree;

/// Maximum number of lines in a Rust file.
const LINES_MAX: usize = 600;
/// Longer files, each with the reason. Prefer splitting a file to adding it here.
const LONG_FILES: &[(&str, &str)] = &[];

static TREE: LazyLock<SourceTree> = LazyLock::new(SourceTree::read);

/// Fails with a list of all violations.
fn assert_no_violations(violations: &[String], rule: &str) {
    assert!(violations.is_empty(), "{rule}:\n  {}\n", violations.join("\n  "));
}

#[test]
fn crates_depend_downwards() {
    assert_no_violations(
        &crates::check_dependencies(&TREE),
        "crates depend downwards (tools/tidy/src/crates.rs)",
    );
}

/// Only the command line may enable injected faults and small limits.
#[test]
fn test_features_are_never_enabled_by_default() {
    let mut violations = Vec::new();
    for manifest in TREE.files_ending_with("/Cargo.toml").map(|file| &file.path) {
        let mut section = String::new();
        for line in TREE.text(manifest).lines().filter(|line| !line.starts_with('#')) {
            if line.starts_with('[') {
                section = line.to_owned();
            }
            let is_named = line.contains("injected_faults") || line.contains("\"small");
            let is_default = section == "[features]" && line.starts_with("default");
            if is_named && (section != "[features]" || is_default) {
                violations.push(format!("{manifest}: {line}"));
            }
        }
    }
    assert_no_violations(
        &violations,
        "no crate enables the features `injected_faults` and `small`",
    );
}

#[test]
fn modules_import_downwards() {
    let modules = modules(&TREE);
    let placed = TREE.sources.iter().filter_map(|it| Some((it, modules.get(&it.path)?)));
    let violations: Vec<_> =
        placed.flat_map(|(it, module)| layers::check_layers(it, module)).collect();
    assert_no_violations(&violations, "modules import downwards (tools/tidy/src/layers.rs)");
}

/// Folders that must be free of import cycles. The goal is to list all crates.
const CYCLE_FREE: &[&str] = &["bench/src/", "engine/io/src/", "engine/src/boot"];

#[test]
fn modules_of_a_crate_do_not_import_each_other_in_cycles() {
    assert_no_violations(
        &cycles::import_cycles(&TREE, &modules(&TREE), CYCLE_FREE),
        "modules import each other in a cycle: move the shared part to a module of its own",
    );
}

#[test]
fn pure_modules_do_no_io() {
    let mut violations = Vec::new();
    for source in TREE.sources.iter().filter(|it| PURE.iter().any(|pure| it.path.starts_with(pure)))
    {
        let waits = source.tokens.iter().filter(|(_, it)| it.is("async") || it.is("await"));
        let imports = imports::imports(&source.tokens, &[]).into_iter();
        let uses_io = imports
            .filter(|(_, path)| matches!(path[..], ["millrace_io", it, ..] if it != "memory"));
        let lines = waits.map(|(line, _)| *line).chain(uses_io.map(|(line, _)| line));
        violations.extend(lines.map(|line| format!("{}:{line}", source.path)));
    }
    assert_no_violations(&violations, "pure modules are not async, and leave I/O to jobs");
}

#[test]
fn banned_tokens_appear_only_in_exempt_files() {
    let mut violations = Vec::new();
    let mut used = BTreeSet::new();
    for (ban, rule) in BANS.iter().enumerate() {
        for source in &TREE.sources {
            let path = source.path.as_str();
            if !rule.scope.is_empty() && !rule.scope.iter().any(|scope| path.starts_with(scope)) {
                continue;
            }
            for (line, window) in occurrences(&source.tokens, rule.tokens) {
                match rule.except.iter().position(|(except, _)| path.starts_with(except)) {
                    Some(index) => {
                        used.insert((ban, index));
                    }
                    None => {
                        let instead = rule.instead;
                        violations.push(format!("{path}:{line}: `{window}`: {instead}"));
                    }
                }
            }
        }
        for (index, (except, _)) in rule.except.iter().enumerate() {
            let words = rule.tokens.concat();
            // An exempt folder may be free of the tokens for a while, but an exempt file must need
            // its exemption.
            if except.ends_with(".rs") && !used.contains(&(ban, index)) {
                violations
                    .push(format!("{except}: does not contain `{words}`, remove the exemption"));
            }
        }
    }
    assert_no_violations(&violations, "banned tokens (tools/tidy/src/banned_tokens.rs)");
}

/// Returns the places of a token sequence: line number and text.
fn occurrences(tokens: &[(usize, Token)], words: &[&str]) -> Vec<(usize, String)> {
    let matches = |token: &Token, word: &str| match token {
        Token::Word(own) => own == word,
        Token::PathSeparator => word == "::",
        Token::Punctuation(sign) => word.len() == sign.len_utf8() && word.starts_with(*sign),
        Token::StringLiteral(_) => false,
    };
    tokens
        .windows(words.len())
        .filter(|window| window.iter().zip(words).all(|((_, token), word)| matches(token, word)))
        .filter_map(|window| window.first().map(|(line, _)| (*line, words.concat())))
        .collect()
}

#[test]
fn wire_structs_stay_in_the_server() {
    let mut violations = Vec::new();
    for source in
        TREE.sources.iter().filter(|s| s.path.starts_with("engine/") && s.path.contains("/src/"))
    {
        for pair in source.tokens.windows(2) {
            let [(_, word), (line, Token::Word(name))] = pair else { continue };
            if word.is("struct") && (name.ends_with("Request") || name.ends_with("Response")) {
                violations.push(format!(
                    "{}:{line}: {name} is a message of the wire protocol",
                    source.path
                ));
            }
        }
    }
    assert_no_violations(&violations, "the engine must not know messages of the wire protocol");
}

#[test]
fn files_are_short_and_have_module_docs() {
    let mut violations = Vec::new();
    for source in &TREE.sources {
        let lines = source.text.lines().count();
        let is_long = LONG_FILES.iter().any(|(path, _)| *path == source.path);
        if (lines > LINES_MAX) != is_long {
            violations.push(format!("{}: {lines} lines, at most {LINES_MAX}", source.path));
        }
        if !source.text.starts_with("//! ") {
            violations.push(format!("{}: does not begin with a `//!` comment", source.path));
        }
    }
    assert!(LONG_FILES.iter().all(|(_, reason)| !reason.is_empty()));
    assert_no_violations(&violations, "split long files, and describe each file");
}

#[test]
fn every_rust_file_belongs_to_a_crate() {
    let modules = modules(&TREE);
    let dead = TREE.sources.iter().filter(|source| !modules.contains_key(&source.path));
    let dead: Vec<_> = dead.map(|source| source.path.clone()).collect();
    assert_no_violations(&dead, "files that are not part of any crate");
}

#[test]
fn code_map_matches_the_source_tree() {
    assert_no_violations(
        &docs::check_code_map(&TREE),
        "docs/internals/architecture.md and the tree differ",
    );
}

#[test]
fn documents_have_one_title_and_valid_links() {
    assert_no_violations(
        &docs::check_titles(&TREE),
        "documents have exactly one `# Title`, in the first line",
    );
    assert_no_violations(&manual::check_links(&TREE), "links point to existing files and headings");
}

#[test]
fn index_leads_to_every_page() {
    assert_no_violations(&manual::check_index(&TREE), "add these pages to docs/README.md");
}

#[test]
fn quoted_log_messages_exist() {
    assert_no_violations(&manual::check_quoted_messages(&TREE), "the broker has no such message");
}

#[test]
fn todos_name_an_issue() {
    assert_no_violations(&docs::check_todos(&TREE), "unfinished work names an issue: TODO(#12)");
}

#[test]
fn tree_has_no_machine_specific_paths() {
    assert_no_violations(
        &docs::check_machine_specific_paths(&TREE),
        "paths of a particular machine, or hosts of package registries",
    );
}

#[test]
fn retired_terms_do_not_come_back() {
    assert_no_violations(
        &vocabulary::retired_terms(&TREE),
        "terms of docs/internals/glossary.md, not their predecessors",
    );
}

#[test]
fn public_items_are_used_outside_of_tests() {
    assert_no_violations(
        &unused::unused_items(&TREE),
        "only tests use these items, or an exception in tools/tidy/src/unused.rs is out of date",
    );
}
