//! Regular expressions and replacements in Java's syntax, as Kafka's settings have them.
//!
//! As in Java, a match can take very long. Patterns from clients therefore need `NamePattern`.

mod calls;

use fancy_regex::internal::{OptimizeOptions, optimize};
use fancy_regex::{Captures, CompileError, Error, Expr, Regex, RegexBuilder};

use calls::groups_of;

/// The usual limit for [`compile_within`], which is the library's limit for one automaton.
pub const AUTOMATON_BYTES_MAX: usize = 10 << 20;
/// The limit for a backtracking program. A list of thousands of names fits.
const INSTRUCTIONS_MAX: usize = 1 << 17;
const TOO_LARGE: &str = "it is too large";

/// Syntax with the characters that it matches here, but not in Java.
const DOUBTFUL: [(&str, &[char]); 2] =
    [(".", &['\r', '\u{85}', '\u{2028}', '\u{2029}']), ("(?i", &['\u{17f}', '\u{212a}'])];
const POSIX_CLASSES: [&str; 12] = [
    "Alnum", "Alpha", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct", "Space",
    "Upper", "XDigit",
];

/// A pattern that has to match a whole text.
#[derive(Debug, Clone)]
pub struct WholePattern(Box<Regex>);

impl PartialEq for WholePattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

impl WholePattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// Why it is invalid.
    pub fn new(pattern: &str) -> Result<Self, String> {
        refuse_calls(&translate(pattern))?;
        Self::allowing_calls(pattern)
    }

    /// For the rules of certificates, where existing configurations may call groups.
    pub(crate) fn allowing_calls(pattern: &str) -> Result<Self, String> {
        // In the group, `a)|(b` would be valid.
        let alone = compile(&translate(pattern))?;
        compile(&format!(r"\A(?:{})\z", alone.as_str())).map(Self)
    }

    /// Whether it matches.
    ///
    /// # Errors
    /// If it needs too much backtracking, or if Java may decide otherwise.
    pub fn matches(&self, text: &str) -> Result<bool, String> {
        if DOUBTFUL
            .iter()
            .any(|(syntax, chars)| self.0.as_str().contains(syntax) && text.contains(*chars))
        {
            return Err(
                "the text has a line separator, or a sign that resembles a letter".to_owned()
            );
        }
        self.0.is_match(text).map_err(|error| error.to_string())
    }
}

/// A pattern with the text that replaces its matches.
#[derive(Debug, Clone)]
pub(crate) struct Replacement {
    pattern: Box<Regex>,
    parts: Vec<Part>,
}

#[derive(Debug, Clone)]
enum Part {
    Literal(char),
    Group(usize),
}

fn compile(pattern: &str) -> Result<Box<Regex>, String> {
    build(pattern, AUTOMATON_BYTES_MAX).map(Box::new)
}

/// Compiles a pattern in the library's syntax. Each of its automata has at most `bytes_max`.
///
/// # Errors
/// If the pattern is invalid or too large, or calls a group.
pub fn compile_within(pattern: &str, bytes_max: usize) -> Result<Regex, String> {
    refuse_calls(pattern)?;
    build(pattern, bytes_max)
}

/// Java has no calls such as `\g<1>`.
fn refuse_calls(pattern: &str) -> Result<(), String> {
    if Expr::parse_tree(pattern).is_ok_and(|tree| tree.contains_subroutines) {
        return Err("it calls a group, which Java's syntax does not allow".to_owned());
    }
    Ok(())
}

fn build(pattern: &str, bytes_max: usize) -> Result<Regex, String> {
    let parse = || Expr::parse_tree(pattern).map_err(|error| error.to_string());
    let (parsed, mut optimized) = (parse()?, parse()?);
    // Without this option, the whole pattern can become a group.
    optimize(&mut optimized, OptimizeOptions { find_not_empty: true });
    let is_optimized = keeps_results(&parsed.expr, &optimized.expr);
    if parsed.contains_subroutines {
        calls::check(if is_optimized { &optimized.expr } else { &parsed.expr })?;
    }
    let mut builder = RegexBuilder::new(pattern);
    builder.optimize(is_optimized);
    builder.max_prog_size(INSTRUCTIONS_MAX).delegate_size_limit(bytes_max);
    builder.build().map_err(|error| match error {
        // The library's message names an option that users cannot set.
        Error::CompileError(it) if matches!(*it, CompileError::PatternTooComplex) => {
            TOO_LARGE.to_owned()
        }
        _ => error.to_string(),
    })
}

