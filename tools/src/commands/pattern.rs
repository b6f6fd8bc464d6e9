//! Regular expressions that select topics.

use regex_lite::Regex;

use super::error::CommandError;

/// Compiles an expression that must match a whole name, as in Java.
pub(super) fn whole_name(pattern: &str) -> Result<Regex, CommandError> {
    // An unbalanced expression such as `a)|(b` would be valid between parentheses.
    let compiled = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
    compiled
        .map_err(|error| CommandError::Invalid(format!("{pattern} is an invalid regex: {error}")))
}

/// Like Kafka, also accepts a comma-separated list, and quotation marks that a shell has left.
pub(super) fn topic_list(text: &str) -> Result<Regex, CommandError> {
    whole_name(text.replace(',', "|").replace(' ', "").trim_matches(['"', '\'']))
}
