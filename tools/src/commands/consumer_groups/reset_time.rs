//! The values of `--to-datetime` and `--by-duration`, in milliseconds since 1970.
//!
//! Earlier times count as 0, because negative timestamps have special meanings in ListOffsets.

use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::{Span, SpanRelativeTo};
use millrace_client::clock::unix_ms;
use millrace_coordinators::share::config::duration_ms;

const UNIX_EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

pub(super) fn parse_time(text: &str) -> Result<i64, String> {
    let padded = with_two_digits(text).unwrap_or_default();
    let pieces = Pieces::parse(text)
        .or_else(|error| Pieces::parse(&padded).map_err(|_| error.to_string()))?;
    let offset = pieces.to_numeric_offset();
    if offset.is_none() && pieces.time_zone_annotation().is_some() && !text.contains("[UTC]") {
        return Err("give the time zone as an offset, such as +01:00".into());
    }
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let offset_ms = offset.map_or(0, |offset| i64::from(offset.seconds()) * 1000);
    Ok((local.duration_since(UNIX_EPOCH).as_millis() as i64 - offset_ms).max(0))
}

/// Kafka's format allows any number of digits in a field, and spaces before it.
fn with_two_digits(text: &str) -> Option<String> {
    let (mut padded, mut rest) = (String::new(), text);
    for separator in ['-', '-', 'T', ':', ':', '.'] {
        let (field, after) = rest.split_once(separator)?;
        padded += &format!("{:02}{separator}", field.trim_start().parse::<u16>().ok()?);
        rest = after;
    }
    padded.extend(rest.split_whitespace());
    Some(padded)
}

pub(super) fn parse_time_ago(text: &str) -> Result<i64, jiff::Error> {
    Ok(unix_ms().saturating_sub(parse_duration(text)?).max(0))
}

/// Accepts Java's form, in which each number can have a sign, and also weeks and forms such as `2h 30m`.
fn parse_duration(text: &str) -> Result<i64, jiff::Error> {
    let negated = match text.strip_prefix('-') {
        Some(rest) => rest.to_owned(),
        None => format!("-{}", text.strip_prefix('+').unwrap_or(text)),
    };
    if let Some(ms) = duration_ms(text).or(duration_ms(&negated).map(|ms| -ms)) {
        return Ok(ms);
    }
    Ok(text.parse::<Span>()?.to_duration(SpanRelativeTo::days_are_24_hours())?.as_millis() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_many_spellings() {
        for text in [
            "2026-01-02T03:04:05.000",
            "2026-1-2T3:4:5.0",
            " 2026- 01-002T 04:04:05.000 +01:00 ",
            "2026-01-02T03:04:05.000Z\r",
            "2026-01-02T01:04:05.000-02",
            "2026-01-02T08:34:05.000+0530",
            "2026-01-02T04:04:05.000+01:00[Europe/Berlin]",
            "2026-01-02 03:04:05",
        ] {
            assert_eq!(parse_time(text), Ok(1_767_323_045_000), "{text}");
        }
        assert_eq!(parse_time("1970-01-02"), Ok(86_400_000));
        assert_eq!(parse_time("1969-12-31T23:59:59.999"), Ok(0));
        assert_eq!(parse_time("9999-12-31T23:59:59.999"), Ok(253_402_300_799_999));
        for text in
            ["", "26-01-02T03:04:05.000", "2026-2-30T3:4:5.0", "2026-01-02T03:04[Asia/Tokyo]"]
        {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_have_many_spellings() {
        for text in ["pt1h", "+PT+60M", "-PT-1H", "P1DT-23H", "PT3600.S", "PT3600,0S", "1h"] {
            assert_eq!(parse_duration(text).unwrap(), 3_600_000, "{text}");
        }
        assert_eq!(parse_duration("PT-0.5S").unwrap(), -500);
        assert_eq!(parse_time_ago("P9999999D").unwrap(), 0);
        for text in ["", "P", "PT", "P1M", "PT1M1H"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
