//! Deprecated fields of JSON documents. They are written beside the current ones, and renamed when a document is read.

use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};
use serde_json::Value;

use super::table::TABLE;
use super::{Alias, Place, aliases};

/// A kind of JSON document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Document {
    /// The response of `GET /v1/stages`.
    Stages,
    /// `result.json` of a run or a comparison.
    Result,
    /// `knee.json`.
    Knee,
    /// The file of `millrace-bench baseline --json`.
    Baseline,
    /// The file of `millrace-bench verify --json`.
    VerifyReport,
    /// The file of `millrace-bench verify --state-file`.
    VerifyState,
}

/// Serializes a document with its current and its deprecated fields.
#[derive(Debug)]
pub struct WithDeprecated<'v, T>(pub Document, pub &'v T);

impl<T: Serialize> Serialize for WithDeprecated<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut value = serde_json::to_value(self.1).map_err(serde::ser::Error::custom)?;
        add_deprecated(self.0, &mut value);
        value.serialize(serializer)
    }
}

/// Parses a document of any release.
///
/// # Errors
/// If it is not JSON, or not a `T`.
pub fn from_slice<T: DeserializeOwned>(document: Document, bytes: &[u8]) -> serde_json::Result<T> {
    let mut value = serde_json::from_slice(bytes)?;
    for (path, alias) in field_values(document) {
        visit(&mut value, path, &mut |found| replace_value(found, alias));
    }
    for alias in aliases(Place::Field(document)) {
        let (parent, old, new) = split_at_common_parent(alias);
        visit(&mut value, parent, &mut |parent| {
            if let Some(field) = take(parent, old) {
                insert_if_absent(parent, new, &field);
            }
        });
    }
    serde_json::from_value(value)
}

fn add_deprecated(document: Document, value: &mut Value) {
    // In reverse, so that the copy of a parent includes its deprecated fields.
    for alias in aliases(Place::Field(document)).rev() {
        let (parent, old, new) = split_at_common_parent(alias);
        visit(value, parent, &mut |parent| copy(parent, new, old));
    }
    for (path, (old, new)) in field_values(document) {
        let is_in_copy = aliases(Place::Field(document)).any(|(field, _)| {
            path.strip_prefix(field).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        });
        // Current readers share all other paths. There an object can have both keys, but a string stays current.
        visit(value, path, &mut |found| {
            if is_in_copy { replace_value(found, (new, old)) } else { copy(found, new, old) }
        });
    }
}

/// The deprecated values of a document, with their paths.
fn field_values(document: Document) -> Vec<(&'static str, Alias)> {
    let mut values = Vec::new();
    for row in TABLE {
        if let Place::FieldValue(of, paths) = row.place
            && of == document
        {
            for path in paths {
                values.extend(row.names.iter().map(|alias| (*path, *alias)));
            }
        }
    }
    values
}

/// Returns the path of the closest common parent, and both paths relative to it.
fn split_at_common_parent((old, new): Alias) -> (&'static str, &'static str, &'static str) {
    let common = old.bytes().zip(new.bytes()).take_while(|(a, b)| a == b).count();
    let length = old[..common].rfind('.').map_or(0, |dot| dot + 1);
    (old[..length].trim_end_matches('.'), &old[length..], &new[length..])
}

/// Calls `each` with every value at a path.
fn visit(value: &mut Value, path: &str, each: &mut dyn FnMut(&mut Value)) {
    if path.is_empty() {
        return each(value);
    }
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    match (first, value) {
        ("*", Value::Array(items)) => items.iter_mut().for_each(|item| visit(item, rest, each)),
        ("*", Value::Object(map)) => map.values_mut().for_each(|item| visit(item, rest, each)),
        (key, value) => value.get_mut(key).into_iter().for_each(|item| visit(item, rest, each)),
    }
}

fn take(value: &mut Value, path: &str) -> Option<Value> {
    let (parent, key) = path.rsplit_once('.').unwrap_or(("", path));
    let mut taken = None;
    visit(value, parent, &mut |parent| {
        taken = parent.as_object_mut().and_then(|map| map.remove(key));
    });
    taken
}

fn insert_if_absent(value: &mut Value, path: &str, field: &Value) {
    let (parent, key) = path.rsplit_once('.').unwrap_or(("", path));
    visit(value, parent, &mut |parent| {
        if let Value::Object(map) = parent {
            map.entry(key).or_insert_with(|| field.clone());
        }
    });
}

fn copy(value: &mut Value, from: &str, to: &str) {
    if let Some(field) = from.split('.').try_fold(&*value, |parent, key| parent.get(key)).cloned() {
        insert_if_absent(value, to, &field);
    }
}

/// Replaces a string, or renames a key of an object.
fn replace_value(value: &mut Value, (from, to): Alias) {
    if *value == from {
        *value = to.into();
    } else if let Some(field) = take(value, from) {
        insert_if_absent(value, to, &field);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(document: Document, value: &impl Serialize) -> Value {
        from_slice(document, &serde_json::to_vec(value).unwrap()).unwrap()
    }

    fn current() -> Value {
        json!({
            "client": {}, "client_limited": true, "baseline": null,
            "workload": {"client": "builtin"},
            "target": {"durability": {"guarantee": "none"}},
            "produce_stages": {"p999_attribution": {"shares": {"responded": 1}}},
            "verdict": {"a.b": {"ci_low": 2}},
        })
    }

    #[test]
    fn deprecated_fields_and_values_are_read() {
        let old = json!({
            "client": {"was_the_limit": true}, "floor": null,
            "workload": {"client": "own"},
            "target": {"durability": {"acknowledged": "nothing"}},
            "stages": {"p999": {"shares": {"answered": 1}}},
            "verdict": {"a.b": {"low": 2}},
        });
        assert_eq!(read(Document::Result, &old), current());
    }

    #[test]
    fn deprecated_fields_are_written_with_their_own_values() {
        let both = serde_json::to_value(WithDeprecated(Document::Result, &current())).unwrap();
        assert_eq!(both["client"]["was_the_limit"], true);
        assert_eq!(both["workload"]["client"], "builtin");
        let durability = json!({"acknowledged": "nothing", "guarantee": "none"});
        assert_eq!(both["target"]["durability"], durability);
        assert_eq!(both["stages"]["p999"]["shares"], json!({"answered": 1}));
        assert_eq!(both["produce_stages"]["p999_attribution"]["shares"], json!({"responded": 1}));
        assert_eq!(both["verdict"]["a.b"]["low"], 2);
        assert_eq!(read(Document::Result, &both), current());
    }

    #[test]
    fn stages_have_both_keys_but_are_listed_once() {
        let current = json!({"stages": ["responded"], "merged": {"by_stage": {"responded": 1}}});
        let both = serde_json::to_value(WithDeprecated(Document::Stages, &current)).unwrap();
        assert_eq!(both["stages"], current["stages"]);
        assert_eq!(both["merged"]["by_stage"], json!({"answered": 1, "responded": 1}));
        assert_eq!(read(Document::Stages, &both), current);
    }

    #[test]
    fn values_of_other_types_are_left_alone() {
        for value in [json!(null), json!([1]), json!({"client": 1, "seconds": "x", "target": []})] {
            assert_eq!(read(Document::Result, &value), value);
        }
    }
}
