//! Prometheus' text format, version 0.0.4: families of samples with labels.

use std::fmt::{self, Display};

use millrace_formats::text::escape::is_unprintable;

/// The text of a response, built family by family.
#[derive(Debug, Default)]
pub(super) struct Exposition(String);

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
        let text = &mut self.0;
        text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {}\n", kind.name()));
        MetricFamily { text, name }
    }

    /// Repeats a family that has been written, under another name.
    pub(super) fn copy_family(&mut self, name: &str, copy: &str, help: &str) {
        let Some(start) = self.0.find(&format!("\n# TYPE {name} ")) else { return };
        let lines = self.0[start + 1..].split_inclusive('\n');
        let lines = lines.take_while(|line| !line.starts_with("# HELP "));
        let family: String = lines.map(|line| line.replacen(name, copy, 1)).collect();
        self.0.push_str(&format!("# HELP {copy} {help}\n{family}"));
    }

    pub(super) fn finish(self) -> String {
        self.0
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
        for (index, (name, label)) in labels.iter().enumerate() {
            self.text.push(if index == 0 { '{' } else { ',' });
            self.text.push_str(name);
            self.text.push_str("=\"");
            write_text(&mut Escaped(self.text), label);
            self.text.push('"');
        }
        self.text.push_str(if labels.is_empty() { " " } else { "} " });
        write_text(self.text, &value);
        self.text.push('\n');
    }
}

/// Escapes the characters that end a label. The format has no notation for other unprintable characters, so the label's value
/// has them as `\u{1b}`.
struct Escaped<'t>(&'t mut String);

impl fmt::Write for Escaped<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for (at, c) in text.char_indices() {
            match c {
                // Prometheus rejects duplicate series, so a name that looks like an escaped one needs a label of its own.
                '\\' if text[at..].starts_with(r"\u{") => self.0.push_str(r"\\u{5c}"),
                '\\' => self.0.push_str(r"\\"),
                '"' => self.0.push_str("\\\""),
                '\n' => self.0.push_str(r"\n"),
                _ if is_unprintable(c) => write!(self.0, "\\{}", c.escape_unicode())?,
                _ => self.0.push(c),
            }
        }
        Ok(())
    }
}

fn write_text(target: &mut impl fmt::Write, value: &dyn Display) {
    write!(target, "{value}").expect("writing to a string cannot fail");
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
