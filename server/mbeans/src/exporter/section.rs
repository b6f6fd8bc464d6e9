//! A mapping in the exporter's file. Reading a key removes it, so that unknown keys remain.

use std::str::FromStr;

use serde_json::{Map, Value};

#[derive(Default)]
pub struct Section {
    /// Empty, or the keys that lead here with a final dot.
    path: String,
    entries: Map<String, Value>,
}

impl Section {
    pub fn new(path: String, value: Value) -> Result<Self, String> {
        match value {
            Value::Object(entries) => Ok(Self { path, entries }),
            Value::Null => Ok(Self { path, entries: Map::new() }),
            _ => {
                Err(format!("{} must have keys and values", path.strip_suffix('.').unwrap_or("it")))
            }
        }
    }

    pub fn problem(&self, key: &str, problem: &str) -> String {
        format!("{}{key} {problem}", self.path)
    }

    pub fn keys(&self) -> Vec<String> {
        self.entries.keys().cloned().collect()
    }

    pub fn take(&mut self, key: &str) -> Option<Value> {
        self.entries.remove(key)
    }

    pub fn section(&mut self, key: &str) -> Result<Option<Self>, String> {
        self.take(key).map(|value| Self::new(format!("{}{key}.", self.path), value)).transpose()
    }

    pub fn list(&mut self, key: &str) -> Result<Option<Vec<Value>>, String> {
        match self.take(key) {
            None => Ok(None),
            Some(Value::Array(items)) => Ok(Some(items)),
            Some(_) => Err(self.problem(key, "must be a list")),
        }
    }

    pub fn text(&mut self, key: &str) -> Result<Option<String>, String> {
        match self.take(key) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(scalar @ (Value::Number(_) | Value::Bool(_))) => Ok(Some(scalar.to_string())),
            Some(_) => Err(self.problem(key, "must be a single value")),
        }
    }

    /// A text, or the variable of the environment that it names as `${NAME}`.
    pub fn resolved(&mut self, key: &str) -> Result<Option<String>, String> {
        let Some(text) = self.text(key)? else { return Ok(None) };
        let Some(name) = text.trim().strip_prefix("${").and_then(|it| it.strip_suffix('}')) else {
            return Ok(Some(text));
        };
        let value = std::env::var(name.trim());
        let value = value.map_err(|_| self.problem(key, &format!("needs the variable {name}")))?;
        Ok(Some(value.trim().to_owned()))
    }

    pub fn required(&mut self, key: &str) -> Result<String, String> {
        let text = self.resolved(key)?.filter(|text| !text.trim().is_empty());
        text.ok_or_else(|| self.problem(key, "is missing"))
    }

    pub fn number<T: FromStr>(&mut self, key: &str) -> Result<Option<T>, String> {
        let number = self.text(key)?.map(|text| text.trim().parse()).transpose();
        number.map_err(|_| self.problem(key, "is not a valid number"))
    }

    /// The exporter reads YAML 1.1, which has more words for true and false.
    pub fn flag(&mut self, key: &str) -> Result<bool, String> {
        match self.text(key)?.map(|text| text.to_ascii_lowercase()).as_deref() {
            Some("true" | "yes" | "on") => Ok(true),
            None | Some("false" | "no" | "off") => Ok(false),
            Some(_) => Err(self.problem(key, "must be true or false")),
        }
    }

    pub fn unread(&self) -> impl Iterator<Item = String> {
        self.entries.keys().map(|key| format!("{}{key}", self.path))
    }

    pub fn refuse_unread(&self) -> Result<(), String> {
        self.unread().next().map_or(Ok(()), |key| Err(format!("{key} is not supported: remove it")))
    }
}
