//! `millrace-bench mirroring`: how fast a topic of Apache Kafka is copied to millrace.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::messages::MillraceMirrorRequest as Request;
use millrace_protocol::messages::millrace_mirror::MirrorSetting;

use super::disk_limits::scenario_load;
use super::load::LoadArgs;
use super::side_by_side::SideBySideArgs;
use super::target::{TargetSpec, await_idle_disks};
use crate::client::setup::REQUEST_TIMEOUT;
use crate::clock::{Clock, sleep};
use crate::command_error::CommandError;
use crate::measure::broker_process::listening_pid;
use crate::measure::process::{ProcessSample, cpu_us_of_all};
use crate::report::figures::{self, Figures, Unit};
use crate::streams_groups::Topic;
use crate::target::broker::{BrokerProcess, free_port_pair};
use crate::target::delay;
use crate::target::kafka::{FlushPolicy, Kafka};
use crate::target::mirror_maker::MirrorMaker;
use crate::units::parse;
use crate::wire::cluster_offsets::ClusterOffsets;
use crate::{sys, terminal, wire};

const TOPIC: &str = "millrace-bench-mirrored";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const STALL_NS_MAX: u64 = 300_000_000_000;
/// This part of the records is not measured, because a JVM has to compile its code.
const WARMUP_DIVISOR: u64 = 3;

/// Flags of `mirroring`.
#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub struct MirroringArgs {
    /// The size of the topic.
    #[arg(long, default_value = "4GiB", value_parser = parse::bytes)]
    size: u64,
    /// The scenario whose records the topic has.
    #[arg(long, value_name = "SCENARIO", default_value = "app")]
    records: String,
    /// Number of partitions.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u16).range(1..))]
    partitions: u16,
    /// The round trip to the distant source.
    #[arg(long, default_value = "50ms", value_parser = parse::duration)]
    delay: Duration,
    /// Runs of each way to copy. The table shows the medians.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    #[command(flatten)]
    common: SideBySideArgs,
}

