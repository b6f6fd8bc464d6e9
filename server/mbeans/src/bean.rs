//! The names and attributes of MBeans.

/// How the attributes of a metric follow from its reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Gauge,
    /// A count with its rates per second.
    Meter,
    /// Nanoseconds in some state, whose rates are shares of the time.
    TimeMeter,
    /// A gauge with the share of the last minute.
    TimeShare,
    Histogram,
    /// Kafka's newer metrics are attributes of an MBean that has only a type.
    Plain,
    /// Such an attribute with the rate of a count.
    PlainRate,
}

const METER: [&str; 5] =
    ["Count", "MeanRate", "OneMinuteRate", "FiveMinuteRate", "FifteenMinuteRate"];
const HISTOGRAM: [&str; 10] = [
    "Count",
    "Mean",
    "Min",
    "50thPercentile",
    "75thPercentile",
    "95thPercentile",
    "98thPercentile",
    "99thPercentile",
    "999thPercentile",
    "Max",
];
/// Of the attributes of a histogram from `Min` on.
pub const QUANTILES: [f64; 8] = [0.0, 0.5, 0.75, 0.95, 0.98, 0.99, 0.999, 1.0];

/// A line of the table.
#[derive(Debug)]
pub struct Bean {
    pub domain: &'static str,
    pub type_name: &'static str,
    pub name: &'static str,
    pub kind: Kind,
}

impl Bean {
    pub const fn is_plain(&self) -> bool {
        matches!(self.kind, Kind::Plain | Kind::PlainRate)
    }

    pub const fn attributes(&self) -> &[&'static str] {
        match self.kind {
            Kind::Gauge | Kind::TimeShare => &["Value"],
            Kind::Meter | Kind::TimeMeter => &METER,
            Kind::Histogram => &HISTOGRAM,
            Kind::Plain | Kind::PlainRate => std::slice::from_ref(&self.name),
        }
    }
}

/// Metrics that exist together, for example once for each partition.
#[derive(Debug)]
pub struct Group {
    pub name: &'static str,
    /// The keys that follow `type` and `name`, in Kafka's order.
    pub tags: &'static [&'static str],
    pub beans: &'static [Bean],
}

/// An attribute of one MBean.
#[derive(Debug, Clone, Copy)]
pub struct Attribute<'a> {
    pub group: &'a Group,
    pub bean: &'a Bean,
    pub tag_values: &'a [String],
    pub name: &'a str,
}

impl<'a> Attribute<'a> {
    /// As in Kafka, a tag without a value is left out.
    pub fn tags(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.group
            .tags
            .iter()
            .zip(self.tag_values)
            .map(|(key, value)| (*key, value.as_str()))
            .filter(|(_, value)| !value.is_empty())
    }

    /// The keys and values of the object name.
    pub fn properties(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let name = (!self.bean.is_plain()).then_some(("name", self.bean.name));
        [("type", self.bean.type_name)].into_iter().chain(name).chain(self.tags())
    }

    /// The exporter's notation: `kafka.log<type=Log, name=Size, topic=t, partition=0><>Value`.
    pub fn text(self) -> String {
        let mut text = self.bean.domain.to_owned();
        for (index, (key, value)) in self.properties().enumerate() {
            text.extend([if index == 0 { "<" } else { ", " }, key, "=", value]);
        }
        text + "><>" + self.name
    }
}
