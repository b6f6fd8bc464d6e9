//! Fuzz targets for all decoders of untrusted input. `cargo test` runs each of them for a few
//! seconds with random mutations, and `tools/fuzz/run` for any time with coverage guidance.

mod authentication;
mod damage;
mod files;
mod mirror;
mod mutate;
mod quorum;
mod records;
mod recovery;
mod texts;
mod tiering;
mod wire;

pub use mutate::Mutator;

use allocation_counter::measure;

/// A decoder under test.
pub struct Target {
    /// Name on the command line, and of the target's file in the corpus.
    pub name: &'static str,
    /// Returns valid inputs to start with.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Decodes one input. Panics if an invariant is violated.
    run: fn(&[u8]),
    /// Returns the maximum number of bytes that may be allocated for an input of the given size.
    memory_bytes_max: fn(usize) -> usize,
}

/// All fuzz targets.
pub const TARGETS: &[Target] = &[
    wire::FRAMES,
    wire::REQUESTS,
    wire::RESPONSES,
    wire::ASSIGNMENTS,
    authentication::SASL,
    authentication::TOKENS,
    authentication::CERTIFICATES,
    records::BATCHES,
    records::CODECS,
    files::SEGMENT,
    files::INDEX,
    files::WAL_FILE,
    files::PRODUCER_SNAPSHOT,
    files::CHECKPOINTS,
    files::METADATA,
    files::GROUPS,
    recovery::PARTITION,
    tiering::OBJECTS,
    tiering::REMOTE_SEGMENTS,
    quorum::QUORUM,
    mirror::MIRROR,
    texts::EXPORTER_RULES,
    texts::LOGIN_RULES,
    texts::SETTINGS,
    texts::CONSOLE,
];

impl Target {
    /// Returns the target with this name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<&'static Self> {
        TARGETS.iter().find(|target| target.name == name)
    }

    /// Decodes one input and checks how much memory that allocates.
    ///
    /// # Panics
    /// If an invariant or the memory limit is violated.
    pub fn check(&self, input: &[u8]) {
        let peak = measure(|| (self.run)(input)).bytes_max;
        let allowed = (self.memory_bytes_max)(input.len()) as u64;
        assert!(peak <= allowed, "{peak} bytes allocated for an input of {} bytes", input.len());
    }
}

/// Splits off the first byte, which selects how the rest is used. It is 0 for an empty input.
fn split_flags(input: &[u8]) -> (u8, &[u8]) {
    input.split_first().map_or((0, input), |(first, rest)| (*first, rest))
}
