//! The values of all MBeans at one moment.

use std::fmt::Display;

use crate::bean::Group;

/// Durations since the start of the node.
#[derive(Debug, Clone)]
pub struct Distribution {
    /// Their exact number. The buckets may be estimates from a sample.
    pub count: u64,
    /// The duration in milliseconds and the count of each bucket, shortest first. The buckets never change.
    pub buckets: Vec<(f64, u64)>,
}

/// What the server has measured for one metric.
#[derive(Debug, Clone)]
pub enum Reading {
    /// The value is unknown, so the metric has no series.
    Absent,
    /// The value of a gauge, or the total from which rates follow.
    Number(f64),
    /// A rule can turn it into a label.
    Text(&'static str),
    /// For a histogram.
    Durations(Box<Distribution>),
}

macro_rules! from_numbers {
    ($($number:ty),*) => {$(
        impl From<$number> for Reading {
            fn from(number: $number) -> Self {
                Self::Number(number as f64)
            }
        }
    )*};
}
from_numbers!(i64, u64, usize);

impl From<bool> for Reading {
    fn from(is_true: bool) -> Self {
        Self::Number(is_true.into())
    }
}

impl<T: Into<Self>> From<Option<T>> for Reading {
    fn from(known: Option<T>) -> Self {
        known.map_or(Self::Absent, Into::into)
    }
}

/// A group of the table with this many tags.
pub trait Readings<const TAGS: usize> {
    const GROUP: &'static Group;

    /// In the order of the group's metrics.
    fn into_list(self) -> Vec<Reading>;
}

#[derive(Debug)]
pub struct Row {
    pub group: &'static Group,
    pub tag_values: Vec<String>,
    pub readings: Vec<Reading>,
}

/// The readings of one scrape.
#[derive(Debug, Default)]
pub struct Snapshot {
    pub(crate) rows: Vec<Row>,
}

impl Snapshot {
    /// Adds a group of the table, with the values of its tags.
    pub fn put<const TAGS: usize, R: Readings<TAGS>>(
        &mut self,
        tags: [&dyn Display; TAGS],
        readings: R,
    ) {
        let tag_values = tags.iter().map(ToString::to_string).collect();
        self.rows.push(Row { group: R::GROUP, tag_values, readings: readings.into_list() });
    }
}
