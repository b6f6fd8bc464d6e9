//! Exit statuses of the program.

/// The command failed, or the target acknowledged no record.
pub const EXIT_FAILURE: u8 = 1;
/// The command line, or a file that it names, is wrong. clap uses the same status.
pub const EXIT_USAGE: u8 = 2;
/// `--strict`: the load generator was the bottleneck.
pub const EXIT_CLIENT_LIMITED: u8 = 3;
/// The command was interrupted, or the target went away.
pub const EXIT_INCOMPLETE: u8 = 4;
/// `verify` found lost, duplicated, reordered, corrupted, unexpected or misplaced records.
pub const EXIT_VIOLATIONS_FOUND: u8 = 5;
/// The result exceeds a `--budget`.
pub const EXIT_BUDGET_EXCEEDED: u8 = 6;