/// The library's optimizer keeps `(a+)+` from taking exponential time. But it makes `a*b*?a*` greedy, and gives `(a)+b?(a)+` a third
/// group, which changes the numbers of all later ones.
fn keeps_results(parsed: &Expr, optimized: &Expr) -> bool {
    let is_lazy = |it: &Expr| matches!(it, Expr::Repeat { greedy: false, .. });
    let has_lazy_part = |it: &Expr| matches!(it, Expr::Concat(parts) if parts.iter().any(is_lazy));
    !parsed.has_descendant_or_self(has_lazy_part)
        && groups_of(optimized).len() == groups_of(parsed).len()
}

/// Rewrites the escapes that mean something else in Java, where classes such as `\w` have only ASCII characters.
#[must_use]
pub fn translate(pattern: &str) -> String {
    let literal = |c: char| match c {
        '<' | '>' | ':' => c.to_string(),
        '.' | '-' | '(' | ')' | '[' | ']' => format!("\\{c}"),
        _ => format!("\\x{{{:x}}}", u32::from(c)),
    };
    let (mut result, mut rest) = (String::new(), pattern);
    while let Some((before, after)) = rest.split_once('\\') {
        result.push_str(before);
        let mut chars = after.chars();
        let escaped = chars.next().unwrap_or('\\');
        rest = chars.as_str();
        if let 'p' | 'P' = escaped
            && let Some((class, after)) = rest.strip_prefix('{').and_then(|it| it.split_once('}'))
            && POSIX_CLASSES.contains(&class)
        {
            result.extend([
                if escaped == 'p' { "[[:" } else { "[^[:" },
                &class.to_lowercase(),
                ":]]",
            ]);
            rest = after;
            continue;
        }
        result.push_str(&match escaped {
            'd' => "[0-9]".to_owned(),
            'D' => "[^0-9]".to_owned(),
            'w' => "[0-9A-Za-z_]".to_owned(),
            'W' => "[^0-9A-Za-z_]".to_owned(),
            's' => r"[\x09-\x0d\x20]".to_owned(),
            'S' => r"[^\x09-\x0d\x20]".to_owned(),
            'h' => r"[\x09\p{Zs}]".to_owned(),
            'H' => r"[^\x09\p{Zs}]".to_owned(),
            'Q' => {
                let (quoted, after) = rest.split_once("\\E").unwrap_or((rest, ""));
                rest = after;
                quoted.chars().map(literal).collect()
            }
            c if c.is_ascii_alphanumeric() => format!("\\{c}"),
            c => literal(c),
        });
    }
    result + rest
}

/// Java's syntax: `$1`, `${name}` and backslashes. As in Kafka, the number of a group that does not exist is text.
fn parse_replacement(text: &str, pattern: &Regex) -> Result<Vec<Part>, String> {
    let (mut parts, mut chars) = (Vec::new(), text.chars().peekable());
    let is_group = |group: &usize| *group < pattern.captures_len();
    let digit = |c: Option<&char>| Some(c?.to_digit(10)? as usize);
    while let Some(c) = chars.next() {
        parts.push(match c {
            '\\' => Part::Literal(chars.next().unwrap_or(c)),
            '$' if chars.next_if_eq(&'{').is_some() => {
                let name: String = chars.by_ref().take_while(|c| *c != '}').collect();
                let group = pattern.capture_names().position(|it| it == Some(name.as_str()));
                Part::Group(group.ok_or_else(|| format!("the pattern has no group {name}"))?)
            }
            '$' => {
                let first = digit(chars.peek()).ok_or("the number of a group must follow $")?;
                let (mut group, mut next) = (None, Some(first));
                while let Some(number) = next.filter(is_group) {
                    chars.next();
                    group = Some(number);
                    next = digit(chars.peek()).map(|digit| number * 10 + digit);
                }
                group.map_or(Part::Literal(c), Part::Group)
            }
            _ => Part::Literal(c),
        });
    }
    Ok(parts)
}

