//! The processes of a broker or a cluster that this program starts and stops.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use millrace_client::blocking_client::BlockingClient;

use super::control_group::ControlGroup;
use super::disk_limit::{DiskLimit, LimitedGroup};
use super::loop_volume::LoopVolume;
use super::memory_limit;
use super::node::{self, Node};
use super::start_error::{StartError, io_error};
use crate::clock::sleep;
use crate::measure::process;
use crate::sys::{self, Signal};
use crate::wire;

const START_TIMEOUT: Duration = Duration::from_secs(90);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Dropping it stops the broker and removes its data.
pub struct BrokerProcess {
    pub label: String,
    /// `host:port`.
    pub address: String,
    /// The brokers, followed by the controller of a cluster.
    nodes: Vec<Node>,
    brokers: usize,
    directory: PathBuf,
    /// Only if the write-ahead log is on another volume.
    pub(super) wal_dir: Option<WalDir>,
    suspended: bool,
    keep_directory: bool,
    /// One for each process whose disk is limited.
    limited_groups: Vec<LimitedGroup>,
    /// Unmounted after the processes have stopped.
    pub volumes: Vec<LoopVolume>,
    /// One for each broker whose memory is limited.
    memory_groups: Vec<ControlGroup>,
}

/// A directory for `millrace.wal.dirs`. Dropping it removes it.
pub(super) struct WalDir(pub PathBuf);

impl WalDir {
    pub fn create(path: PathBuf) -> Result<Self, StartError> {
        fs::create_dir(&path).map_err(io_error(format!("cannot create {}", path.display())))?;
        Ok(Self(path))
    }
}

