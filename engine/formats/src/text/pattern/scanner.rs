//! Reads the tokens of an expression: characters, escape sequences and the bounds of repetitions.

use super::PatternError;

/// The largest bound of a repetition, as in RE2/J.
const REPETITIONS_MAX: usize = 1000;

/// The part of an expression that has not been read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scanner<'a>(pub(super) &'a str);

impl<'a> Scanner<'a> {
    pub(super) fn next_char(&mut self) -> Option<char> {
        let mut chars = self.0.chars();
        let first = chars.next()?;
        self.0 = chars.as_str();
        Some(first)
    }

    /// Skips `prefix`, and returns whether it was there.
    pub(super) fn skip(&mut self, prefix: &str) -> bool {
        self.0.strip_prefix(prefix).map(|rest| self.0 = rest).is_some()
    }

    /// Returns the text before `end` and skips both. Skips nothing if there is no `end`.
    pub(super) fn until(&mut self, end: &str) -> Option<&'a str> {
        let (text, rest) = self.0.split_once(end)?;
        self.0 = rest;
        Some(text)
    }

    /// Skips and returns up to `max` digits.
    fn digits(&mut self, radix: u32, max: usize) -> &'a str {
        let count = self.0.chars().take(max).take_while(|c| c.is_digit(radix)).count();
        let (digits, rest) = self.0.split_at(count);
        self.0 = rest;
        digits
    }

    /// Reads the code point that follows a backslash. It may be a surrogate.
    pub(super) fn escaped(&mut self) -> Result<u32, PatternError> {
        let number = |digits, radix| u32::from_str_radix(digits, radix).ok();
        let code = match self.digits(8, 3) {
            "" => match self.next_char().ok_or(PatternError::TrailingBackslash)? {
                'x' if self.skip("{") => number(self.digits(16, usize::MAX), 16)
                    .filter(|&code| code <= u32::from(char::MAX) && self.skip("}")),
                'x' => Some(self.digits(16, 2))
                    .filter(|it| it.len() == 2)
                    .and_then(|it| number(it, 16)),
                'a' => Some(0x07),
                't' => Some(0x09),
                'n' => Some(0x0A),
                'v' => Some(0x0B),
                'f' => Some(0x0C),
                'r' => Some(0x0D),
                other => (!other.is_ascii_alphanumeric()).then_some(other.into()),
            },
            // A single digit would be a backreference.
            digits if digits.len() == 1 && digits != "0" => None,
            digits => number(digits, 8),
        };
        code.ok_or(PatternError::Escape)
    }

    /// Reads `n}`, `n,}` or `n,m}` after a brace. Returns `None` and skips nothing if the brace is an ordinary character.
    pub(super) fn bounds(&mut self) -> Result<Option<(usize, Option<usize>)>, PatternError> {
        let mut ahead = *self;
        let Some(min) = ahead.bound() else { return Ok(None) };
        let max = if ahead.skip(",}") {
            None
        } else {
            let max = if ahead.skip(",") { ahead.bound() } else { Some(min) };
            if max.is_none() || !ahead.skip("}") {
                return Ok(None);
            }
            max
        };
        if !(min..=REPETITIONS_MAX).contains(&max.unwrap_or(min)) {
            return Err(PatternError::RepetitionCount);
        }
        *self = ahead;
        Ok(Some((min, max)))
    }

    fn bound(&mut self) -> Option<usize> {
        let digits = self.digits(10, usize::MAX);
        let is_number = digits == "0" || !(digits.is_empty() || digits.starts_with('0'));
        is_number.then(|| digits.parse().unwrap_or(usize::MAX))
    }
}
