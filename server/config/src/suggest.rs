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
        .map(|known| (strsim::osa_distance(&name, known), known))
        .filter(|(distance, _)| *distance <= limit)
        .min()
        .map(|(_, known)| known)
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
        let swapped = nearest_within("num.partitoins", known.into_iter(), 1);
        assert_eq!(swapped, Some("num.partitions"), "a swap of neighbours is one mistake");
    }
}
