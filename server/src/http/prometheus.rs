//! Prometheus' text format, version 0.0.4: families of samples with labels.

use std::fmt::Display;

use millrace_mbeans::text::{push_labels, push_value};

/// The text of a response, built family by family.
#[derive(Debug, Default)]
pub(super) struct Exposition {
    text: String,
    names: Vec<&'static str>,
}

/// The type of a family.
#[derive(Debug, Clone, Copy)]
pub(super) enum MetricType {
    Counter,
    Gauge,
    Histogram,
}

impl MetricType {
    const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// Writes the samples of a family.
#[derive(Debug)]
pub(super) struct MetricFamily<'e> {
    text: &'e mut String,
    name: &'static str,
}

impl Exposition {
    /// Starts a family. Its samples must be written before the next one starts.
    pub(super) fn family(
        &mut self,
        kind: MetricType,
        name: &'static str,
        help: &str,
    ) -> MetricFamily<'_> {
        self.names.push(name);
        let text = &mut self.text;
        text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {}\n", kind.name()));
        MetricFamily { text, name }
    }

    /// Repeats a family that has been written, under another name.
    pub(super) fn copy_family(&mut self, name: &str, copy: &str, help: &str) {
        let Some(start) = self.text.find(&format!("\n# TYPE {name} ")) else { return };
        let lines = self.text[start + 1..].split_inclusive('\n');
        let lines = lines.take_while(|line| !line.starts_with("# HELP "));
        let family: String = lines.map(|line| line.replacen(name, copy, 1)).collect();
        self.text.push_str(&format!("# HELP {copy} {help}\n{family}"));
    }

    /// The families so far.
    pub(super) fn names(&self) -> &[&'static str] {
        &self.names
    }

    pub(super) fn finish(self) -> String {
        self.text
    }
}

impl MetricFamily<'_> {
    pub(super) fn put(&mut self, labels: &[(&str, &dyn Display)], value: impl Display) {
        self.put_suffixed("", labels, value);
    }

    /// Writes a sample whose name has a suffix, such as `_bucket`.
    pub(super) fn put_suffixed(
        &mut self,
        suffix: &str,
        labels: &[(&str, &dyn Display)],
        value: impl Display,
    ) {
        self.text.push_str(self.name);
        self.text.push_str(suffix);
        push_labels(self.text, labels);
        push_value(self.text, &value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped() {
        let mut exposition = Exposition::default();
        let mut family = exposition.family(MetricType::Gauge, "a_b", "Help.");
        family.put(&[], 1.5);
        family.put(&[("x", &"q\"\\\n"), ("y", &7)], 2);
        let mut family = exposition.family(MetricType::Histogram, "h", "More.");
        family.put_suffixed("_sum", &[("le", &"+Inf")], 3);
        assert_eq!(
            exposition.finish(),
            "# HELP a_b Help.\n# TYPE a_b gauge\na_b 1.5\na_b{x=\"q\\\"\\\\\\n\",y=\"7\"} 2\n\
             # HELP h More.\n# TYPE h histogram\nh_sum{le=\"+Inf\"} 3\n"
        );
    }
}
