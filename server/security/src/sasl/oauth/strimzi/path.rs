//! The paths of JsonPath that select one claim, such as `.realm.roles[0]` and `['user.info'].['name']`.

use serde_json::Value;

#[derive(Debug, Clone, PartialEq)]
enum Segment {
    Key(String),
    Index(usize),
}

#[derive(Debug, Clone, PartialEq)]
pub struct ClaimPath(Vec<Segment>);

/// Takes a text in either kind of quotes. Escapes are not supported.
pub fn quoted_text(text: &str) -> Option<(&str, &str)> {
    let quote = text.chars().next().filter(|it| ['\'', '"'].contains(it))?;
    text[1..].split_once(quote).filter(|(content, _)| !content.contains('\\'))
}

impl ClaimPath {
    /// The claim with exactly this name.
    pub fn of_name(name: &str) -> Self {
        Self(vec![Segment::Key(name.to_owned())])
    }

    /// Takes the longest path that is not empty. Also returns the rest.
    pub fn parse(mut rest: &str) -> Option<(Self, &str)> {
        let mut segments = Vec::new();
        while let Some((segment, after)) = segment(rest) {
            segments.push(segment);
            rest = after;
        }
        (!segments.is_empty()).then_some((Self(segments), rest))
    }

    pub fn has_index(&self) -> bool {
        self.0.iter().any(|segment| matches!(segment, Segment::Index(_)))
    }

    pub fn find<'a>(&self, claims: &'a Value) -> Option<&'a Value> {
        self.0.iter().try_fold(claims, |value, segment| match segment {
            Segment::Key(key) => value.get(key),
            Segment::Index(index) => value.get(index),
        })
    }
}

fn segment(text: &str) -> Option<(Segment, &str)> {
    let Some(inner) = text.strip_prefix(".[").or(text.strip_prefix('[')) else {
        let is_of_name = |it: char| it.is_alphanumeric() || "-_:/".contains(it);
        let text = text.strip_prefix('.')?;
        let (name, rest) = text.split_at(text.find(|it| !is_of_name(it)).unwrap_or(text.len()));
        return (!name.is_empty()).then(|| (Segment::Key(name.to_owned()), rest));
    };
    if let Some((name, rest)) = quoted_text(inner) {
        return Some((Segment::Key(name.to_owned()), rest.strip_prefix(']')?));
    }
    let (index, rest) = inner.split_once(']')?;
    Some((Segment::Index(index.parse().ok()?), rest))
}
