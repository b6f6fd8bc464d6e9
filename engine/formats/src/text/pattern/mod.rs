//! Regular expressions in the syntax of RE2/J, with which Kafka's clients select topics and transactional ids.
//!
//! The `regex` crate does the matching. Its syntax looks the same but differs in many details: it has no `\Q`, its `\d` and
//! `\w` include all of Unicode, and `&&` is an operator in its classes. Expressions are therefore translated.

mod class;
mod scanner;
#[cfg(test)]
mod tests;
mod translate;

use regex::{Regex, RegexBuilder};

/// Longest expression in bytes. Kafka's records cannot store a longer one.
const EXPRESSION_BYTES_MAX: usize = 32_767;

/// Largest compiled expression in bytes.
const COMPILED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Why an expression is refused. Where RE2/J has a description of the error, the message is the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// A range is reversed, or a named class is unknown.
    #[error("invalid character class range")]
    ClassRange,
    /// An escape sequence is unknown or incomplete.
    #[error("invalid escape sequence")]
    Escape,
    /// The name of a group is malformed.
    #[error("invalid named capture")]
    GroupName,
    /// Two groups have the same name.
    #[error("duplicate capture group name")]
    DuplicateGroupName,
    /// An unknown flag, or look-around.
    #[error("invalid or unsupported Perl syntax")]
    Flags,
    /// A repetition operator follows another one.
    #[error("invalid nested repetition operator")]
    NestedRepetition,
    /// The bounds of a repetition are reversed or above 1,000.
    #[error("invalid repeat count")]
    RepetitionCount,
    /// A repetition operator follows nothing.
    #[error("missing argument to repetition operator")]
    MissingOperand,
    /// A class is not closed.
    #[error("missing closing ]")]
    MissingBracket,
    /// A group is not closed.
    #[error("missing closing )")]
    MissingParenthesis,
    /// A group is closed but was not opened.
    #[error("unexpected )")]
    UnexpectedParenthesis,
    /// The expression ends in a backslash.
    #[error("trailing backslash at end of expression")]
    TrailingBackslash,
    /// The expression would take too much time or memory. RE2/J has no such limit.
    #[error("expression too large")]
    TooLarge,
}

/// A compiled expression that matches whole names, in time linear in their length.
#[derive(Debug, Clone)]
pub struct NamePattern {
    regex: Regex,
    size: usize,
}

impl NamePattern {
    /// Compiles an expression.
    ///
    /// # Errors
    /// If the expression is invalid or too large.
    pub fn compile(expression: &str) -> Result<Self, PatternError> {
        if expression.len() > EXPRESSION_BYTES_MAX {
            return Err(PatternError::TooLarge);
        }
        let (translated, size) = translate::translate(expression)?;
        // The translation is well-formed, so only the limits on size and nesting can refuse it.
        let regex = RegexBuilder::new(&translated).size_limit(COMPILED_BYTES_MAX).build();
        Ok(Self { regex: regex.map_err(|_| PatternError::TooLarge)?, size })
    }

    /// Whether the expression matches all of `name`.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        self.regex.is_match(name)
    }

    /// An upper bound for the work of matching `name`, in steps of some nanoseconds. A caller with many names uses it to
    /// divide its work.
    #[must_use]
    pub fn cost(&self, name: &str) -> usize {
        (self.size + 1).saturating_mul(name.len() + 1)
    }
}
