//! Writes snapshots in Prometheus' text format. It asks the dialect about each attribute once, and forgets MBeans that no longer exist.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use crate::bean::{Attribute, Group};
use crate::dialect::Dialect;
use crate::history::{History, Interval};
use crate::series::Series;
use crate::snapshot::{Row, Snapshot};
use crate::text::{push_labels, push_value};

/// The series of an attribute, with the indexes of its metric, the attribute and its family.
#[derive(Debug)]
struct Line {
    bean: usize,
    attribute: usize,
    family: usize,
    labels: Arc<str>,
    value: Option<f64>,
    factor: f64,
}

#[derive(Debug)]
struct KnownRow {
    group: &'static Group,
    tag_values: Vec<String>,
    histories: Vec<History>,
    lines: Vec<Line>,
    /// Whether the lines stay valid when the values change.
    is_named: bool,
    is_current: bool,
}

#[derive(Debug, Default)]
struct Family {
    header: String,
    /// Whether its series are known to have distinct labels.
    is_distinct: bool,
}

#[derive(Debug, Default)]
struct Families {
    indexes: BTreeMap<String, usize>,
    list: Vec<Family>,
    unused: Vec<usize>,
}

/// The state of one page of metrics between scrapes.
#[derive(Debug)]
pub struct Renderer {
    dialect: Dialect,
    /// By the name of the group and the values of the tags.
    rows: BTreeMap<String, KnownRow>,
    families: Families,
    uptime_s: f64,
}

impl Renderer {
    /// The state before the first scrape.
    #[must_use]
    pub fn new(dialect: Dialect) -> Self {
        Self { dialect, rows: BTreeMap::new(), families: Families::default(), uptime_s: 0.0 }
    }

    /// Changes the names, but keeps the rates and percentiles.
    pub fn set_dialect(&mut self, dialect: Dialect) {
        (self.dialect, self.families) = (dialect, Families::default());
        self.rows.values_mut().for_each(|row| row.is_named = false);
    }

    /// Appends a snapshot that was taken `uptime_s` after the start. Leaves out the families that `page` already has, which are `taken`.
    pub fn render(&mut self, snapshot: Snapshot, uptime_s: f64, taken: &[&str], page: &mut String) {
        let start_s = std::mem::replace(&mut self.uptime_s, uptime_s);
        for row in snapshot.rows {
            self.update(row, Interval { start_s, end_s: uptime_s });
        }
        self.rows.retain(|_, row| std::mem::take(&mut row.is_current));
        let Families { indexes, list, unused } = &mut self.families;
        let mut members = vec![Vec::new(); list.len()];
        for row in self.rows.values() {
            row.lines.iter().for_each(|line| members[line.family].push((row, line)));
        }
        unused.extend(indexes.extract_if(.., |_, index| members[*index].is_empty()).map(|it| it.1));
        let drops_duplicates =
            matches!(&self.dialect, Dialect::Exporter(rules) if rules.is_version_0);
        for (name, index) in indexes.iter().filter(|(name, _)| !taken.contains(&name.as_str())) {
            let (family, members) = (&mut list[*index], &mut members[*index]);
            if !family.is_distinct {
                let (mut seen, count) = (BTreeSet::new(), members.len());
                members.retain(|(_, line)| seen.insert(&*line.labels) || !drops_duplicates);
                family.is_distinct = seen.len() == count;
            }
            page.push_str(&family.header);
            for (row, line) in members {
                row.write(name, line, !family.is_distinct && !drops_duplicates, page);
            }
        }
    }

    fn update(&mut self, Row { group, tag_values, readings }: Row, interval: Interval) {
        let key = tag_values.iter().fold(group.name.to_owned(), |key, value| key + "\0" + value);
        let row = self.rows.entry(key).or_insert_with(|| KnownRow {
            group,
            tag_values,
            histories: vec![History::Absent; readings.len()],
            lines: Vec::new(),
            is_named: false,
            is_current: false,
        });
        row.is_current = true;
        for (index, reading) in readings.into_iter().enumerate() {
            row.histories[index].update(group.beans[index].kind, reading, interval);
        }
        if !row.is_named {
            row.name(&mut self.dialect, &mut self.families);
        }
    }
}

