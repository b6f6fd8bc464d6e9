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
/// A Unicode table takes kilobytes, and folding the case of a class can take milliseconds.
const TABLE_WEIGHT: usize = 128;

/// Follows the calls as the library would, without compiling anything.
pub(super) fn check(pattern: &Expr) -> Result<(), &'static str> {
    let mut groups = vec![pattern];
    collect_groups(pattern, &mut groups);
    Walk { recursions: vec![0; groups.len()], groups, weight: 0 }.visit(pattern, 0)
}

fn collect_groups<'a>(expr: &'a Expr, groups: &mut Vec<&'a Expr>) {
    if let Expr::Group(_) = expr {
        groups.push(expr);
    }
    expr.children_iter().for_each(|child| collect_groups(child, groups));
}

/// What one copy of a node costs, without its children.
fn weight(expr: &Expr) -> usize {
    let class = |text: &str, is_folded: bool| {
        let tables = text.matches(r"\p").count() + text.matches(r"\P").count();
        text.len() + TABLE_WEIGHT * (tables + usize::from(is_folded))
    };
    match expr {
        Expr::Delegate { inner, casei } => class(inner, *casei),
        _ => 1,
    }
}

struct Walk<'a> {
    /// By number. The whole pattern is group 0.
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
