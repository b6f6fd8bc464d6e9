//! Sizes, rates and times in the unit that is easiest to read.

/// For example `12.3 MB/s`.
pub fn byte_rate(bytes_per_s: f64) -> String {
    if bytes_per_s >= 1e9 {
        format!("{:.2} GB/s", bytes_per_s / 1e9)
    } else if bytes_per_s >= 1e6 {
        format!("{:.1} MB/s", bytes_per_s / 1e6)
    } else {
        format!("{:.1} kB/s", bytes_per_s / 1e3)
    }
}

/// Events per second, with decimals only for low rates.
pub fn rate(per_s: f64) -> String {
    let rounded = if per_s >= 10.0 { per_s.round() } else { (per_s * 100.0).round() / 100.0 };
    rounded.to_string()
}

/// An exact size, for example `16 KiB` or `1000 bytes`.
pub fn size(bytes: u64) -> String {
    let units = [(1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.into_iter().find(|(unit, _)| bytes > 0 && bytes.is_multiple_of(*unit)) {
        Some((unit, name)) => format!("{} {name}", bytes / unit),
        None => count(bytes, "byte"),
    }
}

/// For example `1 partition` or `6 partitions`.
pub fn count(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// For example `1.50 ms`.
pub fn micros(us: f64) -> String {
    if us >= 1e6 {
        format!("{:.2} s", us / 1e6)
    } else if us >= 1e3 {
        format!("{:.2} ms", us / 1e3)
    } else {
        format!("{us:.0} us")
    }
}

/// Up to two decimals, and fewer for large values.
pub fn number(value: f64) -> String {
    let decimals = [100.0, 10.0].iter().take_while(|limit| value < **limit).count();
    format!("{value:.decimals$}")
}
