//! The CSV of `--export` and `--from-file`: `topic,partition,offset`, after the group unless exactly one is named.

use std::collections::BTreeMap;
use std::path::Path;

use millrace_client::offsets::Offsets;
use millrace_client::partition::NamedPartition;
use millrace_formats::text::escape::escape;
use millrace_formats::user_file::{self, FileFormat};

use crate::commands::error::{CommandError, invalid};

/// Kafka's tool quotes longer fields.
const UNQUOTED_CHARS_MAX: usize = 24;

pub(super) fn format_line(group: Option<&str>, partition: &NamedPartition, offset: i64) -> String {
    let field = |text: &str| {
        let is_plain = text.len() <= UNQUOTED_CHARS_MAX && text.chars().all(|c| c > ',');
        if is_plain {
            format!("{},", escape(text))
        } else {
            format!("\"{}\",", escape(text).replace('"', "\"\""))
        }
    };
    format!(
        "{}{}{},{offset}",
        group.map(field).unwrap_or_default(),
        field(&partition.topic),
        partition.index
    )
}

/// Returns the offsets by group. Lines without a group belong to `only_group`.
pub(super) fn read(
    path: &Path,
    only_group: Option<&str>,
) -> Result<BTreeMap<String, Offsets>, CommandError> {
    let text = user_file::read(path, FileFormat::SavedResult)
        .or_else(|error| invalid(format!("cannot read {}: {error}", path.display())))?;
    let mut groups: BTreeMap<String, Offsets> = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let Some((group, partition, offset)) = parse_line(line, only_group) else {
            let group = if only_group.is_some() { "" } else { "group," };
            return invalid(format!(
                "line {number} of {} is not {group}topic,partition,offset",
                path.display()
            ));
        };
        groups.entry(group).or_default().insert(partition, offset);
    }
    Ok(groups)
}

/// Only the group can contain a comma, so the line is split from its end.
fn parse_line(line: &str, only_group: Option<&str>) -> Option<(String, NamedPartition, i64)> {
    // Kafka allows one empty field at the end.
    let line = line.trim_end();
    let line = line.strip_suffix(',').or(line.strip_suffix(",\"\"")).unwrap_or(line);
    let mut fields = line.rsplitn(4, ',').map(str::trim).map(|field| {
        let quoted = field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        quoted.map_or_else(|| field.to_owned(), |text| text.replace("\"\"", "\""))
    });
    let (offset, index, topic) =
        (fields.next()?.trim().parse().ok()?, fields.next()?.trim().parse().ok()?, fields.next()?);
    Some((
        fields.next().or(only_group.map(str::to_owned))?,
        NamedPartition { topic, index },
        offset,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exported_lines_are_read_back() {
        let partition = NamedPartition::new("a-topic-with-a-rather-long-name", 3);
        for group in ["plain", "domain\\group", "with, \"quotes\" "] {
            let expected = Some((group.to_owned(), partition.clone(), 7));
            assert_eq!(parse_line(&format_line(Some(group), &partition, 7), None), expected);
            assert_eq!(parse_line(&format_line(None, &partition, 7), Some(group)), expected);
        }
        assert_eq!(parse_line("t,0,1", None), None);
    }

    #[test]
    fn lines_can_have_padding_but_no_missing_numbers() {
        for line in ["t,1,5,", "g,t,1,5, ", r#"t,+1,05,"""#, r#""t" ,"1"," 5 ""#] {
            let expected = ("g".to_owned(), NamedPartition::new("t", 1), 5);
            assert_eq!(parse_line(line, Some("g")), Some(expected), "{line}");
        }
        for line in ["t", "t,1", "t,1,", "g,t,1,", "t,,5", "t,1,null", "t,1,5,,", "t,1,5.0"] {
            assert_eq!(parse_line(line, Some("g")), None, "{line}");
        }
    }
}
