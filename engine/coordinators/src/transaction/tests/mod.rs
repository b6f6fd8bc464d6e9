//! Tests of the transaction coordinator on its runtime, with a log and partitions that the test controls.

mod crashes;
mod harness;
mod protocol;
mod records;
