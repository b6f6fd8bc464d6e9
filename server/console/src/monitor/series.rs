//! Four values over time, in spans that get longer with their age.
//!
//! Times are seconds of the sampler's monotonic clock, so a change of the wall clock tears no chart. NaN marks a gap.

use std::array;

pub(super) type Values = [f32; 4];
/// For each value, whether several combine to their maximum. Otherwise, times combine to a mean and series to a sum.
pub(super) type Peaks = [bool; 4];

pub(super) const GAP: Values = [f32::NAN; 4];
/// Six hours, and enough for the first point of their chart.
pub(super) const KEPT_S: u32 = 6 * 3600 + 300;
pub(super) const SPAN_BYTES: usize = size_of::<Span>();
/// If memory allows, no span is longer than its age divided by this.
const DETAIL_MAX: u32 = 96;

/// Begins where the previous one ends.
#[derive(Clone, Copy)]
struct Span {
    end: u32,
    values: Values,
}

pub(super) struct Series {
    start: u32,
    spans: Vec<Span>,
}

/// Equal steps of time. The first ones may precede the start of the clock.
#[derive(Clone, Copy)]
pub(super) struct Grid {
    pub(super) start: i64,
    pub(super) step: i64,
    pub(super) points: usize,
}

impl Grid {
    /// Steps are aligned, so that a chart keeps its shape while it moves.
    pub(super) fn ending(now: u32, range_s: u32, step: u32) -> Self {
        let points = range_s.div_ceil(step);
        let first = i64::from(now.div_ceil(step)) - i64::from(points);
        Self { start: first * i64::from(step), step: step.into(), points: points as usize }
    }
}

impl Series {
    pub(super) const fn new(start: u32) -> Self {
        Self { start, spans: Vec::new() }
    }

    pub(super) fn end(&self) -> u32 {
        self.spans.last().map_or(self.start, |span| span.end)
    }

    pub(super) const fn capacity(&self) -> usize {
        self.spans.capacity()
    }

    /// Continues the series until `end`. Values that have not changed take no memory.
    pub(super) fn extend(&mut self, end: u32, values: Values) {
        if end <= self.end() {
            return;
        }
        match self.spans.last_mut() {
            Some(last) if last.values.map(f32::to_bits) == values.map(f32::to_bits) => {
                last.end = end;
            }
            _ => {
                if self.spans.len() == self.capacity() {
                    self.spans.reserve_exact(self.spans.len() / 16 + 2);
                }
                self.spans.push(Span { end, values });
            }
        }
    }

    /// Drops expired spans and merges old ones, until there is room within `spans_max`.
    pub(super) fn limit(&mut self, spans_max: usize, peaks: Peaks) {
        if self.capacity() <= spans_max {
            return;
        }
        let mut detail = DETAIL_MAX.min(spans_max as u32 / 4);
        while self.spans.len() > spans_max * 7 / 8 && detail > 0 {
            self.merge(detail, peaks);
            detail = detail * 7 / 8;
        }
        self.spans.shrink_to(spans_max);
    }

    fn merge(&mut self, detail: u32, peaks: Peaks) {
        let now = self.end();
        let expired = self.spans.partition_point(|span| now - span.end > KEPT_S);
        self.start = self.spans.drain(..expired).next_back().map_or(self.start, |span| span.end);
        let mut start = self.start;
        self.spans.dedup_by(|next, span| {
            if next.end - start > (now - next.end) / detail {
                start = span.end;
                return false;
            }
            let mut mean = Mean::default();
            mean.add(span.values, (span.end - start) as f32, peaks);
            mean.add(next.values, (next.end - span.end) as f32, peaks);
            *span = Span { end: next.end, values: mean.values() };
            true
        });
    }

    /// Calls `visit` with the index and the values of each step in which the series existed.
    pub(super) fn resample(&self, grid: Grid, peaks: Peaks, visit: &mut dyn FnMut(usize, Values)) {
        let mut time = grid.start.max(self.start.into());
        let (mut mean, series_end) = (Mean::default(), i64::from(self.end()));
        for span in &self.spans {
            while time < span.end.into() {
                let point = (time - grid.start) / grid.step;
                if point as usize >= grid.points {
                    return;
                }
                let step_end = series_end.min(grid.start + (point + 1) * grid.step);
                let end = step_end.min(span.end.into());
                if end - time == grid.step {
                    visit(point as usize, span.values);
                } else {
                    mean.add(span.values, (end - time) as f32, peaks);
                    if end == step_end {
                        visit(point as usize, std::mem::take(&mut mean).values());
                    }
                }
                time = end;
            }
        }
    }
}

/// Combines consecutive values, without their gaps.
#[derive(Default)]
struct Mean {
    values: Values,
    seconds: Values,
}

impl Mean {
    fn add(&mut self, values: Values, seconds: f32, peaks: Peaks) {
        for (index, value) in values.into_iter().enumerate().filter(|it| !it.1.is_nan()) {
            self.seconds[index] += seconds;
            let (old, share) = (self.values[index], seconds / self.seconds[index]);
            self.values[index] =
                if peaks[index] { old.max(value) } else { old + (value - old) * share };
        }
    }

    fn values(&self) -> Values {
        array::from_fn(|it| if self.seconds[it] > 0.0 { self.values[it] } else { f32::NAN })
    }
}
