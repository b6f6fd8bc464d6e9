//! Estimates when a disk will be full.
//!
//! Retention deletes whole segments, so the used space is a sawtooth that rises most of the time, even if the disk never fills.
//! While deletions recur, the trend is therefore that of the peaks before them.

use serde::Serialize;

/// The time between two points.
pub(super) const STEP_S: u32 = 30;
/// The trend is that of the last half hour. In points.
const WINDOW: usize = 60;
/// More than the default of `log.retention.check.interval.ms`. In points.
const WINDOW_MIN: usize = 12;
/// A few hours say nothing about a later time.
const HORIZON_S: f64 = 30.0 * 86_400.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Trend {
    Unknown,
    Steady,
    Filling,
}

/// The trend, and the seconds until the disk is full. `used` has NaN for gaps.
pub(super) fn forecast(used: &[f32], total_bytes: f64) -> (Trend, Option<f64>) {
    let points = used.iter().map(|it| f64::from(*it)).enumerate();
    let points: Vec<_> = points.filter(|it| !it.1.is_nan()).collect();
    let Some((level, per_point)) = growth(&points) else { return (Trend::Unknown, None) };
    let seconds = (total_bytes - level).max(0.0) / per_point * f64::from(STEP_S);
    if per_point > 0.0 && seconds < HORIZON_S {
        (Trend::Filling, Some(seconds.round()))
    } else {
        (Trend::Steady, None)
    }
}

/// The level that grows, and its growth per point.
fn growth(points: &[(usize, f64)]) -> Option<(f64, f64)> {
    let now = *points.last()?;
    // Each peak with the depth of the drop after it.
    let mut peaks: Vec<((usize, f64), f64)> = Vec::new();
    let (mut is_falling, mut rise_start) = (false, 0);
    for (index, pair) in points.windows(2).enumerate().filter(|(_, it)| it[0].1 != it[1].1) {
        let drop = pair[0].1 - pair[1].1;
        if drop > 0.0 {
            rise_start = index + 1;
            match peaks.last_mut() {
                Some((_, depth)) if is_falling => *depth += drop,
                _ => peaks.push((pair[0], drop)),
            }
        }
        is_falling = drop > 0.0;
    }
    let (candidates, last, noise) = match peaks[..] {
        [.., (before, _), (peak, depth)]
            if now.0 - peak.0 <= WINDOW_MIN + 2 * (peak.0 - before.0) =>
        {
            let last = if now.1 > peak.1 { now } else { peak };
            (peaks.iter().map(|it| it.0).collect(), last, depth / 2.0)
        }
        _ => (points[rise_start..].to_vec(), now, 0.0),
    };
    let first = candidates.iter().rfind(|it| it.0 + WINDOW <= last.0).or(candidates.first())?;
    let (elapsed, grown) = (last.0 - first.0, last.1 - first.1);
    let per_point = if grown > noise { grown / elapsed as f64 } else { 0.0 };
    (elapsed >= WINDOW_MIN).then_some((last.1, per_point))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(points: u16, used: fn(f32) -> f32) -> (Trend, Option<f64>) {
        forecast(&(0..points).map(|it| used(it.into())).collect::<Vec<_>>(), 10_000.0)
    }

    #[test]
    fn sawtooth_of_retention_is_steady_in_every_phase() {
        for points in 500..720 {
            assert_eq!(of(points, |it| it % 10.0 * 500.0), (Trend::Steady, None));
            assert_eq!(of(points, |it| it % 200.0 * 40.0), (Trend::Steady, None));
        }
    }

    #[test]
    fn growth_is_found_under_a_sawtooth_and_after_a_cleanup() {
        assert_eq!(of(5, |it| it * 10.0), (Trend::Unknown, None));
        assert_eq!(of(101, |it| it * 10.0), (Trend::Filling, Some(27_000.0)));
        assert_eq!(of(103, |it| it * 10.0 + it % 10.0 * 50.0), (Trend::Filling, Some(25_680.0)));
        let refilled = |it| if it < 50.0 { 9_900.0 } else { it * 10.0 };
        assert_eq!(of(101, refilled), (Trend::Filling, Some(27_000.0)));
    }
}
