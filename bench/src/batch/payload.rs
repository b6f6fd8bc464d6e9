//! Content of record values: JSON events, random bytes or zeros, reproducible from a seed.

use millrace_formats::splitmix::SplitMix64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Payload {
    /// JSON events, which compress about as well as real ones
    Json,
    /// Random bytes, which do not compress
    Random,
    /// Zeros, which compress to almost nothing
    Zero,
}

/// A seeded pseudorandom number generator.
#[derive(Clone, Debug)]
pub struct Prng(SplitMix64);

impl Prng {
    pub fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    /// The next 64 random bits.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number below `bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.next_u64() % bound }
    }

    /// A number in `[0, 1)`.
    pub fn next_f64(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
    }
}

const STATES: [&str; 6] = ["created", "paid", "packed", "shipped", "delivered", "returned"];
const CITIES: [&str; 8] =
    ["Lisbon", "Oslo", "Nairobi", "Osaka", "Quito", "Toronto", "Wellington", "Zagreb"];

/// Appends `size` bytes of payload to `out`.
pub fn append_payload(payload: Payload, size: usize, prng: &mut Prng, out: &mut Vec<u8>) {
    let end = out.len() + size;
    match payload {
        Payload::Zero => {}
        Payload::Random => {
            while out.len() < end {
                out.extend_from_slice(&prng.next_u64().to_be_bytes());
            }
        }
        Payload::Json => {
            while out.len() < end {
                let state = STATES[prng.below(STATES.len() as u64) as usize];
                let city = CITIES[prng.below(CITIES.len() as u64) as usize];
                let line = format!(
                    "{{\"order\":\"{:016x}\",\"customer\":{},\"state\":\"{state}\",\"city\":\"{city}\",\"amount\":{}.{:02}}}\n",
                    prng.next_u64(),
                    prng.below(1_000_000),
                    prng.below(5_000),
                    prng.below(100),
                );
                out.extend_from_slice(line.as_bytes());
            }
        }
    }
    out.resize(end, 0);
}
