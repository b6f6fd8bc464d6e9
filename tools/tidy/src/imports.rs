//! Finds the paths in a Rust file and resolves them within its crate.

use crate::tokens::Token;

/// The line and the segments of a path.
pub type Import<'t> = (usize, Vec<&'t str>);

/// Returns every path in the file of the module `names`. Those that begin with `self` or `super` are made to begin with `crate`.
pub fn imports<'t>(tokens: &'t [(usize, Token)], names: &'t [String]) -> Vec<Import<'t>> {
    let (mut found, mut rest) = (Vec::new(), tokens);
    // The modules around the current token, and `None` for other open braces.
    let mut scopes: Vec<_> = names.iter().map(|name| Some(name.as_str())).collect();
    while let [(_, first), after @ ..] = rest {
        match (first, after) {
            (Token::Word(word), [(_, Token::PathSeparator), ..]) => {
                let mut prefix = Vec::new();
                if word == "self" || word == "super" {
                    prefix.push("crate");
                    prefix.extend(scopes.iter().flatten());
                }
                expand(&mut rest, prefix, &mut found);
                continue;
            }
            (_, [(_, Token::Word(name)), (_, Token::Punctuation('{')), body @ ..])
                if first.is("mod") =>
            {
                scopes.push(Some(name));
                rest = body;
                continue;
            }
            (Token::Punctuation('{'), _) => scopes.push(None),
            (Token::Punctuation('}'), _) => drop(scopes.pop()),
            _ => {}
        }
        rest = after;
    }
    found
}

/// Reads the remainder of `path`, which may branch in braces.
fn expand<'t>(
    rest: &mut &'t [(usize, Token)],
    mut path: Vec<&'t str>,
    found: &mut Vec<Import<'t>>,
) {
    let Some((line, token)) = rest.split_off_first() else { return };
    match token {
        Token::Word(word) if word == "super" => drop(path.pop()),
        Token::Word(word) if word != "self" => path.push(word),
        Token::Punctuation('*') => path.push("*"),
        Token::Punctuation('{') => loop {
            match *rest {
                [(_, Token::Punctuation('}')), after @ ..] | after @ [] => return *rest = after,
                [(_, Token::Punctuation(',')), after @ ..] => *rest = after,
                [(_, word), _, after @ ..] if word.is("as") => *rest = after,
                _ => expand(rest, path.clone(), found),
            }
        },
        _ => {}
    }
    if let [(_, Token::PathSeparator), after @ ..] = *rest {
        *rest = after;
        expand(rest, path, found);
    } else {
        found.push((*line, path));
    }
}

#[test]
fn paths_are_resolved() {
    let source = "use crate::{a::{self, y as z}, b}; use super::c::D; use self::e;\n\
                  fn f(g: child::G) { crate::h::<other::I>(); }\n\
                  #[cfg(test)] use crate::j; #[cfg(test)] mod tests { use crate::k; }\n\
                  mod inline { use super::l; } use super::super::*;";
    let tokens = crate::tokens::without_tests(&crate::tokens::tokens(source));
    let names = ["outer".to_owned(), "own".to_owned()];
    let found = imports(&tokens, &names).into_iter();
    let found: Vec<_> = found.map(|(line, path)| format!("{line} {}", path.join("::"))).collect();
    assert_eq!(
        found.join(", "),
        "1 crate::a, 1 crate::a::y, 1 crate::b, 1 crate::outer::c::D, 1 crate::outer::own::e, \
         2 child::G, 2 crate::h, 2 other::I, 4 crate::outer::own::l, 4 crate::*"
    );
}
