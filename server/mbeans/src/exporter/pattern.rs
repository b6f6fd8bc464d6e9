//! The pattern of a rule. A broker has up to a million attributes, so most of them must not reach the regular expression.

use std::collections::BTreeMap;
use std::ops::Range;

use fancy_regex::{Expr, Regex};
use millrace_security::java_regex::{compile_within, translate};

const COMPILED_BYTES_MAX: usize = 1 << 20;
const SHAPES_MAX: usize = 256;
/// An expansion is truncated after this many bytes, because each series keeps its own.
const EXPANSION_BYTES_MAX: usize = 4_096;

/// Where the groups have matched. The first one is the whole text.
pub type Groups = Vec<Range<usize>>;

#[derive(Debug)]
pub struct Pattern {
    regex: Regex,
    /// A match contains one text of each list.
    required: Vec<Vec<String>>,
    /// The results for texts whose digits are all 0, if the pattern treats all digits alike. The partitions of a topic share them.
    by_shape: Option<BTreeMap<Vec<u8>, Option<Groups>>>,
    /// Whether it continues after the colon that precedes the value.
    pub tests_value: bool,
}

impl Pattern {
    pub fn new(source: &str) -> Result<Self, String> {
        let source = translate(source);
        let tree = Expr::parse_tree(&source).map_err(|error| error.to_string())?;
        let regex = compile_within(&format!("^.*(?:{source}).*$"), COMPILED_BYTES_MAX);
        let mut required = vec![Vec::new()];
        collect_required(&tree.expr, &mut required);
        // What follows the colon depends on the value.
        let required =
            required.into_iter().take_while(|texts| !texts.iter().any(|it| it.contains(':')));
        let plain = source.replace("0-9", "").replace("(?:", "(").replace("[^:]", ".");
        let names_digits = plain.contains(|c: char| c.is_ascii_digit()) || plain.contains(r"\k");
        Ok(Self {
            regex: regex
                .map_err(|error| format!("it is too large, or has unknown syntax ({error})"))?,
            required: required.filter(|texts| !texts.is_empty()).collect(),
            by_shape: (!names_digits).then(BTreeMap::new),
            tests_value: plain
                .split_once(':')
                .is_some_and(|it| !matches!(it.1.trim(), "" | ".*" | ".+")),
        })
    }

    /// False if the text cannot match, whatever its value is.
    pub fn may_match(&self, text: &str) -> bool {
        // The name of the attribute comes last, and excludes the most.
        self.required.iter().rev().all(|texts| texts.iter().any(|it| text.contains(it.as_str())))
    }

    /// Matches a text. A pattern that exceeds the limit of backtracking does not match.
    pub fn groups(&mut self, text: &str) -> Option<Groups> {
        let search = || {
            let captures = self.regex.captures(text).ok()??;
            Some(captures.iter().map(|group| group.map_or(0..0, |it| it.range())).collect())
        };
        let Some(known) = &mut self.by_shape else { return search() };
        if known.len() >= SHAPES_MAX {
            known.clear();
        }
        let shape = text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
        known.entry(shape.collect()).or_insert_with(search).clone()
    }

    /// Parses a text that refers to groups with `$1` or `${name}`. These must exist.
    pub fn template(&self, mut text: &str) -> Result<Template, String> {
        let mut pieces = Vec::new();
        while let Some(at) = text.find(['$', '\\']) {
            let (literal, rest) = (&text[..at], &text[at + 1..]);
            let (piece, used) = if text[at..].starts_with('$') {
                let (group, used) =
                    self.reference(rest).ok_or("$ refers to no group of the pattern")?;
                ((literal.to_owned(), Some(group)), used)
            } else {
                let escaped = rest.chars().next().ok_or("it ends with a backslash")?;
                ((format!("{literal}{escaped}"), None), escaped.len_utf8())
            };
            pieces.push(piece);
            text = &rest[used..];
        }
        pieces.push((text.to_owned(), None));
        Ok(Template(pieces))
    }

    /// The group that the start of a text names, and the length of that name. The longest valid number counts.
    fn reference(&self, text: &str) -> Option<(usize, usize)> {
        if let Some((name, _)) = text.strip_prefix('{').and_then(|it| it.split_once('}')) {
            return Some((
                self.regex.capture_names().position(|it| it == Some(name))?,
                name.len() + 2,
            ));
        }
        let numbers = (1..=3).map_while(|len| Some((text.get(..len)?.parse().ok()?, len)));
        numbers.take_while(|(group, _)| *group < self.regex.captures_len()).last()
    }
}

/// Extends the last list with literal text, and begins a new list after anything else.
fn collect_required(expr: &Expr, required: &mut Vec<Vec<String>>) {
    match expr {
        Expr::Literal { val, .. } if val == ":" => required.push(vec![val.clone()]),
        Expr::Literal { val, casei: false } => match required.last_mut() {
            Some(texts) if !texts.is_empty() => texts[0].push_str(val),
            _ => required.push(vec![val.clone()]),
        },
        Expr::Concat(parts) => parts.iter().for_each(|part| collect_required(part, required)),
        Expr::Group(inner) => collect_required(inner, required),
        Expr::Alt(branches) => {
            let only_text = |branch| {
                let mut own = Vec::new();
                collect_required(branch, &mut own);
                own.pop().filter(|texts| own.is_empty() && texts.len() == 1)?.pop()
            };
            required.extend(branches.iter().map(only_text).collect::<Option<Vec<_>>>());
            required.push(Vec::new());
        }
        _ => required.push(Vec::new()),
    }
}

/// Texts, each of which a group may follow.
#[derive(Debug, Default)]
pub struct Template(Vec<(String, Option<usize>)>);

impl Template {
    pub fn expand(&self, text: &str, groups: &Groups) -> String {
        let mut result = String::new();
        for (literal, group) in &self.0 {
            result.push_str(literal);
            result.extend(group.and_then(|it| text.get(groups.get(it)?.clone())));
            result.truncate(result.floor_char_boundary(EXPANSION_BYTES_MAX));
        }
        result
    }
}
