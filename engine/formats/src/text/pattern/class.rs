//! Character classes. They are computed here, so that the translation has plain ranges and needs no flags.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

use super::PatternError;
use super::scanner::Scanner;

/// The work that the classes of one expression may take, in code points that are folded.
const WORK_MAX: usize = 2_000_000;
/// The work for one range of a Unicode class, which is looked up, written and parsed again.
const RANGE_WORK: usize = 100;
/// No character above this one has another case.
const CASED_MAX: char = '\u{1FFFF}';

/// Each class is a string of pairs: the first and the last character of a range.
const POSIX_CLASSES: &[(&str, &str)] = &[
    ("alnum", "09AZaz"),
    ("alpha", "AZaz"),
    ("ascii", "\0\x7F"),
    ("blank", "\t\t  "),
    ("cntrl", "\0\x1F\x7F\x7F"),
    ("digit", "09"),
    ("graph", "!~"),
    ("lower", "az"),
    ("print", " ~"),
    ("punct", "!/:@[`{~"),
    ("space", "\t\r  "),
    ("upper", "AZ"),
    ("word", "09AZ__az"),
    ("xdigit", "09AFaf"),
];

/// Reads classes, within a limit on the work for the whole expression.
#[derive(Debug, Default)]
pub(super) struct Classes {
    /// The flag `i`.
    pub(super) ignores_case: bool,
    work: usize,
}

impl Classes {
    /// The code points from `first` to `last`. Surrogates are left out, because no name contains them.
    pub(super) fn range(&mut self, first: u32, last: u32) -> Result<ClassUnicode, PatternError> {
        let first = char::from_u32(first).unwrap_or('\u{E000}');
        let last = char::from_u32(last).unwrap_or('\u{D7FF}');
        let range = (first <= last).then(|| ClassUnicodeRange::new(first, last));
        self.finish(ClassUnicode::new(range), false)
    }

    /// Reads a class after its opening bracket.
    pub(super) fn bracketed(
        &mut self,
        scanner: &mut Scanner<'_>,
    ) -> Result<ClassUnicode, PatternError> {
        let is_negated = scanner.skip("^");
        let mut ranges = Vec::new();
        // A closing bracket in the first place is an ordinary character.
        loop {
            ranges.extend_from_slice(self.item(scanner)?.ranges());
            if scanner.skip("]") {
                break;
            }
        }
        let mut class = ClassUnicode::new(ranges);
        if is_negated {
            class.negate();
        }
        Ok(class)
    }

    fn item(&mut self, scanner: &mut Scanner<'_>) -> Result<ClassUnicode, PatternError> {
        let mut ahead = *scanner;
        if ahead.skip("[")
            && ahead.0.starts_with(':')
            && let Some(name) = ahead.until(":]")
        {
            *scanner = ahead;
            let (name, is_negated) = without_caret(name.get(1..).unwrap_or_default());
            let class = POSIX_CLASSES.iter().find(|(known, _)| *known == name);
            return self.finish(from_pairs(class.ok_or(PatternError::ClassRange)?.1), is_negated);
        }
        let mut ahead = *scanner;
        if ahead.skip("\\")
            && let Some(class) = self.escaped(&mut ahead)?
        {
            *scanner = ahead;
            return Ok(class);
        }
        let first = code_point(scanner)?;
        let is_range = !scanner.0.starts_with("-]") && scanner.skip("-");
        let last = if is_range { code_point(scanner)? } else { first };
        if last < first {
            return Err(PatternError::ClassRange);
        }
        self.range(first, last)
    }

    /// Reads a class such as `\d` or `\p{Greek}` after its backslash. Returns `None` and skips nothing if there is none.
    pub(super) fn escaped(
        &mut self,
        scanner: &mut Scanner<'_>,
    ) -> Result<Option<ClassUnicode>, PatternError> {
        let mut ahead = *scanner;
        let Some(letter) = ahead.next_char() else { return Ok(None) };
        let (class, has_caret) = match letter {
            'd' | 'D' => (from_pairs("09"), false),
            's' | 'S' => (from_pairs("\t\n\x0C\r  "), false),
            'w' | 'W' => (from_pairs("09AZ__az"), false),
            'p' | 'P' => {
                let name = match ahead.next_char() {
                    Some('{') => ahead.until("}").map(str::to_owned),
                    other => other.map(String::from),
                };
                let (name, has_caret) = without_caret(name.as_deref().unwrap_or_default());
                let class = unicode_class(name).ok_or(PatternError::ClassRange)?;
                self.spend(class.ranges().len() * RANGE_WORK)?;
                (class, has_caret)
            }
            _ => return Ok(None),
        };
        *scanner = ahead;
        self.finish(class, letter.is_ascii_uppercase() != has_caret).map(Some)
    }

    /// Adds the other cases if the flag is set, and then negates.
    fn finish(
        &mut self,
        mut class: ClassUnicode,
        is_negated: bool,
    ) -> Result<ClassUnicode, PatternError> {
        if self.ignores_case {
            // Folding visits every code point.
            let mut cased = ClassUnicode::new([ClassUnicodeRange::new('\0', CASED_MAX)]);
            cased.intersect(&class);
            self.spend(cased.iter().map(ClassUnicodeRange::len).sum())?;
            cased.case_fold_simple();
            class.union(&cased);
        }
        if is_negated {
            class.negate();
        }
        Ok(class)
    }

    fn spend(&mut self, work: usize) -> Result<(), PatternError> {
        self.work += work;
        if self.work > WORK_MAX { Err(PatternError::TooLarge) } else { Ok(()) }
    }
}

fn code_point(scanner: &mut Scanner<'_>) -> Result<u32, PatternError> {
    match scanner.next_char().ok_or(PatternError::MissingBracket)? {
        '\\' => scanner.escaped(),
        other => Ok(other.into()),
    }
}

fn without_caret(name: &str) -> (&str, bool) {
    name.strip_prefix('^').map_or((name, false), |name| (name, true))
}

fn from_pairs(pairs: &str) -> ClassUnicode {
    let range = |pair: &[u8]| ClassUnicodeRange::new(pair[0].into(), pair[1].into());
    ClassUnicode::new(pairs.as_bytes().chunks_exact(2).map(range))
}

/// Looks up a general category such as `Lu`, or a script such as `Old_Italic`.
fn unicode_class(name: &str) -> Option<ClassUnicode> {
    // The crate ignores case and spaces in names, and RE2/J does not.
    let is_word = |word: &str| {
        let mut letters = word.bytes();
        letters.next().is_some_and(|it| it.is_ascii_uppercase())
            && letters.all(|it| it.is_ascii_lowercase())
    };
    let property = match name {
        "Any" => "Any".to_owned(),
        "Cs" => return Some(ClassUnicode::empty()),
        "Cn" | "Lc" => return None,
        _ if !name.split('_').all(is_word) => return None,
        _ if name.len() <= 2 && name != "Yi" => format!("gc={name}"),
        _ => format!("sc={name}"),
    };
    match regex_syntax::parse(&format!(r"\p{{{property}}}")).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => Some(class),
        // `Zl` and `Zp` have one character each.
        HirKind::Literal(literal) => {
            let only = std::str::from_utf8(&literal.0).ok()?.chars().next()?;
            Some(ClassUnicode::new([ClassUnicodeRange::new(only, only)]))
        }
        _ => None,
    }
}