impl Replacement {
    pub(crate) fn new(pattern: &str, replacement: &str) -> Result<Self, String> {
        let pattern = compile(&translate(pattern))?;
        Ok(Self { parts: parse_replacement(replacement, &pattern)?, pattern })
    }

    /// Replaces the first match, or all.
    pub(crate) fn apply(&self, text: &str, replaces_all: bool) -> Result<String, String> {
        let find =
            |position| self.pattern.captures_from_pos(text, position).map_err(|it| it.to_string());
        // Unlike `replace_all`, Java also replaces an empty match that follows another match.
        let (mut result, mut copied, mut position) = (String::new(), 0, 0);
        while position <= text.len()
            && (replaces_all || position == 0)
            && let Some(captures) = find(position)?
            && let Some(found) = captures.get(0)
        {
            result.push_str(text.get(copied..found.start()).unwrap_or_default());
            self.expand(&captures, &mut result);
            copied = found.end();
            let next_char = text[copied..].chars().next().map_or(1, char::len_utf8);
            position = copied + if found.range().is_empty() { next_char } else { 0 };
        }
        Ok(result + &text[copied..])
    }

    fn expand(&self, captures: &Captures<'_, str>, result: &mut String) {
        for part in &self.parts {
            match part {
                Part::Literal(c) => result.push(*c),
                Part::Group(group) => {
                    result.push_str(captures.get(*group).map_or("", |it| it.as_str()))
                }
            }
        }
    }
}

/// A function that changes the case of a name, or keeps it.
pub(crate) type ChangeCase = fn(&str) -> String;

/// Takes the `L` or `U` with which a rule for names may end.
pub(crate) fn case_flag(text: &str) -> (ChangeCase, &str) {
    match text.split_at_checked(1) {
        Some(("L", rest)) => (str::to_lowercase, rest),
        Some(("U", rest)) => (str::to_uppercase, rest),
        _ => (str::to_owned, text),
    }
}