impl Drop for WalDir {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

pub struct StartOptions<'s> {
    pub label: String,
    pub brokers: Vec<Command>,
    /// `None` for a single node.
    pub controller: Option<Command>,
    /// `127.0.0.1:port`.
    pub address: String,
    pub directory: &'s Path,
    pub core: Option<usize>,
    /// For each broker, including its page cache. Bytes.
    pub memory_limit: Option<u64>,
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
        let StartOptions { label, brokers, controller, address, directory, core, memory_limit } =
            start;
        let mut target = Self {
            label,
            address,
            nodes: Vec::new(),
            brokers: brokers.len(),
            directory: directory.to_path_buf(),
            wal_dir: None,
            suspended: false,
            keep_directory: false,
            limited_groups: Vec::new(),
            volumes: Vec::new(),
            memory_groups: Vec::new(),
        };
        let is_cluster = controller.is_some();
        for (id, mut command) in (1..).zip(brokers) {
            if let Some(bytes) = memory_limit {
                let group;
                (group, command) = memory_limit::confine(&command, bytes)?;
                target.memory_groups.push(group);
            }
            let log = if is_cluster { format!("broker-{id}.log") } else { "broker.log".into() };
            target.nodes.push(Node::start(command, directory.join(log), core)?);
        }
        if let Some(command) = controller {
            target.nodes.push(Node::start(command, directory.join("controller.log"), core)?);
        }
        target.wait_until_ready()?;
        Ok(target)
    }

    /// Sends SIGKILL and starts each node again with the same data. Does not wait until they are ready.
    pub fn kill_and_restart(&mut self) -> Result<(), StartError> {
        self.nodes.iter_mut().try_for_each(Node::kill_and_restart)?;
        let mut limited = self.limited_groups.iter().zip(&self.nodes);
        limited.try_for_each(|(group, node)| group.add(node.pid()))
    }

    /// Sends SIGTERM and waits until all nodes have exited. Fails if one had to be killed after `timeout`.
    pub fn stop(&mut self, timeout: Duration) -> Result<(), StartError> {
        // Brokers need the controller to shut down.
        let brokers = self.brokers.min(self.nodes.len());
        let (brokers, controller) = self.nodes.split_at_mut(brokers);
        let have_exited = [brokers, controller].map(|nodes| node::stop_all(nodes, timeout));
        if have_exited.contains(&false) {
            return Err(io_error("cannot stop the broker")(io::ErrorKind::TimedOut.into()));
        }
        Ok(())
    }

    pub fn is_single_node(&self) -> bool {
        self.nodes.len() == 1
    }

    /// Limits from now on what the broker may write to its disk. Each node of a cluster gets a limit of its own, as if it had its
    /// own volume.
    pub fn limit_disk(&mut self, limit: DiskLimit) -> Result<(), StartError> {
        for pid in self.pids() {
            let group = LimitedGroup::create(limit, &self.directory)?;
            if let Some(WalDir(path)) = &self.wal_dir {
                group.limit_wal_volume(path)?;
            }
            group.add(pid)?;
            self.limited_groups.push(group);
        }
        Ok(())
    }

    pub fn limited_group(&self) -> Option<&LimitedGroup> {
        self.limited_groups.first()
    }

    #[expect(clippy::disallowed_methods, reason = "a deadline while preparing, not a measurement")]
    fn wait_until_ready(&mut self) -> Result<(), StartError> {
        let deadline = Instant::now() + START_TIMEOUT;
        let mut log = self.nodes.first().map(|node| node.log.clone()).unwrap_or_default();
        let problem = loop {
            let exited = |node: &mut Node| Some((node.exit_status()?, node.log.clone()));
            if let Some((status, its_log)) = self.nodes.iter_mut().find_map(exited) {
                log = its_log;
                break format!("exited during startup ({status})");
            }
            let metadata =
                BlockingClient::connect(&self.address, &wire::settings(Duration::from_secs(2)))
                    .and_then(|mut client| client.metadata("millrace-bench-probe"));
            if metadata.is_ok_and(|metadata| metadata.nodes.len() >= self.brokers) {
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
        // The log may explain the failure.
        self.keep_directory = true;
        Err(StartError::not_ready(self.label.clone(), problem, log))
    }

    pub fn lift_disk_limit(&mut self) {
        self.limited_groups.clear();
    }

    /// Leaves it to the caller to remove the data. Returns its directory.
    pub fn keep_directory(&mut self) -> PathBuf {
        self.keep_directory = true;
        self.directory.clone()
    }

    /// Sends SIGKILL, which saves the time of a clean shutdown if the data is not needed.
    pub fn kill(mut self) {
        // A process that is ending cannot leave its control group.
        self.lift_disk_limit();
        // The id of a process that has been waited for may belong to another process by now.
        self.nodes.retain_mut(|node| node.exit_status().is_none());
        self.signal_all(Signal::Kill).ok();
    }

    /// Whether a log directory still has a partition of a topic whose name starts with `prefix`.
    pub fn has_partitions(&self, prefix: &str) -> bool {
        self.partition_dirs(prefix).next().is_some()
    }

    /// The disk space of the topics whose names start with `prefix`, including files that await their removal.
    pub fn topic_disk_bytes(&self, prefix: &str) -> u64 {
        let files =
            self.partition_dirs(prefix).flat_map(|entry| fs::read_dir(entry.path())).flatten();
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.blocks() * 512)).sum()
    }

    fn partition_dirs(&self, prefix: &str) -> impl Iterator<Item = fs::DirEntry> {
        self.log_dir_entries()
            .filter(move |entry| entry.file_name().to_string_lossy().starts_with(prefix))
    }

    pub fn log_dir_entries(&self) -> impl Iterator<Item = fs::DirEntry> {
        let list = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
        list(self.directory.clone()).flat_map(move |log_dir| list(log_dir.path()))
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

    /// The nodes, and the processes that they have started.
    pub fn pids(&self) -> Vec<u32> {
        let nodes = self.nodes.iter().map(Node::pid);
        nodes.clone().chain(nodes.flat_map(process::children)).collect()
    }

    fn signal_all(&self, signal: Signal) -> io::Result<()> {
        self.pids().into_iter().try_for_each(|pid| sys::send_signal(pid, signal))
    }
}

impl Drop for BrokerProcess {
    fn drop(&mut self) {
        // Without the limit, the broker stops sooner.
        self.limited_groups.clear();
        if self.suspended {
            self.resume().ok();
        }
        self.stop(STOP_TIMEOUT).ok();
        if !self.keep_directory {
            fs::remove_dir_all(&self.directory).ok();
        }
    }
}
