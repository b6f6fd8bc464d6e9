//! Tests of the program from outside: its command line, output and exit status.
//!
//! They are one program, so that tests that wait for each other's processes run in parallel.

#[path = "../support/broker.rs"]
mod broker;
mod command_line;
mod compare;
mod files;
mod interrupt;
mod output;
mod report;
#[path = "../support/running.rs"]
mod running;
mod security;
mod signal;
mod stages;
#[path = "../support/stalls.rs"]
mod stalls;
#[path = "../support/mod.rs"]
mod support;
mod table;
mod targets;
mod transactions;
mod workloads;
