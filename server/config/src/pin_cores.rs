//! The setting `millrace.pin.cores`.

use super::Problem;
use super::broker_config::SHARDS_MAX;
use super::settings::Settings;

/// Parses a list of cores and ranges of cores, such as `0-3,8`.
pub(super) fn pin_cores(s: &Settings, problems: &mut Vec<Problem>) -> Option<Vec<usize>> {
    const KEY: &str = "millrace.pin.cores";
    let mut cores = Vec::new();
    for item in s.list(KEY) {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let range = first.trim_ascii().parse::<usize>().ok().zip(last.trim_ascii().parse().ok());
        match range {
            Some((first, last)) if first <= last && last - first < SHARDS_MAX => {
                cores.extend(first..=last);
            }
            _ => {
                problems.push(Problem::new(
                    KEY,
                    item,
                    "it must be the number of a core, or a range such as 0-3",
                ));
                return None;
            }
        }
    }
    let distinct: std::collections::BTreeSet<usize> = cores.iter().copied().collect();
    if distinct.len() < cores.len() || cores.len() > SHARDS_MAX {
        let message = format!("it must name at most {SHARDS_MAX} cores, each of them once");
        problems.push(Problem::new(KEY, s.display_text(KEY), message));
        return None;
    }
    Some(cores)
}
