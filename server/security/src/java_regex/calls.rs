//! Limits the calls of groups, such as `\g<1>`.
//!
//! The library replaces each call by a copy of the group, recursively. It limits neither its stack nor the size of the copies.

use fancy_regex::Expr;

use super::TOO_LARGE;

/// The library stops copying a group that it is already inside this many times.
const RECURSIONS_MAX: usize = 19;
/// A level takes up to 7 KiB of the library's stack.
const DEPTH_MAX: usize = 256;
/// In the units of [`weight`].
const WEIGHT_MAX: usize = 1 << 17;
/// A Unicode table takes kilobytes.
const TABLE_WEIGHT: usize = 128;
/// Folding the case of a class can take milliseconds. A group that calls itself once may have six such classes.
const FOLD_WEIGHT: usize = 1024;

/// Follows the calls as the library would, without compiling anything.
pub(super) fn check(pattern: &Expr) -> Result<(), &'static str> {
    let groups = groups_of(pattern);
    Walk { recursions: vec![0; groups.len()], groups, weight: 0 }.visit(pattern, 0)
}

/// The groups by number. The whole pattern is group 0.
pub(super) fn groups_of(pattern: &Expr) -> Vec<&Expr> {
    fn collect<'a>(expr: &'a Expr, groups: &mut Vec<&'a Expr>) {
        if let Expr::Group(_) = expr {
            groups.push(expr);
        }
        expr.children_iter().for_each(|child| collect(child, groups));
    }
    let mut groups = vec![pattern];
    collect(pattern, &mut groups);
    groups
}

/// What one copy of a node costs, without its children.
fn weight(expr: &Expr) -> usize {
    let Expr::Delegate { inner, casei } = expr else { return 1 };
    let count = |text| inner.matches(text).count();
    let tables = count(r"\p") + count(r"\P");
    // Each table and each nested class is folded separately.
    let folds = if *casei { tables + count("[") - count(r"\[") } else { 0 };
    inner.len() + TABLE_WEIGHT * tables + FOLD_WEIGHT * folds
}

struct Walk<'a> {
    groups: Vec<&'a Expr>,
    /// The calls of each group that the walk is inside.
    recursions: Vec<usize>,
    weight: usize,
}

impl Walk<'_> {
    fn visit(&mut self, expr: &Expr, depth: usize) -> Result<(), &'static str> {
        self.weight += weight(expr);
        if self.weight > WEIGHT_MAX || depth > DEPTH_MAX {
            return Err(TOO_LARGE);
        }
        if let Expr::SubroutineCall(number) = *expr {
            let group = *self.groups.get(number).ok_or("it calls a group that does not exist")?;
            if self.recursions[number] < RECURSIONS_MAX {
                self.recursions[number] += 1;
                self.visit(group, depth + 1)?;
                self.recursions[number] -= 1;
            }
        }
        expr.children_iter().try_for_each(|child| self.visit(child, depth + 1))
    }
}
