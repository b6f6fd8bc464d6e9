//! Finds the paths in a Rust file and resolves them within its crate.

use crate::tokens::Token;

/// The first two segments of a path in a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Import {
    pub line: usize,
    /// `crate`, or the name of another crate.
    pub root: String,
    /// The module after it, or `*` for a glob import.
    pub module: String,
}

/// Returns every path in `tokens` that starts at the root of the crate (`crate::`, `$crate::`,
/// enough `super::`) or at another crate of the project. `depth` is the number of modules above the
/// content of the file. It is 0 in `lib.rs`.
pub fn imports(tokens: &[(usize, Token)], depth: usize, crates: &[&str]) -> Vec<Import> {
    let mut out = Vec::new();
    // For each open brace, whether it belongs to an inline module.
    let mut braces: Vec<bool> = Vec::new();
    for (at, (_, token)) in tokens.iter().enumerate() {
        match token {
            Token::Punctuation('{') => {
                let word = |back: usize| at.checked_sub(back).and_then(|i| tokens.get(i));
                braces.push(word(2).is_some_and(|(_, token)| token.is("mod")));
            }
            Token::Punctuation('}') => {
                braces.pop();
            }
            Token::Word(word) if is_path_start(tokens, at) => {
                let depth = depth + braces.iter().filter(|is_module| **is_module).count();
                resolve_path(tokens, at, word, depth, crates, &mut out);
            }
            _ => {}
        }
    }
    out.sort();
    out.dedup();
    out
}

/// Returns whether a path starts at this word, which means that no `::` precedes it.
fn is_path_start(tokens: &[(usize, Token)], at: usize) -> bool {
    let before = at.checked_sub(1).and_then(|i| tokens.get(i));
    let behind = tokens.get(at + 1);
    before.is_none_or(|(_, token)| *token != Token::PathSeparator)
        && behind.is_some_and(|(_, token)| *token == Token::PathSeparator)
}

fn resolve_path(
    tokens: &[(usize, Token)],
    at: usize,
    word: &str,
    depth: usize,
    crates: &[&str],
    out: &mut Vec<Import>,
) {
    let mut next = at + 2;
    if word == "super" {
        let mut ups = 1;
        while tokens.get(next).is_some_and(|(_, token)| token.is("super")) {
            ups += 1;
            next += 2;
        }
        // Fewer lead to a module in between, which belongs to the same top-level module.
        if ups < depth {
            return;
        }
        push_first_segments(tokens, next, "crate", out);
    } else if word == "self" {
        if depth == 0 {
            push_first_segments(tokens, next, "crate", out);
        }
    } else if word == "crate" || crates.contains(&word) {
        push_first_segments(tokens, next, word, out);
    }
}

/// Appends the first segment of each path at `at`. There are several if it starts with a brace.
fn push_first_segments(tokens: &[(usize, Token)], at: usize, start: &str, out: &mut Vec<Import>) {
    let mut push = |line, module: &str| {
        out.push(Import { line, root: start.to_owned(), module: module.to_owned() });
    };
    match tokens.get(at) {
        Some((line, Token::Word(module))) => push(*line, module),
        Some((line, Token::Punctuation('*'))) => push(*line, "*"),
        Some((_, Token::Punctuation('{'))) => {
            let mut depth = 0;
            let mut is_head = false;
            for (line, token) in tokens.iter().skip(at) {
                match token {
                    Token::Punctuation('{') => {
                        depth += 1;
                        is_head = depth == 1;
                    }
                    Token::Punctuation('}') => {
                        depth -= 1;
                        if depth == 0 {
                            return;
                        }
                    }
                    Token::Punctuation(',') => is_head = depth == 1,
                    Token::Word(module) if is_head => {
                        push(*line, module);
                        is_head = false;
                    }
                    Token::Punctuation('*') if is_head => push(*line, "*"),
                    _ => is_head = false,
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::tokens;

    #[test]
    fn paths_are_resolved() {
        let source = "use crate::{a::{x, y}, b, c::z}; use super::d::E; use super::super::f;\n\
                      fn g() { crate::h::i(); std::mem::take(); other::j::k(); }\n\
                      mod tests { use super::*; use super::super::super::l; } use super::super::*;";
        let found = imports(&tokens(source), 2, &["other"]);
        let names: Vec<_> =
            found.iter().map(|i| (i.line, i.root.as_str(), i.module.as_str())).collect();
        assert_eq!(
            names,
            [
                (1, "crate", "a"),
                (1, "crate", "b"),
                (1, "crate", "c"),
                (1, "crate", "f"),
                (2, "crate", "h"),
                (2, "other", "j"),
                (3, "crate", "*"),
                (3, "crate", "l"),
            ]
        );
    }
}
