//! The command line.

use clap::{Parser, Subcommand};

pub mod baseline;
pub mod clusters;
pub mod compare;
pub mod disk_limits;
pub mod growth;
pub mod knee;
pub mod load;
pub mod memory_warmer;
pub mod mirroring;
pub mod openmessaging;
pub mod perf_tools;
mod quorum;
pub mod report;
pub mod restarts;
pub mod run;
pub mod scenario;
pub mod scrapes;
mod security;
mod shard_counts;
mod share;
pub mod side_by_side;
pub mod streams_groups;
pub mod stub;
pub mod table;
pub mod target;
pub mod tiering;
pub mod verify;
pub mod workload_file;

/// Load generator and latency profiler for brokers that speak the Kafka protocol.
#[derive(Debug, Parser)]
#[command(name = "millrace-bench", version = millrace_version::TEXT, about, propagate_version = true)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Runs one workload against one target.
    Run(Box<run::RunArgs>),
    /// Compares two targets by paired runs, with confidence intervals.
    Compare(Box<compare::CompareArgs>),
    /// Compares clusters: replicated produces, a follower that catches up, and idle partitions.
    Clusters(Box<clusters::ClustersArgs>),
    /// Compares how long brokers with many partitions take to recover from a crash, to stop and to start.
    Restarts(Box<restarts::RestartsArgs>),
    /// Measures the CPU time and the memory of a broker with many of one thing, and with ten times as many.
    Growth(Box<growth::GrowthArgs>),
    /// Compares the time, CPU time and memory that brokers need to coordinate streams groups.
    StreamsGroups(Box<streams_groups::StreamsGroupsArgs>),
    /// Measures how long a scrape of the metrics takes with many partitions.
    Scrapes(Box<scrapes::ScrapesArgs>),
    /// Compares a mirror with MirrorMaker 2, and measures it with a distant source.
    Mirroring(Box<mirroring::MirroringArgs>),
    /// Measures tiered storage against an S3 server: uploads, remote reads, and starts with many remote segments.
    Tiering(Box<tiering::TieringArgs>),
    /// Compares brokers with the limit of the disk, on the local disk and on a simulated cloud volume.
    DiskLimits(Box<disk_limits::DiskLimitsArgs>),
    /// Compares two targets with Kafka's own perf tools.
    PerfTools(Box<perf_tools::PerfToolsArgs>),
    /// Finds the saturation point: the highest rate within a latency budget.
    Knee(Box<knee::KneeArgs>),
    /// Runs a predefined workload that exposes a known weakness of brokers.
    Scenario(scenario::ScenarioArgs),
    /// Verifies that a broker keeps acknowledged records: none lost, duplicated, reordered or corrupted.
    Verify(Box<verify::VerifyArgs>),
    /// Renders one or more saved results as an HTML page.
    Report(report::ReportArgs),
    /// Measures what this machine can do without a broker: disk, loopback, CRC and memory.
    Baseline(baseline::BaselineArgs),
    /// Keeps free memory allocated by the host, for fair comparisons in virtual machines.
    MemoryWarmer(memory_warmer::MemoryWarmerArgs),
    /// Runs a stub broker with a fixed response delay, to calibrate this program.
    Stub(stub::StubArgs),
}
