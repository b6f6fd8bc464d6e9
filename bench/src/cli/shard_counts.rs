//! The value of `--shards`.

use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::str::FromStr;

/// A sweep needs two points, also on a small machine.
const AUTO_HIGHEST_MIN: usize = 3;
const AUTO_HIGHEST_MAX: usize = 63;

#[derive(Clone, Debug)]
pub enum ShardCounts {
    Auto,
    Listed(BTreeSet<NonZeroU16>),
}

impl FromStr for ShardCounts {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "auto" {
            return Ok(Self::Auto);
        }
        let counts: Result<_, _> = text.split(',').map(|count| count.trim().parse()).collect();
        counts.map(Self::Listed).or(Err("expected auto, or positive numbers such as 1,7,15"))
    }
}

impl ShardCounts {
    /// In ascending order, for a broker that has `cores` to itself.
    pub fn resolve(&self, cores: usize) -> Vec<u16> {
        match self {
            Self::Listed(counts) => counts.iter().map(|count| count.get()).collect(),
            Self::Auto => {
                let highest = cores.clamp(AUTO_HIGHEST_MIN, AUTO_HIGHEST_MAX) as u16;
                let usual = (1..u16::BITS).map(|power| (1 << power) - 1);
                usual.take_while(|count| *count < highest).chain([highest]).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_ascend_and_auto_ends_with_the_cores() {
        let resolve = |text: &str, cores| text.parse::<ShardCounts>().map(|it| it.resolve(cores));
        assert_eq!(resolve("auto", 48), Ok(vec![1, 3, 7, 15, 31, 48]));
        assert_eq!(resolve("auto", 0), Ok(vec![1, 3]));
        assert_eq!(resolve("15, 1,15", 2), Ok(vec![1, 15]));
        assert!(["", "0", "1,,3", "-1", "70000"].iter().all(|text| resolve(text, 2).is_err()));
    }
}
