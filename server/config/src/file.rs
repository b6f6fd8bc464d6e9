//! From the text of `server.properties` to its settings, with warnings about values that are probably not what they look like.

use std::collections::BTreeSet;

use millrace_formats::text::escape::is_unprintable;
use millrace_formats::user_file::visible_text;

use super::properties::{self, PropertiesError, Property};
use super::settings::Settings;
use super::{Notice, Problem, definitions, tiering};

/// Settings whose values may contain any character. Without an invisible one, a path would name another directory.
const VERBATIM_SETTINGS: [&str; 6] = [
    "log.dirs",
    "log.dir",
    "metadata.log.dir",
    "cordoned.log.dirs",
    "millrace.wal.dirs",
    "broker.rack",
];

/// Parses the file as it looks in an editor, except for the values of [`VERBATIM_SETTINGS`].
pub(super) fn parse(text: &str) -> Result<Vec<Property>, PropertiesError> {
    let mut visible = properties::parse(visible_text(text).as_bytes())?;
    // A comment that follows an invisible character may be malformed as a setting.
    for exact in properties::parse(text.as_bytes()).unwrap_or_default() {
        if VERBATIM_SETTINGS.contains(&exact.key.as_str())
            && let Ok(index) = visible.binary_search_by_key(&exact.line, |property| property.line)
        {
            visible[index] = exact;
        }
    }
    Ok(visible)
}

/// Warns if the value contains something that its author probably did not mean to be part of it.
pub(super) fn check_value(property: &Property) -> Option<Notice> {
    definitions::find(&property.key).filter(|definition| !definition.is_sensitive())?;
    let value = property.value.trim_ascii();
    let remark = if value.starts_with(['"', '\'', '“', '„', '‘']) {
        "includes its quotation marks: remove them"
    } else if value.contains(" #") || value.contains("\t#") {
        "includes the text after #: move the comment to a line of its own"
    } else if !VERBATIM_SETTINGS.contains(&property.key.as_str()) {
        return None;
    } else if is_misread_utf8(value) {
        "is UTF-8 that was read as ISO 8859-1, because another part of the file is not UTF-8"
    } else if value.contains(is_unprintable) {
        "contains an invisible character, which is kept"
    } else {
        return None;
    };
    let message = format!("the value {value} on line {} {remark}", property.line);
    Some(Notice::warning(&property.key, message))
}

fn is_misread_utf8(value: &str) -> bool {
    let latin1: Result<Vec<u8>, _> = value.chars().map(u8::try_from).collect();
    !value.is_ascii() && latin1.is_ok_and(|bytes| str::from_utf8(&bytes).is_ok())
}

/// Reports a file of which no setting has an effect.
///
/// # Errors
/// If the file has only unknown settings and no override names the log directories. It is then probably the wrong file, and the
/// broker would start without its data.
pub(super) fn check_understood(
    name: &str,
    properties: &[Property],
    settings: &Settings,
) -> Result<Option<Notice>, Problem> {
    if properties.is_empty() {
        let warning = Notice::warning(name, "the file contains no settings");
        return Ok((name != "/dev/null").then_some(warning));
    }
    let unknown = settings.unknown().map(|(key, _)| key);
    let unknown: BTreeSet<&str> =
        unknown.filter(|key| !tiering::is_of_plugin(settings, key)).collect();
    if properties.iter().any(|property| !unknown.contains(property.key.as_str())) {
        return Ok(None);
    }
    let message = "the file contains no setting that millrace knows: check that it is the right file, with lines \
                   such as log.dirs=/data";
    if settings.is_explicit("log.dirs") || settings.is_explicit("log.dir") {
        Ok(Some(Notice::warning(name, message)))
    } else {
        Err(Problem::new(name, "", message))
    }
}
