//! The process of a broker that this program starts and stops.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::disk_limit::{DiskLimit, LimitedGroup};
use super::start_error::{StartError, io_error};
use crate::clock::sleep;
use crate::measure::process;
use crate::sys::{self, Signal};
use crate::wire::blocking_client::BlockingClient;

const START_TIMEOUT: Duration = Duration::from_secs(90);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const LOG_TAIL_LINES: usize = 15;

/// Dropping it stops the broker and removes its data.
pub struct BrokerProcess {
    pub label: String,
    /// `host:port`.
    pub address: String,
    child: Child,
    command: Command,
    core: Option<usize>,
    directory: PathBuf,
    suspended: bool,
    keep_directory: bool,
    /// One for each process whose disk is limited.
    limited_groups: Vec<LimitedGroup>,
}

pub struct StartOptions<'s> {
    pub label: String,
    pub command: Command,
    /// `127.0.0.1:port`.
    pub address: String,
    /// How many brokers the process runs.
    pub brokers: usize,
    pub directory: &'s Path,
    pub core: Option<usize>,
}

/// Two different ports that are free now.
pub fn free_port_pair() -> Result<(u16, u16), StartError> {
    let bind = || std::net::TcpListener::bind("127.0.0.1:0");
    // The first one stays bound, or the kernel could choose it again.
    bind()
        .and_then(|first| Ok((first.local_addr()?.port(), bind()?.local_addr()?.port())))
        .map_err(io_error("cannot find a free port"))
}

impl BrokerProcess {
    /// Waits until the broker responds to requests.
    pub fn start(start: StartOptions<'_>) -> Result<Self, StartError> {
        let StartOptions { label, mut command, address, brokers, directory, core } = start;
        let log = directory.join("broker.log");
        let out =
            fs::File::create(&log).map_err(io_error(format!("cannot write {}", log.display())))?;
        let errors = out.try_clone().map_err(io_error("cannot duplicate the log file"))?;
        // With a process group of its own, the broker does not get the SIGINT of Ctrl-C. This program stops it instead.
        command.stdin(Stdio::null()).stdout(out).stderr(errors).process_group(0);
        let child = spawn(&label, &mut command, core)?;
        let directory = directory.to_path_buf();
        let mut broker = Self {
            label,
            address,
            child,
            command,
            core,
            directory,
            suspended: false,
            keep_directory: false,
            limited_groups: Vec::new(),
        };
        broker.wait_until_ready(brokers, &log)?;
        Ok(broker)
    }

    /// Sends SIGKILL and starts the broker again with the same data. Does not wait until it is ready.
    pub fn kill_and_restart(&mut self) -> Result<(), StartError> {
        self.child.kill().map_err(io_error("cannot kill the broker"))?;
        self.child.wait().map_err(io_error("cannot wait for the broker to end"))?;
        let log = fs::File::options().append(true).open(self.directory.join("broker.log"));
        let log = log.map_err(io_error("cannot open the log of the broker"))?;
        let errors = log.try_clone().map_err(io_error("cannot duplicate the log file"))?;
        self.command.stdout(log).stderr(errors);
        self.child = spawn(&self.label, &mut self.command, self.core)?;
        self.limited_group().map_or(Ok(()), |group| group.add(self.child.id()))
    }

    /// Limits from now on what the broker may write to its disk. Each node of a cluster gets a limit of its own, as if it had its
    /// own volume.
    pub fn limit_disk(&mut self, limit: DiskLimit) -> Result<(), StartError> {
        for pid in self.pids() {
            let group = LimitedGroup::create(limit, &self.directory)?;
            group.add(pid)?;
            self.limited_groups.push(group);
        }
        Ok(())
    }

    pub fn limited_group(&self) -> Option<&LimitedGroup> {
        self.limited_groups.first()
    }

    #[expect(clippy::disallowed_methods, reason = "a deadline while preparing, not a measurement")]
    fn wait_until_ready(&mut self, brokers: usize, log: &Path) -> Result<(), StartError> {
        let deadline = Instant::now() + START_TIMEOUT;
        let problem = loop {
            if let Ok(Some(status)) = self.child.try_wait() {
                break format!("exited during startup ({status})");
            }
            let metadata = BlockingClient::connect(&self.address, Duration::from_secs(2)).and_then(
                |mut client| {
                    client.api_versions()?;
                    client.metadata("millrace-bench-probe")
                },
            );
            if metadata.is_ok_and(|metadata| metadata.nodes.len() >= brokers) {
                return Ok(());
            }
            if sys::is_interrupted() {
                break "had not started when this program was interrupted".to_owned();
            }
            if Instant::now() > deadline {
                break format!("did not respond within {} s", START_TIMEOUT.as_secs());
            }
            sleep(Duration::from_millis(100));
        };
        let text = fs::read_to_string(log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n");
        // The log may explain the failure.
        self.keep_directory = true;
        Err(StartError::NotReady { name: self.label.clone(), problem, log: log.into(), tail })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Stops the process with SIGSTOP, so that it does not disturb the measurement of another broker.
    pub fn suspend(&mut self) -> io::Result<()> {
        self.suspended = true;
        self.signal_all(Signal::Stop)
    }

    pub fn resume(&mut self) -> io::Result<()> {
        self.suspended = false;
        self.signal_all(Signal::Continue)
    }

    /// The process and those that it has started.
    fn pids(&self) -> Vec<u32> {
        let mut pids = process::children(self.pid());
        pids.push(self.pid());
        pids
    }

    fn signal_all(&self, signal: Signal) -> io::Result<()> {
        self.pids().into_iter().try_for_each(|pid| sys::send_signal(pid, signal))
    }
}

impl Drop for BrokerProcess {
    #[expect(clippy::disallowed_methods, reason = "a deadline while cleaning up")]
    fn drop(&mut self) {
        // Without the limit, the broker stops sooner.
        self.limited_groups.clear();
        if self.suspended {
            self.resume().ok();
        }
        sys::send_signal(self.pid(), Signal::Terminate).ok();
        let deadline = Instant::now() + STOP_TIMEOUT;
        while matches!(self.child.try_wait(), Ok(None)) {
            if Instant::now() > deadline {
                self.child.kill().ok();
                self.child.wait().ok();
                break;
            }
            sleep(Duration::from_millis(50));
        }
        if !self.keep_directory {
            fs::remove_dir_all(&self.directory).ok();
        }
    }
}

fn spawn(label: &str, command: &mut Command, core: Option<usize>) -> Result<Child, StartError> {
    // A child process inherits the CPU affinity of the thread that starts it.
    let before = sys::thread_affinity().map_err(io_error("cannot read the CPU affinity"))?;
    if let Some(core) = core {
        sys::pin_to_core(core).map_err(io_error(format!("cannot pin {label} to core {core}")))?;
    }
    let child = command.spawn();
    sys::set_thread_affinity(&before).map_err(io_error("cannot restore the CPU affinity"))?;
    let program = command.get_program().to_string_lossy().into_owned();
    child.map_err(io_error(format!("cannot start {program}")))
}
