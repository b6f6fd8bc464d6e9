//! Record keys.

use std::str::FromStr;

use super::payload::Prng;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum KeyDistribution {
    /// Batches are distributed round-robin.
    None,
    /// This many keys with equal probability.
    Uniform(u64),
    /// Number of keys and exponent `s`: the `n`th key has weight `n^-s`.
    Zipf(u64, f64),
}

impl KeyDistribution {
    pub fn sample(self, prng: &mut Prng) -> u64 {
        match self {
            Self::None => 0,
            Self::Uniform(count) => prng.below(count),
            Self::Zipf(count, exponent) => zipf(count, exponent, prng),
        }
    }
}

/// Rejection-inversion sampling (Hörmann and Derflinger), which needs no table.
fn zipf(count: u64, exponent: f64, prng: &mut Prng) -> u64 {
    let integral = |x: f64| {
        if (exponent - 1.0).abs() < 1e-9 {
            x.ln()
        } else {
            (x.powf(1.0 - exponent) - 1.0) / (1.0 - exponent)
        }
    };
    let inverse = |y: f64| {
        if (exponent - 1.0).abs() < 1e-9 {
            y.exp()
        } else {
            (1.0 + y * (1.0 - exponent)).max(f64::MIN_POSITIVE).powf(1.0 / (1.0 - exponent))
        }
    };
    let low = integral(1.5) - 1.0;
    let high = integral(count as f64 + 0.5);
    loop {
        let point = low + prng.next_f64() * (high - low);
        let rank = (inverse(point) + 0.5).floor().clamp(1.0, count as f64);
        if point >= integral(rank + 0.5) - rank.powf(-exponent) {
            return rank as u64 - 1;
        }
    }
}

impl FromStr for KeyDistribution {
    type Err = String;

    /// `none`, `uniform:1M`, `zipf:1M` or `zipf:1M:1.2`.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split(':');
        let kind = parts.next().unwrap_or_default();
        let count = parts.next().map(crate::units::parse::count).transpose()?.unwrap_or(1_000_000);
        let exponent = parts.next().map(str::parse).transpose();
        let exponent: f64 = exponent.map_err(|error| format!("{error}"))?.unwrap_or(1.0);
        let is_valid = count > 0 && exponent > 0.0 && exponent < 10.0 && parts.next().is_none();
        match kind.to_ascii_lowercase().as_str() {
            "none" => Ok(Self::None),
            "uniform" if is_valid => Ok(Self::Uniform(count)),
            "zipf" if is_valid => Ok(Self::Zipf(count, exponent)),
            _ => Err("expected none, uniform:COUNT, zipf:COUNT or zipf:COUNT:EXPONENT".into()),
        }
    }
}

impl std::fmt::Display for KeyDistribution {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::None => write!(f, "none"),
            Self::Uniform(count) => write!(f, "uniform:{count}"),
            Self::Zipf(count, exponent) => write!(f, "zipf:{count}:{exponent}"),
        }
    }
}

pub type Key = [u8; 16];

/// The bytes of key `number`.
pub fn key_bytes(number: u64) -> Key {
    let mut key = *b"key-000000000000";
    for (digit, byte) in key[4..].iter_mut().rev().enumerate() {
        *byte = b'0' + (number / 10_u64.pow(digit as u32) % 10) as u8;
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zipf_frequencies_match_weights() {
        let (count, exponent, draws) = (1000_u64, 1.1, 200_000);
        let mut prng = Prng::new(3);
        let mut seen = vec![0_u64; count as usize];
        for _ in 0..draws {
            seen[KeyDistribution::Zipf(count, exponent).sample(&mut prng) as usize] += 1;
        }
        let total: f64 = (1..=count).map(|rank| (rank as f64).powf(-exponent)).sum();
        for rank in [1_u64, 2, 5, 20] {
            let expected = (rank as f64).powf(-exponent) / total * f64::from(draws);
            let found = seen[rank as usize - 1] as f64;
            assert!((found / expected - 1.0).abs() < 0.08, "{rank}: {found} of {expected}");
        }
    }

    #[test]
    fn key_distributions_are_parsed() {
        assert_eq!("none".parse(), Ok(KeyDistribution::None));
        assert_eq!("uniform:10k".parse(), Ok(KeyDistribution::Uniform(10_000)));
        assert_eq!("zipf:1M:1.2".parse(), Ok(KeyDistribution::Zipf(1_000_000, 1.2)));
        for bad in ["", "zipf:0", "zipf:1:x", "uniform:1:1:1", "other"] {
            assert!(bad.parse::<KeyDistribution>().is_err(), "{bad}");
        }
        assert_eq!(&key_bytes(42), b"key-000000000042");
    }
}
