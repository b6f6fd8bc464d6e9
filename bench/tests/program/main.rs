//! Tests of the program from outside: its command line, output and exit status.
//!
//! They are one program, so that tests that wait for each other's processes run in parallel.

mod broker;
mod command_line;
mod compare;
mod files;
mod growth;
mod interrupt;
#[cfg(feature = "librdkafka")]
mod librdkafka;
mod output;
mod report;
mod running;
mod scrapes;
mod security;
mod share_groups;
mod signal;
mod stages;
mod stalls;
mod streams_groups;
#[path = "../support/mod.rs"]
mod support;
mod sweep;
mod table;
mod targets;
mod threads;
mod transactions;
mod workloads;
