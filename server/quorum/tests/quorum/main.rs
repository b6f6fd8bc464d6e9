//! Controllers on simulated machines: random failures from a seed, and single scenarios.

mod clients;
mod cluster;
mod copies;
mod kafka;
mod known_bugs;
mod migration;
mod network;
mod random;
mod repairs;
mod rollbacks;
mod scenarios;
mod take_over;