/// Splits at the first slash that no backslash escapes.
pub(crate) fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECURSIVE: &str = r"(a\g<1>?\g<1>?\g<1>?)";

    fn numbered(count: usize, piece: impl Fn(usize) -> String) -> String {
        (1..=count).map(piece).collect()
    }

    /// Each group calls the next.
    fn chain(count: usize) -> String {
        numbered(count, |n| format!(r"(\g<{}>)", n + 1)) + "(a)"
    }

    /// Expands to about 4,000 copies of `piece`.
    fn doubling(piece: &str) -> String {
        format!("({piece}){}", numbered(11, |n| format!(r"(\g<{n}>-\g<{n}>)")))
    }

    #[test]
    fn calls_of_groups_are_refused() {
        for pattern in [RECURSIVE, &chain(3_000), "(?<n>a)(?P>n)"] {
            assert!(WholePattern::new(pattern).is_err_and(|it| it.contains("calls a group")));
        }
    }

    #[test]
    fn rules_for_certificates_may_call_groups_within_the_limit() {
        assert_eq!(WholePattern::allowing_calls(r"(a|b)\g<1>").unwrap().matches("ab"), Ok(true));
        assert!(WholePattern::allowing_calls(RECURSIVE).is_err());
        assert!(Replacement::new(RECURSIVE, "").is_err());
        for nested in
            [r"(?i)(<(?:[^<>]|\g<1>)*>)", r"(<(?:[^<>\[]|\g<1>|(\[(?:[^\[\]]|\g<2>)*\]))*>)"]
        {
            assert_eq!(WholePattern::allowing_calls(nested).unwrap().matches("<a<[b]>>"), Ok(true));
        }
        assert!(WholePattern::allowing_calls(&doubling("[a-c]")).is_ok());
        let tree = WholePattern::allowing_calls(r"(a|<\g<1>\g<1>>)").unwrap();
        assert_eq!(tree.matches("<a<aa>>"), Ok(true));
    }

    #[test]
    fn calls_that_need_much_stack_memory_or_time_are_refused() {
        let ring = numbered(20, |n| format!(r"(a\g<{}>?)", n % 20 + 1));
        let tables = format!(r"({}\g<1>?\g<1>?)", r"\p{L}".repeat(20));
        let (unicode, folded) = (doubling(r"\p{L}"), doubling("(?i)[a-c]"));
        let nested = format!(r"((?i:[{}])\g<1>?)", "[0]".repeat(9));
        let [class, table] = [r"\W", r"\P{L}"].map(|it| format!(r"a\g<0>?(?i:(a\g<1>?>?{it}))"));
        for pattern in [
            ring,
            chain(3_000),
            tables,
            nested,
            class,
            table,
            unicode,
            folded,
            doubling(&"a".repeat(1_000)),
        ] {
            assert_eq!(WholePattern::allowing_calls(&pattern), Err(TOO_LARGE.to_owned()));
            assert_eq!(Replacement::new(&pattern, "").err(), Some(TOO_LARGE.to_owned()));
        }
    }

    #[test]
    fn calls_are_measured_as_they_are_compiled() {
        let deepened = WholePattern::allowing_calls(r"(ab*(?:b*(?:b*(?:\g<1>)?b*)?b*)?b*)");
        assert_eq!(deepened, Err(TOO_LARGE.to_owned()));
        let shifted = WholePattern::allowing_calls(r"(a)+b?(a)+(c\g<4>?-\g<4>?)(z)").unwrap();
        assert_eq!(shifted.matches("aacz-zz"), Ok(true));
        let both = WholePattern::allowing_calls(r"(a|<\g<1>\g<1>>)(b)+c?(b)+");
        assert_eq!(both, Err(TOO_LARGE.to_owned()));
    }

    #[test]
    fn repeats_around_an_optional_part_are_replaced_as_in_java() {
        for (pattern, replacement, text, expected) in [
            (r"([a-z])+-?([a-z])+@(.*)", "$3", "ab-cd@example", "example"),
            (r"\s*.*?\s*(.*)", "$1", "name", "name"),
        ] {
            let rule = Replacement::new(pattern, replacement).unwrap();
            assert_eq!(rule.apply(text, false).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn nested_repeats_do_not_reach_the_limit_of_backtracking() {
        let pattern = WholePattern::new("CN=(?!admin)([a-z.-]+)+,OU=(.*?),O=a").unwrap();
        assert_eq!(pattern.matches("CN=kafka-client-orders.prod.example.com,O=a"), Ok(false));
    }

    #[test]
    fn the_deepest_calls_fit_on_the_stack_of_a_thread() {
        let ring = |repeats| format!("(a{}\\g<1>{})", "(?:a".repeat(repeats), ")?".repeat(repeats));
        for (deepest, deeper) in [(chain(126), chain(127)), (ring(4), ring(5))] {
            assert!(WholePattern::allowing_calls(&deepest).is_ok());
            assert_eq!(WholePattern::allowing_calls(&deeper), Err(TOO_LARGE.to_owned()));
        }
    }

    #[test]
    fn references_to_groups_with_huge_numbers_are_refused() {
        let forms =
            r"\g<N> (a\g<N>)b (a)\g<+N> (a)(?=\g'N') (a)(?N) (a)\k<N> (a)\k<1+N> (a)(?(N)b)";
        for pattern in forms.split(' ').map(|it| it.replace('N', "22222222222222222")) {
            assert!(WholePattern::allowing_calls(&pattern).is_err(), "{pattern}");
            assert!(Replacement::new(&pattern, "").is_err(), "{pattern}");
        }
    }

    #[test]
    fn long_lists_of_names_are_accepted() {
        let names = numbered(2_000, |n| format!("|shop.orders-{n}.*"));
        let others = numbered(300, |n| format!("|shop.orders-0{n}.*"));
        for pattern in [format!("a{names}"), format!("(?!(?:shop.orders-0{others})$)shop.*{names}")]
        {
            let pattern = WholePattern::new(&pattern).unwrap();
            assert_eq!(pattern.matches("shop.orders-1000-dlq"), Ok(true));
            assert_eq!(pattern.matches("shop.orders-0"), Ok(false));
        }
    }
}
