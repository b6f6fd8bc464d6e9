//! Runs every fuzz target for a few seconds with its valid inputs, the corpus, and random mutations
//! of both. `tools/fuzz/run` fuzzes for longer, with coverage guidance.

#![expect(clippy::disallowed_methods, reason = "the test is limited in real time")]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, panic};

use millrace_fuzz::{Mutator, TARGETS, Target};

/// Run time of each target. Two run at the same time.
const RUN_TIME: Duration = Duration::from_secs(4);
/// Time limit for a single input. Decoders need far less, even without optimisation.
const INPUT_MAX: Duration = Duration::from_secs(5);
/// Minimum number of inputs for a meaningful run.
const INPUTS_MIN: u64 = 100;
const SEED: u64 = 20_261_125;

fn corpus(name: &str) -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name);
    let entries = fs::read_dir(folder).expect("the target has a corpus");
    let mut paths: Vec<PathBuf> =
        entries.map(|entry| entry.expect("an entry can be read").path()).collect();
    paths.sort();
    paths.into_iter().map(|path| fs::read(path).expect("a file")).collect()
}

/// Checks one input. Saves a failing input to a file and prints the command that replays it.
fn check_input(target: &Target, input: &[u8]) {
    let began = Instant::now();
    let outcome = panic::catch_unwind(panic::AssertUnwindSafe(|| target.check(input)));
    let took = began.elapsed();
    if outcome.is_err() || took > INPUT_MAX {
        let path = std::env::temp_dir().join(format!("millrace-fuzz-{}", target.name));
        fs::write(&path, input).expect("the input can be saved");
        let (name, path) = (target.name, path.display());
        panic!("after {took:?}; replay: cargo run -p millrace-fuzz -- {name} {path}");
    }
}

fn run(target: &Target) {
    let mut inputs = (target.seeds)();
    for input in &inputs {
        check_input(target, input);
    }
    for input in corpus(target.name) {
        check_input(target, &input);
        inputs.push(input);
    }
    let mut mutator = Mutator::new(SEED, inputs);
    let (began, mut count) = (Instant::now(), 0);
    while began.elapsed() < RUN_TIME {
        check_input(target, &mutator.next_input());
        count += 1;
    }
    eprintln!("{}: {count} inputs", target.name);
    assert!(count >= INPUTS_MIN, "{}: only {count} inputs", target.name);
}

/// Defines a test for each target, so that they run in parallel and failures name the target.
macro_rules! fuzz_tests {
    ($($test:ident $name:literal)*) => {
        $(
            #[test]
            fn $test() {
                run(Target::by_name($name).expect("the target exists"));
            }
        )*

        #[test]
        fn every_target_is_tested() {
            let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
            assert_eq!(names, [$($name),*]);
        }
    };
}

fuzz_tests! {
    frames "frames"
    requests "requests"
    answers "answers"
    sasl "sasl"
    tokens "tokens"
    certificates "certificates"
    batches "batches"
    codecs "codecs"
    segment "segment"
    index "index"
    journal "journal"
    producer_snapshot "producer-snapshot"
    checkpoints "checkpoints"
    metadata "metadata"
    groups "groups"
    partition "partition"
}
