//! Import cycles between the modules of a crate.

use std::collections::{BTreeMap, BTreeSet};

use crate::modules::Module;
use crate::tokens::Token;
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
    let mut paths: BTreeMap<(&str, &[String]), &str> = BTreeMap::new();
    for (path, module) in modules.iter().filter(|(path, _)| in_scope(path)) {
        paths.insert((&module.root, &module.names), path);
    }
    let mut graph = ImportGraph::new();
    for source in tree.sources.iter().filter(|source| in_scope(&source.path)) {
        let Some(module) = modules.get(&source.path) else { continue };
        let imported = imported_paths(&source.tokens, &module.names)
            .into_iter()
            .filter_map(|names| find_module(&paths, &module.root, &names))
            .filter(|path| *path != source.path)
            .collect();
        graph.insert(&source.path, imported);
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

/// Returns the module that a path leads to: the longest prefix that is a module.
fn find_module<'t>(
    paths: &BTreeMap<(&str, &[String]), &'t str>,
    root: &str,
    names: &[String],
) -> Option<&'t str> {
    (0..=names.len()).rev().find_map(|end| paths.get(&(root, &names[..end])).copied())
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

/// Returns all paths into the file's own crate, from the root of the crate. `names` is the path of
/// the file's module.
fn imported_paths(tokens: &[(usize, Token)], names: &[String]) -> Vec<Vec<String>> {
    let tokens: Vec<&Token> = without_tests(tokens);
    let mut found = Vec::new();
    let mut at = 0;
    while at < tokens.len() {
        let is_start = matches!(tokens[at], Token::Word(_))
            && tokens.get(at + 1) == Some(&&Token::PathSeparator)
            && (at == 0 || *tokens[at - 1] != Token::PathSeparator);
        if is_start {
            expand(&tokens, &mut at, &mut Vec::new(), names, &mut found);
        } else {
            at += 1;
        }
    }
    found
}

/// Reads the path or use tree at `at`, which may branch in braces, and appends its paths to `found`.
fn expand(
    tokens: &[&Token],
    at: &mut usize,
    prefix: &mut Vec<String>,
    names: &[String],
    found: &mut Vec<Vec<String>>,
) {
    let depth = prefix.len();
    loop {
        match tokens.get(*at) {
            Some(Token::Word(word)) => {
                prefix.push(word.clone());
                *at += 1;
                if tokens.get(*at) == Some(&&Token::PathSeparator) {
                    *at += 1;
                    continue;
                }
            }
            Some(Token::Punctuation('{')) if !prefix.is_empty() => {
                *at += 1;
                while let Some(token) = tokens.get(*at) {
                    match token {
                        Token::Punctuation('}') => {
                            *at += 1;
                            break;
                        }
                        Token::Punctuation(',') => *at += 1,
                        // Renamed: `a as b`.
                        Token::Word(word) if word == "as" => *at += 2,
                        Token::Word(_) => expand(tokens, at, prefix, names, found),
                        _ => *at += 1,
                    }
                }
                prefix.truncate(depth);
                return;
            }
            _ => {}
        }
        found.extend(resolve(prefix, names));
        prefix.truncate(depth);
        return;
    }
}

/// Resolves a path from the root of the crate. Returns none if it starts at another crate or cannot
/// be a module.
fn resolve(path: &[String], names: &[String]) -> Option<Vec<String>> {
    let supers = path.iter().take_while(|word| *word == "super").count();
    match path.first().map(String::as_str)? {
        "crate" => Some(path[1..].to_vec()),
        "super" => {
            let parent = names.len().checked_sub(supers)?;
            Some([&names[..parent], &path[supers..]].concat())
        }
        "self" => Some([names, &path[1..]].concat()),
        // A child module, or another crate, which `find_module` maps to this module itself.
        _ => Some([names, path].concat()),
    }
}

/// Returns the tokens outside of items with `#[cfg(test)]`.
fn without_tests(tokens: &[(usize, Token)]) -> Vec<&Token> {
    let tokens: Vec<&Token> = tokens.iter().map(|(_, token)| token).collect();
    let is_test = |at: usize| {
        let attribute: [&dyn Fn(&Token) -> bool; 7] = [
            &|token| *token == Token::Punctuation('#'),
            &|token| *token == Token::Punctuation('['),
            &|token| token.is("cfg"),
            &|token| *token == Token::Punctuation('('),
            &|token| token.is("test"),
            &|token| *token == Token::Punctuation(')'),
            &|token| *token == Token::Punctuation(']'),
        ];
        let rest = tokens.get(at..at + attribute.len());
        rest.is_some_and(|rest| rest.iter().zip(attribute).all(|(token, matches)| matches(token)))
    };
    let mut kept = Vec::new();
    let mut at = 0;
    while at < tokens.len() {
        if !is_test(at) {
            kept.push(tokens[at]);
            at += 1;
            continue;
        }
        // The item ends with a semicolon or with its closing brace.
        let mut depth = 0;
        while let Some(token) = tokens.get(at) {
            at += 1;
            match token {
                Token::Punctuation('{') => depth += 1,
                Token::Punctuation('}') => depth -= 1,
                Token::Punctuation(';') if depth == 0 => break,
                _ => continue,
            }
            if depth == 0 {
                break;
            }
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::tokens;

    #[test]
    fn paths_are_resolved_from_the_root_of_the_crate() {
        let source = "use crate::{a::{x, y as z}, b}; use super::c::D; use self::e; use std::fs::File;\n\
                      fn f(g: child::G) { crate::h::i(); }\n\
                      #[cfg(test)] use crate::only_in_tests; #[cfg(test)] mod tests { use crate::j::K; }\n\
                      use super::super::l;";
        let names = ["outer".to_owned(), "own".to_owned()];
        let found: Vec<String> =
            imported_paths(&tokens(source), &names).iter().map(|path| path.join("::")).collect();
        let expected = [
            "a::x",
            "a::y",
            "b",
            "outer::c::D",
            "outer::own::e",
            "outer::own::std::fs::File",
            "outer::own::child::G",
            "h::i",
            "l",
        ];
        assert_eq!(found, expected);
    }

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
