//! Controllers on simulated machines: random failures from a seed, and single scenarios.

mod clients;
mod cluster;
mod network;
mod random;
mod scenarios;