impl Families {
    /// Returns the index of the family of a new series.
    fn join(&mut self, series: &Series, attribute: Attribute<'_>) -> usize {
        let Series { name, metric_type, help, .. } = series;
        if let Some(&index) = self.indexes.get(name) {
            self.list[index].is_distinct = false;
            return index;
        }
        let help =
            help.clone().unwrap_or_else(|| Attribute { tag_values: &[], ..attribute }.text());
        let help = help.replace('\\', r"\\").replace('\n', r"\n");
        let index = self.unused.pop().unwrap_or_else(|| {
            self.list.push(Family::default());
            self.list.len() - 1
        });
        let header = format!("# HELP {name} {help}\n# TYPE {name} {metric_type}\n");
        self.list[index] = Family { header, is_distinct: true };
        self.indexes.insert(name.clone(), index);
        index
    }
}

impl KnownRow {
    fn attribute(&self, bean: usize, attribute: usize) -> Attribute<'_> {
        let (group, bean) = (self.group, &self.group.beans[bean]);
        Attribute { group, bean, tag_values: &self.tag_values, name: bean.attributes()[attribute] }
    }

    fn name(&mut self, dialect: &mut Dialect, families: &mut Families) {
        let (mut lines, mut reads_value) = (Vec::new(), false);
        // Most series of a row have the same labels.
        let (mut labels, mut text) = (Vec::new(), Arc::from(""));
        for (bean, history) in self.histories.iter().enumerate() {
            reads_value |= matches!(history, History::Text(_));
            for index in 0..self.group.beans[bean].attributes().len() {
                let attribute = self.attribute(bean, index);
                let number = history.number(attribute.bean.kind, index).unwrap_or_default();
                let value = match (history, attribute.name) {
                    (History::Text(text), _) => (*text).to_owned(),
                    (History::Number(_), _) | (_, "Count") => number.to_string(),
                    _ => format!("{number:?}"),
                };
                let Some(series) = dialect.series(attribute, &value, &mut reads_value) else {
                    continue;
                };
                let family = families.join(&series, attribute);
                let Series { value, factor, .. } = series;
                if series.labels != labels {
                    labels = series.labels;
                    text = label_text(&labels).into();
                }
                lines.push(Line {
                    bean,
                    attribute: index,
                    family,
                    labels: Arc::clone(&text),
                    value,
                    factor,
                });
            }
        }
        lines.shrink_to_fit();
        (self.lines, self.is_named) = (lines, !reads_value);
    }

    /// Like the exporter, adds the name of the MBean if the labels of a family are ambiguous.
    fn write(&self, name: &str, line: &Line, is_ambiguous: bool, page: &mut String) {
        let value = match (&self.histories[line.bean], line.value) {
            (History::Absent, _) => None,
            (history, None) => history.number(self.group.beans[line.bean].kind, line.attribute),
            (_, fixed) => fixed,
        };
        let Some(value) = value else { return };
        page.push_str(name);
        if is_ambiguous {
            push_labels(
                page,
                &[("_objectname", &self.attribute(line.bean, line.attribute).text())],
            );
            if let Some(others) = line.labels.strip_prefix('{') {
                page.pop();
                page.extend([",", others]);
            }
        } else {
            page.push_str(&line.labels);
        }
        // Integers are printed much faster.
        let value = value * line.factor;
        let whole = value as i64;
        push_value(page, if whole as f64 == value { &whole } else { &value });
    }
}

fn label_text(labels: &[(String, String)]) -> String {
    let labels: Vec<_> =
        labels.iter().map(|(name, value)| (name.as_str(), value as &dyn Display)).collect();
    let mut text = String::new();
    push_labels(&mut text, &labels);
    text
}
