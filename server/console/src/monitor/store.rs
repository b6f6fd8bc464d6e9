//! The series of one kind, within a limit of memory. All of them get coarser before any is left out.

use std::collections::BTreeMap;
use std::ops::Range;

use super::series::{GAP, Grid, KEPT_S, Peaks, SPAN_BYTES, Series, Values};

const SPANS_MIN: usize = 64;
const SPANS_MAX: usize = 768;
/// An entry of a map whose nodes are half full.
const ENTRY_BYTES: usize = 2 * size_of::<(u64, Series)>() + 16;

pub(super) struct Store {
    /// By a hash of the name, whose length clients choose.
    series: BTreeMap<u64, Series>,
    peaks: Peaks,
    bytes_max: usize,
    spans_max: usize,
    /// How many series of the current sample found no room.
    refused: usize,
}

impl Store {
    pub(super) const fn new(bytes_max: usize, peaks: Peaks) -> Self {
        Self { series: BTreeMap::new(), peaks, bytes_max, spans_max: SPANS_MAX, refused: 0 }
    }

    pub(super) fn record(&mut self, key: u64, time: &Range<u32>, values: [Option<f64>; 4]) {
        if self.is_left_out(key) {
            self.refused += 1;
            return;
        }
        let series = self.series.entry(key).or_insert(Series::new(time.start));
        series.extend(time.start, GAP);
        series.extend(time.end, values.map(|value| value.map_or(f32::NAN, |it| it as f32)));
        series.limit(self.spans_max, self.peaks);
    }

    pub(super) fn is_left_out(&self, key: u64) -> bool {
        self.series.len() >= self.bytes_max / (ENTRY_BYTES + SPANS_MIN * SPAN_BYTES)
            && !self.series.contains_key(&key)
    }

    /// Ends a sample. Series that have ended make room for those that were refused.
    pub(super) fn trim(&mut self, now: u32) {
        let mut needed = std::mem::take(&mut self.refused);
        self.series.retain(|_, series| {
            let age = now.saturating_sub(series.end());
            let is_dropped = age > KEPT_S || (age > 0 && needed > 0);
            needed = needed.saturating_sub(is_dropped.into());
            !is_dropped
        });
        let mut bytes = self.bytes();
        if bytes < self.bytes_max / 2 {
            self.spans_max = SPANS_MAX;
        }
        while bytes > self.bytes_max && self.spans_max > SPANS_MIN {
            self.spans_max = SPANS_MIN.max(self.spans_max * 7 / 8);
            self.series.values_mut().for_each(|series| series.limit(self.spans_max, self.peaks));
            bytes = self.bytes();
        }
    }

    /// Combines series. A gap in one is a gap in the result, because a partial sum would look like a drop.
    pub(super) fn read(&self, keys: &[u64], grid: Grid) -> Vec<Values> {
        let mut points: Vec<Option<Values>> = vec![None; grid.points];
        for series in keys.iter().filter_map(|key| self.series.get(key)) {
            series.resample(grid, self.peaks, &mut |point, values| {
                let total = points[point].get_or_insert([0.0; 4]);
                for ((total, value), is_peak) in total.iter_mut().zip(values).zip(self.peaks) {
                    let sum = *total + value;
                    *total = if is_peak && !sum.is_nan() { total.max(value) } else { sum };
                }
            });
        }
        points.into_iter().map(|values| values.unwrap_or(GAP)).collect()
    }

    fn bytes(&self) -> usize {
        self.series.values().map(|series| ENTRY_BYTES + series.capacity() * SPAN_BYTES).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEAKS: Peaks = [false, true, false, false];

    #[test]
    fn six_hours_keep_their_means_and_peaks_within_the_limit() {
        let mut store = Store::new(8_000, PEAKS);
        for now in (10..=30_000).step_by(10) {
            let (wave, spike) = (f64::from(now % 20), f64::from(now == 12_000));
            (0..9).for_each(|key| {
                store.record(key, &(now - 10..now), [Some(wave), Some(spike), None, None]);
            });
            store.trim(now);
            assert!(store.bytes() <= 8_000, "{} bytes at {now}", store.bytes());
        }
        let points = store.read(&[0], Grid::ending(30_000, 21_600, 600));
        assert!(points.iter().all(|it| (it[0] - 5.0).abs() < 0.5 && it[2].is_nan()), "{points:?}");
        assert_eq!((points[5][1], points[30][1]), (1.0, 0.0));
        let recent = store.read(&[0], Grid::ending(30_000, 20, 10));
        assert_eq!((recent[0][0], recent[1][0]), (10.0, 0.0));

        assert!(store.is_left_out(8));
        store.record(8, &(30_000..30_010), [None; 4]);
        store.trim(30_010);
        assert!(!store.is_left_out(8), "a series that has ended makes room");
    }

    #[test]
    fn sums_have_the_gaps_of_their_parts_but_none_before_a_part_began() {
        let mut store = Store::new(8_000, PEAKS);
        store.record(1, &(0..40), [Some(1.0); 4]);
        store.record(2, &(10..20), [Some(2.0); 4]);
        store.record(2, &(30..40), [Some(4.0); 4]);
        let points = store.read(&[1, 2], Grid::ending(40, 50, 10));
        let text: Vec<_> = points.iter().map(|it| format!("{}/{}", it[0], it[1])).collect();
        assert_eq!(text, ["NaN/NaN", "1/1", "3/2", "NaN/NaN", "5/4"]);
    }
}
