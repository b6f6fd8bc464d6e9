//! The settings that `--alter` adds and deletes. Errors name a position and quote nothing, because any part may be a password.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use millrace_formats::text::properties;

use super::ConfigsArgs;
use crate::commands::error::{CommandError, invalid, print_warning};
use crate::commands::input::read_text;

const NAME_RULE: &str = "a name can only have ASCII letters, digits and the characters . _ - $";
const FORM: &str = "it must have the form name=value, or name=[value] if the value contains , or =";
const BRACKETS: &str = "brackets can only enclose a whole value: pass a value that contains one \
                        with --add-config-file, and such a password with password-file";

type Settings = BTreeMap<String, String>;

pub(super) struct Changes {
    pub added: Settings,
    pub deleted: BTreeSet<String>,
}

impl Changes {
    pub(super) fn read(args: &ConfigsArgs) -> Result<Self, CommandError> {
        let added = match (&args.add_config, &args.add_config_file) {
            (Some(list), _) => parse_list(list).or_else(|(position, reason)| {
                invalid(format!("setting {position} of --add-config is invalid: {reason}"))
            })?,
            (None, Some(path)) => read_file(path)
                .or_else(|reason| invalid(format!("cannot read {}: {reason}", path.display())))?,
            (None, None) => Settings::new(),
        };
        let deleted = args.delete_config.iter().map(|name| name.trim().to_owned());
        let deleted: BTreeSet<_> = deleted.filter(|name| !name.is_empty()).collect();
        if !deleted.iter().all(|name| is_name(name)) {
            return invalid(format!("--delete-config takes names without values: {NAME_RULE}"));
        }
        if let Some(name) = deleted.iter().find(|name| added.contains_key(*name)) {
            return invalid(format!("{name} cannot be both added and deleted"));
        }
        if added.is_empty() && deleted.is_empty() {
            print_warning("there are no settings to add or delete");
        }
        Ok(Self { added, deleted })
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.added.keys().chain(&self.deleted).map(String::as_str)
    }
}

/// `$` occurs in the names of Java's loggers.
fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-$".contains(c))
}

fn read_file(path: &Path) -> Result<Settings, String> {
    let text = read_text(path).map_err(|error| error.to_string())?;
    let parsed = properties::parse(text.as_bytes()).map_err(|error| error.to_string())?;
    if let Some(property) = parsed.iter().find(|property| !is_name(&property.key)) {
        return Err(format!("line {}: {NAME_RULE}", property.line));
    }
    Ok(parsed.into_iter().map(|property| (property.key, property.value)).collect())
}

/// Parses `a=1,b=[2,3]`. Kafka's tool silently drops brackets inside a value, even in a password, so they are refused.
fn parse_list(list: &str) -> Result<Settings, (usize, &'static str)> {
    let mut is_enclosed = false;
    let items = list.trim_end_matches(',').split(|c| {
        is_enclosed = c == '[' || (is_enclosed && c != ']');
        c == ',' && !is_enclosed
    });
    let parse = |(position, item)| parse_setting(item).map_err(|reason| (position, reason));
    (1..).zip(items).map(parse).collect()
}

fn parse_setting(item: &str) -> Result<(String, String), &'static str> {
    let (name, value) = item.split_once('=').ok_or(FORM)?;
    let (name, value) = (name.trim_ascii(), value.trim_ascii());
    let enclosed = value.strip_prefix('[').and_then(|value| value.strip_suffix(']'));
    match enclosed.unwrap_or(value) {
        _ if !is_name(name) => Err(NAME_RULE),
        text if text.contains(['[', ']']) => Err(BRACKETS),
        text if enclosed.is_none() && text.contains('=') => Err(FORM),
        text => Ok((name.to_owned(), text.trim_ascii().to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_protect_commas_and_equals_signs() {
        let parsed = parse_list(" a = 1 ,b=[ 2, x=3 ],c=,d=[],a=4,").unwrap();
        let pairs: Vec<_> = parsed.iter().map(|(name, value)| format!("{name}:{value}")).collect();
        assert_eq!(pairs, ["a:4", "b:2, x=3", "c:", "d:"]);
    }

    #[test]
    fn malformed_settings_are_refused_with_their_position() {
        for (list, error) in [
            ("", (1, FORM)),
            ("a=1,2", (2, FORM)),
            ("a=1,,b=2", (2, FORM)),
            ("a=b=c", (1, FORM)),
            ("a=1,b c=2", (2, NAME_RULE)),
            ("=1", (1, NAME_RULE)),
            ("a=[1,2", (1, BRACKETS)),
            ("a=[password=x]y]", (1, BRACKETS)),
            ("a=[A://[::1]:9092]", (1, BRACKETS)),
        ] {
            assert_eq!(parse_list(list), Err(error), "{list}");
        }
    }
}
