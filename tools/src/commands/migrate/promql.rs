//! Finds the selectors in a query of Prometheus. Dashboards have variables in any place, which a parser of PromQL would reject.

/// A list of labels follows these.
const GROUPINGS: [&str; 6] = ["by", "without", "on", "ignoring", "group_left", "group_right"];
const KEYWORDS: [&str; 8] = ["and", "or", "unless", "bool", "offset", "atan2", "inf", "nan"];

/// A metric, with the labels that must have a fixed value.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Selector {
    /// Empty if a pattern or a variable decides.
    pub name: String,
    pub labels: Vec<(String, String)>,
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | ':' | '$' | '.')
}

/// Splits a query into words, quoted texts and single characters, without comments and ranges.
fn tokens(mut rest: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while let Some(first) = rest.chars().next() {
        let (mut is_escaped, mut is_in_braces, mut previous) = (false, false, first);
        let after = &rest[first.len_utf8()..];
        let length = match first {
            '#' => after.find('\n'),
            '[' => after.find(']').map(|at| at + 1),
            '"' | '\'' | '`' => {
                let is_end = |c| {
                    let was_escaped = is_escaped;
                    is_escaped = c == '\\' && !was_escaped && first != '`';
                    c == first && !was_escaped
                };
                after.find(is_end).map(|at| at + 1)
            }
            _ if is_word(first) => after.find(|c| {
                is_in_braces = previous != '}' && (is_in_braces || (previous, c) == ('$', '{'));
                previous = c;
                !is_in_braces && !is_word(c)
            }),
            _ => Some(0),
        };
        let token;
        (token, rest) = rest.split_at(first.len_utf8() + length.unwrap_or(after.len()));
        tokens.extend((!first.is_whitespace() && !matches!(first, '#' | '[')).then_some(token));
    }
    tokens
}

/// Returns the selectors of a query, and whether it has alternatives with `or`.
pub(super) fn selectors(query: &str) -> (Vec<Selector>, bool) {
    let is_in = |list: &[&str], word: &str| list.iter().any(|it| it.eq_ignore_ascii_case(word));
    let tokens = tokens(query);
    let (mut found, mut rest) = (Vec::new(), &tokens[..]);
    // The last argument of this function of Grafana is a label.
    if let ["label_values", "(", metric @ .., _, ")"] = rest {
        rest = metric;
    }
    while let [first, after @ ..] = rest {
        let is_name = first.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && !is_in(&KEYWORDS, first);
        let end = |bracket| after.iter().position(|it| *it == bracket).unwrap_or(after.len());
        rest = match after {
            ["(", ..] if is_in(&GROUPINGS, first) => &after[end(")")..],
            _ if *first == "{" || (is_name && after.first() == Some(&"{")) => {
                let (matchers, later) = after.split_at(end("}"));
                found.push(selector(if is_name { first } else { "" }, matchers));
                later
            }
            [next, ..] if *next == "(" || is_in(&GROUPINGS, next) => after,
            _ => {
                found.extend((is_name && !is_in(&GROUPINGS, first)).then(|| selector(first, &[])));
                after
            }
        };
    }
    (found, tokens.iter().any(|it| it.eq_ignore_ascii_case("or")))
}

fn selector(name: &str, matchers: &[&str]) -> Selector {
    let is_fixed = |text: &str| !text.contains(['$', '\\', '[']);
    let mut selector =
        Selector { name: if is_fixed(name) { name } else { "" }.to_owned(), labels: Vec::new() };
    for matcher in matchers.split(|it| matches!(*it, "," | "{")) {
        let [key, "=", quoted] = matcher else { continue };
        match quoted.trim_matches(['"', '\'', '`']).to_owned() {
            value if !is_fixed(&value) => {}
            value if *key == "__name__" => selector.name = value,
            value => selector.labels.push(((*key).to_owned(), value)),
        }
    }
    selector
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_metrics_are_selectors() {
        for (query, names) in [
            (
                "sum by (pod) (rate(a{x=~\"}\\\"\"}[$__rate_interval] offset 5m)) / on(x) group_left b > bool 1e3",
                "a,b",
            ),
            ("label_values(a{job=\"${job}\"}, instance)", "a"),
            ("label_values(instance)", ""),
            ("a OR {__name__='b'} # c\n * ${factor:raw} + d_${suffix}_e", "a,b,"),
            ("ä a{x=\"", "a"),
        ] {
            let found: Vec<_> = selectors(query).0.into_iter().map(|it| it.name).collect();
            assert_eq!(found.join(","), names, "{query}");
        }
        let (found, _) = selectors(r#"a{k="v", l!="w", m=~"x", n="$y"}"#);
        assert_eq!(found[0].labels, [("k".to_owned(), "v".to_owned())]);
    }
}
