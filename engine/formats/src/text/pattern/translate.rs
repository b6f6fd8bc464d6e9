//! Translates an expression of RE2/J to the syntax of the `regex` crate, in one pass and without recursion.
//!
//! Only whether a name matches is of interest, so groups capture nothing and greediness is dropped.

use std::collections::BTreeSet;

use regex_syntax::hir::{Class, ClassUnicode, Hir};

use super::PatternError;
use super::class::Classes;
use super::scanner::Scanner;

/// The largest size of an expression: its characters, classes and operators after counted repetitions are written out.
const SIZE_MAX: usize = 32_768;

/// Returns an expression that matches the same whole names, and its size.
pub(super) fn translate(expression: &str) -> Result<(String, usize), PatternError> {
    let mut translator = Translator {
        scanner: Scanner(expression),
        output: r"\A(?:".to_owned(),
        size: 0,
        flags: Flags::default(),
        classes: Classes::default(),
        open_groups: Vec::new(),
        group_names: BTreeSet::new(),
        operand: None,
        follows_repetition: false,
    };
    while let Some(first) = translator.scanner.next_char() {
        translator.token(first)?;
        if translator.size > SIZE_MAX {
            return Err(PatternError::TooLarge);
        }
    }
    if !translator.open_groups.is_empty() {
        return Err(PatternError::MissingParenthesis);
    }
    Ok((translator.output + r")\z", translator.size))
}

#[derive(Debug, Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multiline: bool,
    dot_matches_newline: bool,
}

/// A position in the output, and the size up to there.
#[derive(Debug, Clone, Copy)]
struct Mark {
    position: usize,
    size: usize,
}

struct Translator<'a> {
    scanner: Scanner<'a>,
    output: String,
    size: usize,
    flags: Flags,
    classes: Classes,
    /// The start of each group, and the flags outside of it.
    open_groups: Vec<(Mark, Flags)>,
    group_names: BTreeSet<&'a str>,
    /// The start of what a repetition operator would apply to.
    operand: Option<Mark>,
    follows_repetition: bool,
}

impl Translator<'_> {
    fn token(&mut self, first: char) -> Result<(), PatternError> {
        self.classes.ignores_case = self.flags.ignores_case;
        let bounds = match first {
            '*' => Some((0, None)),
            '+' => Some((1, None)),
            '?' => Some((0, Some(1))),
            '{' => self.scanner.bounds()?,
            _ => None,
        };
        // RE2/J also refuses to repeat a brace that is an ordinary character.
        let is_operator = bounds.is_some() || first == '{';
        let follows_repetition = std::mem::replace(&mut self.follows_repetition, is_operator);
        match (first, bounds) {
            (_, Some(_)) if follows_repetition => return Err(PatternError::NestedRepetition),
            (_, Some((min, max))) => self.repeat(min, max)?,
            ('(', _) => self.open_group()?,
            (')', _) => {
                let (start, flags) =
                    self.open_groups.pop().ok_or(PatternError::UnexpectedParenthesis)?;
                self.output.push(')');
                (self.operand, self.flags) = (Some(start), flags);
            }
            ('|', _) => {
                self.atom("|");
                self.operand = None;
            }
            ('^', _) => self.atom(if self.flags.is_multiline { "(?m:^)" } else { r"\A" }),
            ('$', _) => self.atom(if self.flags.is_multiline { "(?m:$)" } else { r"\z" }),
            ('.', _) => self.atom(if self.flags.dot_matches_newline { "(?s:.)" } else { "." }),
            ('[', _) => {
                let class = self.classes.bracketed(&mut self.scanner)?;
                self.class(class);
            }
            ('\\', _) => self.escape()?,
            _ => self.literal(first.into())?,
        }
        Ok(())
    }

    fn escape(&mut self) -> Result<(), PatternError> {
        let assertions = [("A", r"\A"), ("z", r"\z"), ("b", r"(?-u:\b)"), ("B", r"(?-u:\B)")];
        if let Some((_, assertion)) = assertions.iter().find(|it| self.scanner.skip(it.0)) {
            self.atom(assertion);
        } else if self.scanner.skip("Q") {
            let quoted = self.scanner.until(r"\E");
            for literal in quoted.unwrap_or_else(|| std::mem::take(&mut self.scanner.0)).chars() {
                self.literal(literal.into())?;
            }
        } else if let Some(class) = self.classes.escaped(&mut self.scanner)? {
            self.class(class);
        } else {
            let code = self.scanner.escaped()?;
            self.literal(code)?;
        }
        Ok(())
    }

    /// Handles what follows an opening parenthesis, which may also only set flags.
    fn open_group(&mut self) -> Result<(), PatternError> {
        let outer = self.flags;
        if self.scanner.skip("?P<") || self.scanner.skip("?<") {
            let is_valid = |name: &&str| {
                !name.is_empty() && name.bytes().all(|it| it == b'_' || it.is_ascii_alphanumeric())
            };
            let name = self.scanner.until(">").filter(is_valid).ok_or(PatternError::GroupName)?;
            if !self.group_names.insert(name) {
                return Err(PatternError::DuplicateGroupName);
            }
        } else if self.scanner.skip("?") && self.read_flags()? == ')' {
            return Ok(());
        }
        self.open_groups.push((self.mark(), outer));
        self.atom("(?:");
        self.operand = None;
        Ok(())
    }

    /// Applies flags such as `i-s`, and returns the colon or parenthesis that ends them.
    fn read_flags(&mut self) -> Result<char, PatternError> {
        let (mut value, mut previous) = (true, '?');
        loop {
            let next = self.scanner.next_char().ok_or(PatternError::Flags)?;
            match next {
                'i' => self.flags.ignores_case = value,
                'm' => self.flags.is_multiline = value,
                's' => self.flags.dot_matches_newline = value,
                'U' => {}
                '-' if value => value = false,
                ':' | ')' if previous != '-' => return Ok(next),
                _ => return Err(PatternError::Flags),
            }
            previous = next;
        }
    }

    fn repeat(&mut self, min: usize, max: Option<usize>) -> Result<(), PatternError> {
        let start = self.operand.ok_or(PatternError::MissingOperand)?;
        self.scanner.skip("?");
        self.output.insert_str(start.position, "(?:");
        let max_text = max.map(|max| max.to_string()).unwrap_or_default();
        self.output.push_str(&format!("){{{min},{max_text}}}"));
        self.size = start.size + (self.size - start.size + 1) * max.unwrap_or(min).max(1);
        Ok(())
    }

    fn literal(&mut self, code: u32) -> Result<(), PatternError> {
        let class = self.classes.range(code, code)?;
        self.class(class);
        Ok(())
    }

    fn class(&mut self, class: ClassUnicode) {
        self.atom(&Hir::class(Class::Unicode(class)).to_string());
    }

    fn atom(&mut self, text: &str) {
        self.operand = Some(self.mark());
        self.output.push_str(text);
        self.size += 1;
    }

    fn mark(&self) -> Mark {
        Mark { position: self.output.len(), size: self.size }
    }
}
