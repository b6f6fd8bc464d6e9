//! Numbers in the files of `/proc`, which proc(5) describes.

/// Returns a field of `/proc/PID/stat`. Fields are counted from 1, as in proc(5). `None` if it is missing or not an unsigned number.
#[must_use]
pub fn stat_field(stat: &str, number: usize) -> Option<u64> {
    // The second field is the command name in parentheses, which can itself contain spaces and parentheses.
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_ascii_whitespace().nth(number.checked_sub(3)?)?.parse().ok()
}

/// Returns the number after `name` in the first line that starts with it, for files such as `/proc/PID/status`.
#[must_use]
pub fn named_field(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_ascii_whitespace().next()?.parse().ok()
}
