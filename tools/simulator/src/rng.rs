//! Random decisions of the workload, derived from one seed.

use std::cell::RefCell;

use millrace_io::sim::prng::Prng;

/// A random number generator that all tasks of a simulation share.
#[derive(Debug)]
pub struct Rng(RefCell<Prng>);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(RefCell::new(Prng::new(seed)))
    }

    /// Returns a number below `bound`, which must not be 0.
    pub fn below(&self, bound: u64) -> u64 {
        self.0.borrow_mut().below(bound)
    }

    /// Returns a number in `min..bound`.
    pub fn between(&self, min: u64, bound: u64) -> u64 {
        min + self.below(bound - min)
    }

    /// Returns true with a probability of `percent` %.
    pub fn chance_percent(&self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Returns a number from 1 to about `max`. All orders of magnitude are equally likely.
    pub fn log_uniform(&self, max: u64) -> u64 {
        let bits = u64::from(max.ilog2()) + 1;
        let top = 1 << self.below(bits);
        top + self.below(top)
    }

    /// One of them, none if there is none.
    pub fn choose<'a, T>(&self, among: &'a [T]) -> Option<&'a T> {
        if among.is_empty() {
            return None;
        }
        among.get(usize::try_from(self.below(among.len() as u64)).unwrap_or_default())
    }
}
