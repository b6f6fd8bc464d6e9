//! Runs every fuzz target with its valid inputs, the corpus, and a fixed number of random mutations
//! of both. `tools/fuzz/run` fuzzes for longer, with coverage guidance.

#![expect(clippy::disallowed_methods, reason = "each input is limited in real time")]

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, panic};

use millrace_fuzz::{Mutator, TARGETS, Target};

/// Time limit for a single input. Decoders need far less, even without optimisation.
const INPUT_MAX: Duration = Duration::from_secs(5);

/// A number that `tools/test` sets, and changes with `--long`.
fn variable(name: &str) -> u64 {
    std::env::var(name).map_or(1, |text| text.parse().expect("the variable is a number"))
}

/// Reads the stored inputs of a target. Each line has a name, a space, and the bytes in hexadecimal.
fn corpus(name: &str) -> Vec<Vec<u8>> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("corpus/{name}.txt"));
    let text = fs::read_to_string(path).expect("the target has a corpus");
    assert!(!text.is_empty(), "the corpus of {name} is empty");
    text.lines().map(parse_input).collect()
}

fn parse_input(line: &str) -> Vec<u8> {
    let (_, digits) = line.split_once(' ').expect("a space follows the name");
    let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal digits");
    (0..digits.len()).step_by(2).map(byte).collect()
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

fn run(target: &Target, mutations: u64) {
    let mut inputs = (target.seeds)();
    for input in &inputs {
        check_input(target, input);
    }
    for input in corpus(target.name) {
        check_input(target, &input);
        inputs.push(input);
    }
    let mut mutator = Mutator::new(variable("MILLRACE_SEED"), inputs);
    for _ in 0..mutations * variable("MILLRACE_FUZZ_ROUNDS") {
        check_input(target, &mutator.next_input());
    }
}

/// Defines a test for each target, so that they run in parallel and failures name the target. Each number of mutations takes
/// about a second.
macro_rules! fuzz_tests {
    ($($test:ident $name:literal $mutations:literal)*) => {
        $(
            #[test]
            fn $test() {
                run(Target::by_name($name).expect("the target exists"), $mutations);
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
    frames "frames" 15_000
    requests "requests" 15_000
    answers "answers" 15_000
    assignments "assignments" 5_000
    sasl "sasl" 15_000
    tokens "tokens" 15_000
    certificates "certificates" 15_000
    batches "batches" 15_000
    codecs "codecs" 15_000
    segment "segment" 15_000
    index "index" 15_000
    journal "journal" 15_000
    producer_snapshot "producer-snapshot" 15_000
    checkpoints "checkpoints" 15_000
    metadata "metadata" 15_000
    groups "groups" 15_000
    partition "partition" 1_000
    objects "objects" 10_000
    remote_segments "remote-segments" 10_000
    quorum "quorum" 10
    mirror "mirror" 3
    exporter_rules "exporter-rules" 300
    login_rules "login-rules" 1_000
    settings "settings" 100
    console "console" 15_000
}