impl MirroringArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        let (load, mut notes) =
            (scenario_load(&self.records).map_err(CommandError::Usage)?, Vec::new());
        let _memory_warmer = self.common.warm_memory(&mut notes)?;
        let directory =
            self.common.start.directory().join(format!("source-{}", std::process::id()));
        let (source, [near, far]) = self.start_source(&directory)?;
        let _topic = Topic::create(&source.address, TOPIC.to_owned(), self.partitions)?;
        let empty = ClusterOffsets::ends(&source.address)?;
        self.fill(&source.address, load)?;
        let count = |address: &str| {
            Ok(ClusterOffsets::ends(address)?.growth_since(&empty, |it| it == TOPIC))
        };
        let total = count(&source.address)?;
        let distant = format!("mirror, through a proxy with {:?}", self.delay);
        let ways = [
            ("mirror", Some(&source.address)),
            ("MirrorMaker 2", None),
            ("mirror, through a proxy", Some(&near)),
            (&distant, Some(&far)),
        ];
        let mut results =
            ways.map(|(name, _)| Figures { target: name.to_owned(), figures: Vec::new() });
        let measured = (0..usize::from(self.runs) * ways.len()).try_for_each(|turn| {
            let ((name, address), figures) =
                (ways[turn % ways.len()], &mut results[turn % ways.len()]);
            terminal::print_line(&format!("copying {total} records: {name}"));
            let destination = self.common.start.open(&TargetSpec::Millrace(None), "destination")?;
            await_idle_disks();
            let both = [&*source.address, &destination.address];
            let mirror_maker = match address {
                Some(address) => start_mirror(address, &destination.address).map(|()| None)?,
                None => {
                    Some(MirrorMaker::start(self.common.start.cache(), &directory, both, TOPIC)?)
                }
            };
            let pids = listening_pid(&destination.address)
                .into_iter()
                .chain(mirror_maker.as_ref().map(MirrorMaker::pid));
            self.measure(&Vec::from_iter(pids), total, &|| count(&destination.address), figures)
        });
        self.common.finish(measured, &figures::lines(&results), &notes, &results)
    }

    /// Also returns the addresses of two further listeners, which are behind proxies without and with the delay.
    fn start_source(&self, directory: &Path) -> Result<(BrokerProcess, [String; 2]), CommandError> {
        let ((port, controller), (near_port, far_port)) = (free_port_pair()?, free_port_pair()?);
        let near = delay::start(format!("127.0.0.1:{near_port}"), Duration::ZERO, |_| true)?;
        let far = delay::start(format!("127.0.0.1:{far_port}"), self.delay, |_| true)?;
        let listeners = [
            ("PLAINTEXT", port),
            ("CONTROLLER", controller),
            ("NEAR", near_port),
            ("FAR", far_port),
        ];
        let overrides = [
            (
                "listeners",
                listeners.map(|(name, port)| format!("{name}://127.0.0.1:{port}")).join(","),
            ),
            (
                "listener.security.protocol.map",
                listeners.map(|(name, _)| format!("{name}:PLAINTEXT")).join(","),
            ),
            (
                "advertised.listeners",
                format!("PLAINTEXT://127.0.0.1:{port},NEAR://{near},FAR://{far}"),
            ),
        ];
        let kafka = Kafka {
            flush_policy: FlushPolicy::Default,
            directory,
            cache: self.common.start.cache(),
            core: None,
            memory_limit: None,
            overrides: &overrides.map(|(name, value)| (name.to_owned(), value)),
            credentials: None,
        };
        Ok((kafka.start_on((port, controller), terminal::print_line)?, [near, far]))
    }

    fn fill(&self, address: &str, load: LoadArgs) -> Result<(), CommandError> {
        let mut load = LoadArgs {
            topic: Some(TOPIC.to_owned()),
            partitions: None,
            consumers: 0,
            groups: 0,
            ..load
        };
        load.set_warmup_only(Duration::from_millis(1));
        load.prefill = Some(self.size);
        let target = self.common.start.open(&TargetSpec::Address(address.to_owned()), "source")?;
        Ok(target.session(&load, None).measure(|_| ()).map(drop)?)
    }

    fn measure(
        &self,
        pids: &[u32],
        total: u64,
        count: &dyn Fn() -> Result<u64, RequestError>,
        figures: &mut Figures,
    ) -> Result<(), CommandError> {
        let clock = Clock::start();
        let reach = |goal| {
            let (mut copied, mut progress_ns) = (0, clock.now_ns());
            while copied < goal {
                sleep(POLL_INTERVAL);
                if std::mem::replace(&mut copied, count()?) < copied {
                    progress_ns = clock.now_ns();
                }
                if sys::is_interrupted() || clock.now_ns() - progress_ns > STALL_NS_MAX {
                    return Err(CommandError::Incomplete(format!(
                        "only {copied} of {total} records were copied"
                    )));
                }
            }
            Ok([copied, clock.now_ns(), cpu_us_of_all(pids).unwrap_or_default()])
        };
        let (warm, end) = (reach(total / WARMUP_DIVISOR)?, reach(total)?);
        let [records, ns, cpu_us] =
            std::array::from_fn(|at| end[at].saturating_sub(warm[at]) as f64);
        if records == 0.0 {
            return Err(CommandError::Usage(
                "the copy is too short to be measured: raise --size".to_owned(),
            ));
        }
        let gibibytes = records / total as f64 * self.size as f64 / f64::from(1 << 30);
        figures.add("time for 1 GiB", Unit::Seconds, ns / 1e9 / gibibytes);
        figures.add("CPU time for 1 GiB", Unit::Seconds, cpu_us / 1e6 / gibibytes);
        figures.add(
            "peak memory",
            Unit::Bytes,
            ProcessSample::read_all(pids).map_or(0, |it| it.rss_max_bytes) as f64,
        );
        Ok(())
    }
}

fn start_mirror(source: &str, destination: &str) -> Result<(), RequestError> {
    let mut client = BlockingClient::connect_any(destination, &wire::settings(REQUEST_TIMEOUT))?;
    let settings =
        vec![MirrorSetting { name: "bootstrap.servers".into(), value: Some(source.into()) }];
    let create = Request { settings, ..Request::new(Request::CREATE, "bench") };
    let start = Request { pattern: Some(TOPIC.into()), ..Request::new(Request::START, "bench") };
    [create, start].iter().try_for_each(|request| {
        let response = client.send_and_receive(0, request)?;
        check_error_code(
            "starting the mirror",
            response.error_code,
            response.error_message.as_ref(),
        )
    })
}
