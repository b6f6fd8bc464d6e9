//! Filters, sorts and pages the rows of a list.

use std::cmp::Ordering;

use serde::Serialize;

use crate::call::{Call, Reply};
use crate::error::ApiError;

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 10_000;

/// The value of a row in a column.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Key<'a> {
    /// Sorted without regard to case, and searched by `filter`.
    Text(&'a str),
    Number(f64),
    /// Sorted last in both directions.
    Unknown,
}

/// The name of a column in `sort`, and its value in a row.
pub(crate) type Column<T> = (&'static str, for<'r> fn(&'r T) -> Key<'r>);

/// A part of a list.
#[derive(Debug, Serialize)]
pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    /// The number of rows that match the filter.
    pub(crate) total: usize,
}

/// The parameters that every list takes.
#[derive(Debug, Default)]
pub(crate) struct Paging {
    /// In lower case. A row matches if each word occurs in one of its text columns.
    filter: String,
    sort: Option<String>,
    descending: bool,
    skip: usize,
    limit: usize,
}

impl Key<'_> {
    pub(crate) fn number(value: Option<f64>) -> Self {
        value.map_or(Self::Unknown, Self::Number)
    }

    pub(crate) fn integer(value: Option<i64>) -> Self {
        Self::number(value.map(|value| value as f64))
    }
}

impl<T: Serialize> Page<T> {
    /// Also tells when the rows were collected, and what is missing.
    pub(crate) fn reply(&self, sampled_ms: i64, notices: &[String]) -> Result<Reply, ApiError> {
        #[derive(Serialize)]
        struct Sampled<'a, T> {
            items: &'a [T],
            total: usize,
            sampled_ms: i64,
            notices: &'a [String],
        }
        Reply::json(&Sampled { items: &self.items, total: self.total, sampled_ms, notices })
    }
}

impl Paging {
    pub(crate) fn of(call: &Call<'_>) -> Result<Self, ApiError> {
        Ok(Self {
            filter: call.query("filter").unwrap_or_default().to_lowercase(),
            sort: call.query("sort").filter(|name| !name.is_empty()).map(str::to_owned),
            descending: call.flag("descending")?,
            skip: call.number("skip")?.unwrap_or(0),
            limit: call.number("limit")?.unwrap_or(LIMIT_DEFAULT).min(LIMIT_MAX),
        })
    }

    /// Rows keep their order if there is no `sort`, or if they are equal in it.
    pub(crate) fn page<T>(&self, rows: Vec<T>, columns: &[Column<T>]) -> Result<Page<T>, ApiError> {
        let names: Vec<_> = columns.iter().map(|column| column.0).collect();
        let Page { items, total } =
            self.select(rows.len(), &names, &|row, column| columns[column].1(&rows[row]))?;
        let mut rows: Vec<_> = rows.into_iter().map(Some).collect();
        Ok(Page { items: items.into_iter().filter_map(|row| rows[row].take()).collect(), total })
    }

    /// The indexes of the rows of the page. `key` takes the indexes of a row and of a column.
    pub(crate) fn select<'r>(
        &self,
        rows: usize,
        columns: &[&str],
        key: &dyn Fn(usize, usize) -> Key<'r>,
    ) -> Result<Page<usize>, ApiError> {
        let mut items: Vec<_> =
            (0..rows).filter(|row| self.matches(columns.len(), &|it| key(*row, it))).collect();
        if let Some(name) = &self.sort {
            let Some(column) = columns.iter().position(|it| it == name) else {
                return Err(ApiError::invalid(format!(
                    "The parameter sort must be one of {}.",
                    columns.join(", ")
                )));
            };
            let keys: Vec<_> = (0..rows).map(|row| key(row, column)).collect();
            sort(&mut items, &|a, b| compare(keys[a], keys[b], self.descending));
        }
        let total = items.len();
        Ok(Page { items: items.into_iter().skip(self.skip).take(self.limit).collect(), total })
    }

    fn matches<'r>(&self, columns: usize, key: &dyn Fn(usize) -> Key<'r>) -> bool {
        if self.filter.is_empty() {
            return true;
        }
        let mut all = String::new();
        for column in 0..columns {
            if let Key::Text(text) = key(column) {
                all.extend([&text.to_lowercase(), " "]);
            }
        }
        self.filter.split_whitespace().all(|word| all.contains(word))
    }
}

/// A stable sort whose code is in the program once, whatever the type of the rows.
pub(crate) fn sorted<T>(rows: Vec<T>, order: &dyn Fn(&T, &T) -> Ordering) -> Vec<T> {
    let mut indexes: Vec<_> = (0..rows.len()).collect();
    sort(&mut indexes, &|a, b| order(&rows[a], &rows[b]));
    let mut rows: Vec<_> = rows.into_iter().map(Some).collect();
    indexes.into_iter().filter_map(|row| rows[row].take()).collect()
}

fn sort(indexes: &mut [usize], order: &dyn Fn(usize, usize) -> Ordering) {
    indexes.sort_by(|a, b| order(*a, *b));
}

fn compare(one: Key<'_>, other: Key<'_>, descending: bool) -> Ordering {
    let lower = |byte: u8| byte.to_ascii_lowercase();
    let order = match (one, other) {
        (Key::Unknown, Key::Unknown) => Ordering::Equal,
        (Key::Unknown, _) => return Ordering::Greater,
        (_, Key::Unknown) => return Ordering::Less,
        (Key::Text(a), Key::Text(b)) => a.bytes().map(lower).cmp(b.bytes().map(lower)),
        (Key::Number(a), Key::Number(b)) => a.total_cmp(&b),
        (Key::Number(_), Key::Text(_)) => Ordering::Less,
        (Key::Text(_), Key::Number(_)) => Ordering::Greater,
    };
    if descending { order.reverse() } else { order }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row = (&'static str, Option<i64>);
    const ROWS: [Row; 4] = [("b x", Some(10)), ("a", None), ("C X", Some(9)), ("d", Some(10))];
    const COLUMNS: &[Column<Row>] =
        &[("name", |it| Key::Text(it.0)), ("size", |it| Key::integer(it.1))];

    fn by(sort: &str) -> Paging {
        Paging { sort: Some(sort.into()), limit: 9, ..Paging::default() }
    }

    #[test]
    fn lists_are_filtered_then_sorted_then_cut() {
        for (paging, names, total) in [
            (by("name"), "a,b x,C X,d", 4),
            (by("size"), "C X,b x,d,a", 4),
            (Paging { descending: true, ..by("size") }, "b x,d,C X,a", 4),
            (Paging { filter: "x c".into(), ..by("name") }, "C X", 1),
            (Paging { skip: 1, limit: 2, ..by("name") }, "b x,C X", 4),
            (Paging { skip: usize::MAX, ..by("name") }, "", 4),
        ] {
            let page = paging.page(ROWS.to_vec(), COLUMNS).unwrap();
            let found: Vec<_> = page.items.iter().map(|it| it.0).collect();
            assert_eq!((found.join(",").as_str(), page.total), (names, total), "{paging:?}");
        }
        assert!(by("colour").page(ROWS.to_vec(), COLUMNS).is_err());
    }
}
