//! The arguments of `--override`. A malformed one may contain a secret, so messages show only its name.

use super::{ConfigErrors, Problem, definitions};

/// Splits the arguments into names and values.
pub(super) fn parse(overrides: &[String], problems: &mut Vec<Problem>) -> Vec<(String, String)> {
    let mut pairs = Vec::with_capacity(overrides.len());
    for text in overrides {
        match text.split_once('=').map(|(key, value)| (key.trim_ascii(), value)) {
            Some(("", _)) | None => {
                let message = format!("{:?} must have the form key=value", shown_name(text));
                problems.push(Problem::new("--override", "", message));
            }
            // These separate a name from its value in a file. The equals sign is then part of the value.
            Some((key, value)) if key.contains([':', ' ', '\t']) => {
                pairs.push((shown_name(key), value.to_owned()));
            }
            Some((key, value)) => pairs.push((key.to_owned(), value.to_owned())),
        }
    }
    pairs
}

/// Checks the form of the arguments.
///
/// # Errors
/// If one of them is not `key=value`.
pub fn check(overrides: &[String]) -> Result<(), ConfigErrors> {
    let mut problems = Vec::new();
    parse(overrides, &mut problems);
    if problems.is_empty() { Ok(()) } else { Err(ConfigErrors { problems, notices: Vec::new() }) }
}

/// The start of `text` that can only be a name.
fn shown_name(text: &str) -> String {
    let text = text.trim_ascii();
    let separator = text.find(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c));
    let secret = definitions::all().filter(|definition| definition.is_sensitive());
    let after_secret = secret.filter_map(|it| Some(text.find(it.name)? + it.name.len()));
    match after_secret.chain(separator).min().filter(|end| *end < text.len()) {
        Some(end) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
