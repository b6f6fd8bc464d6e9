//! Selects MBeans and attributes with JMX's patterns, such as `kafka.*:type=Log,*`.

use serde_json::Value;

use super::section::Section;
use crate::bean::Attribute;

#[derive(Debug)]
struct ObjectName {
    domain: String,
    properties: Vec<(String, String)>,
    allows_others: bool,
}

impl ObjectName {
    fn parse(text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?} is not an object name such as kafka.log:type=Log,*");
        let (domain, list) = text.split_once(':').ok_or_else(invalid)?;
        let mut name =
            Self { domain: domain.to_owned(), properties: Vec::new(), allows_others: false };
        let mut is_quoted = false;
        for property in list.split(|c| {
            is_quoted ^= c == '"';
            c == ',' && !is_quoted
        }) {
            match property.split_once('=') {
                Some((key, value)) => name.properties.push((key.to_owned(), value.to_owned())),
                None if property == "*" => name.allows_others = true,
                None => return Err(invalid()),
            }
        }
        Ok(name)
    }

    fn matches(&self, attribute: Attribute<'_>, is_match: fn(&str, &str) -> bool) -> bool {
        let has = |(key, value): &(String, String)| {
            attribute.properties().any(|it| it.0 == key && is_match(value, it.1))
        };
        is_match(&self.domain, attribute.bean.domain)
            && self.properties.iter().all(has)
            && (self.allows_others || attribute.properties().count() == self.properties.len())
    }
}

/// Whether a pattern with `*` and `?` matches a whole text.
fn matches_wildcards(pattern: &str, text: &str) -> bool {
    let (mut pattern, mut text, mut last_star) =
        (pattern.as_bytes(), text.as_bytes(), None::<(&[u8], &[u8])>);
    loop {
        match (pattern, text, last_star) {
            ([], [], _) => return true,
            ([b'*', rest @ ..], ..) => (pattern, last_star) = (rest, Some((rest, text))),
            ([wanted, rest @ ..], [next, later @ ..], _) if wanted == next || *wanted == b'?' => {
                (pattern, text) = (rest, later)
            }
            (_, _, Some((rest, [_, later @ ..]))) => {
                (pattern, text, last_star) = (rest, later, Some((rest, later)))
            }
            _ => return false,
        }
    }
}

type AttributeLists = Vec<(ObjectName, Vec<Value>)>;

/// The attributes that reach the rules.
#[derive(Debug)]
pub struct Selection {
    included: Option<Vec<ObjectName>>,
    excluded: Vec<ObjectName>,
    included_attributes: AttributeLists,
    excluded_attributes: AttributeLists,
}

impl Selection {
    pub fn read(root: &mut Section) -> Result<Self, String> {
        Ok(Self {
            included: names(root, "includeObjectNames")?.or(names(root, "whitelistObjectNames")?),
            excluded: names(root, "excludeObjectNames")?
                .or(names(root, "blacklistObjectNames")?)
                .unwrap_or_default(),
            included_attributes: attribute_lists(root, "includeObjectNameAttributes")?,
            excluded_attributes: attribute_lists(root, "excludeObjectNameAttributes")?,
        })
    }

    pub fn contains(&self, attribute: Attribute<'_>) -> bool {
        let is_named =
            |names: &[ObjectName]| names.iter().any(|it| it.matches(attribute, matches_wildcards));
        // The exporter expands no wildcards in these lists.
        let is_listed = |lists: &AttributeLists| {
            let own =
                lists.iter().filter(|(it, _)| !it.allows_others && it.matches(attribute, str::eq));
            own.flat_map(|(_, names)| names).any(|name| name == attribute.name)
        };
        self.included.as_deref().is_none_or(is_named)
            && !is_named(&self.excluded)
            && (self.included_attributes.is_empty() || is_listed(&self.included_attributes))
            && !is_listed(&self.excluded_attributes)
    }
}

fn names(root: &mut Section, key: &str) -> Result<Option<Vec<ObjectName>>, String> {
    let Some(items) = root.list(key)? else { return Ok(None) };
    let parse = |item: &Value| {
        ObjectName::parse(item.as_str().ok_or_else(|| root.problem(key, "must list texts"))?)
    };
    items.iter().map(parse).collect::<Result<_, _>>().map(Some)
}

fn attribute_lists(root: &mut Section, key: &str) -> Result<AttributeLists, String> {
    let mut lists = root.section(key)?.unwrap_or_default();
    let names = lists.keys();
    names
        .iter()
        .map(|name| Ok((ObjectName::parse(name)?, lists.list(name)?.unwrap_or_default())))
        .collect()
}
