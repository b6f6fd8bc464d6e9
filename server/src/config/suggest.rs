//! Suggestions for misspelled settings.

/// Returns the name in `known` that is most similar to `name`, if it is similar enough.
pub(super) fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    nearest_within(name, known, 4)
}

/// Like [`nearest`], for a name with at most this many wrong characters.
pub(super) fn nearest_within<'a>(
    name: &str,
    known: impl Iterator<Item = &'a str>,
    mistakes_max: usize,
) -> Option<&'a str> {
    // Container images take settings from variables such as `KAFKA_LOG_DIRS`.
    let name = name.trim_start_matches("KAFKA_").to_ascii_lowercase().replace(['_', '-'], ".");
    let limit = (name.len() / 3).clamp(1, mistakes_max);
    known
        .filter(|known| known.len().abs_diff(name.len()) <= limit)
        .map(|known| (distance(name.as_bytes(), known.as_bytes()), known))
        .filter(|(distance, _)| *distance <= limit)
        .min()
        .map(|(_, known)| known)
}

/// The Damerau-Levenshtein distance: the number of insertions, deletions, replacements and swaps of neighbouring characters.
fn distance(left: &[u8], right: &[u8]) -> usize {
    let mut before: Vec<usize> = Vec::new();
    let mut above: Vec<usize> = (0..=right.len()).collect();
    for (i, &a) in left.iter().enumerate() {
        let mut row = Vec::with_capacity(above.len());
        row.push(i + 1);
        for (j, &b) in right.iter().enumerate() {
            let mut cost = (above[j] + usize::from(a != b)).min(above[j + 1] + 1).min(row[j] + 1);
            if i > 0 && j > 0 && a == right[j - 1] && left[i - 1] == b {
                cost = cost.min(before[j - 1] + 1);
            }
            row.push(cost);
        }
        before = above;
        above = row;
    }
    above.last().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_names_are_found() {
        let known = ["log.dirs", "log.dir", "num.partitions", "socket.request.max.bytes"];
        for (name, expected) in [
            ("log.dirz", Some("log.dir")),
            ("num.partition", Some("num.partitions")),
            ("num.partitoins", Some("num.partitions")),
            ("Num.Partitions", Some("num.partitions")),
            ("lisners", None),
            ("socket.max.request.bytes", None),
            ("x", None),
            ("", None),
        ] {
            assert_eq!(nearest(name, known.into_iter()), expected, "{name}");
        }
        assert_eq!(distance(b"abc", b"acb"), 1);
        assert_eq!(distance(b"", b"abc"), 3);
    }
}
