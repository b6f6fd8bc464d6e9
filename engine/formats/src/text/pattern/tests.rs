//! Compares expressions with RE2/J, and checks the limits.

use proptest::prelude::*;

use super::*;

/// The answers of RE2/J 1.8, as `Answers.java` beside them prints them.
const ANSWERS: &str = include_str!("re2j/answers.tsv");

#[test]
fn errors_and_matches_are_those_of_re2j() {
    let mut lines = ANSWERS.lines();
    let names: Vec<String> =
        lines.next().unwrap().split('\t').map(|name| name.replace(r"\n", "\n")).collect();
    let mut differences = Vec::new();
    for line in lines {
        let (expression, expected) = line.split_once('\t').unwrap();
        let answer = match NamePattern::compile(expression) {
            Ok(it) => names.iter().map(|name| if it.matches(name) { '1' } else { '0' }).collect(),
            Err(PatternError::UnexpectedParenthesis) => "regexp/syntax: internal error".to_owned(),
            Err(error) => error.to_string(),
        };
        if answer != expected {
            differences.push(format!("{expression}: {answer}, but RE2/J has {expected}"));
        }
    }
    assert!(ANSWERS.lines().count() > 500);
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn enormous_expressions_are_refused_with_little_memory() {
    for expression in [
        "a".repeat(1 << 20),
        "((a{1000}){1000}){1000}".to_owned(),
        "(((){1000}){1000}){1000}".to_owned(),
        r"\pL{1000}".to_owned(),
        r"\pL".repeat(10_000),
        format!("(?i){}", r"[\x00-\x{10FFFF}]".repeat(1000)),
        format!("{}a{}", "(".repeat(16_000), ")".repeat(16_000)),
        format!("a{}", "*(?i)".repeat(6000)),
    ] {
        let memory = allocation_counter::measure(|| {
            assert_eq!(NamePattern::compile(&expression).err(), Some(PatternError::TooLarge));
        });
        assert!(memory.bytes_max < 32 << 20, "{} for {expression:.40}", memory.bytes_max);
    }
}

#[test]
fn a_list_of_a_thousand_topics_is_accepted() {
    let names: Vec<String> = (0..1000).map(|it| format!("company.orders.region-{it}")).collect();
    let pattern = NamePattern::compile(&names.join("|")).unwrap();
    assert!(pattern.matches(&names[999]));
    assert!(!pattern.matches("company.orders.region-1000"));
    let simple = NamePattern::compile("company.*").unwrap();
    assert!(pattern.cost(&names[0]) > 1000 * simple.cost(&names[0]));
}

proptest! {
    #[test]
    fn any_text_can_be_quoted(name in r"[^\\]{0,20}") {
        let pattern = NamePattern::compile(&format!(r"\Q{name}\E")).unwrap();
        prop_assert!(pattern.matches(&name));
        prop_assert!(!pattern.matches(&(name + "x")));
    }
}
