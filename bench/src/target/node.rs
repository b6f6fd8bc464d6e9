//! One process of a target that this program starts: a broker or a controller.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::start_error::{StartError, io_error};
use crate::clock::sleep;
use crate::sys::{self, Signal};

pub struct Node {
    /// Receives standard output and standard error.
    pub log: PathBuf,
    child: Child,
    command: Command,
    core: Option<usize>,
}

impl Node {
    /// Does not wait until the node is ready.
    pub fn start(
        mut command: Command,
        log: PathBuf,
        core: Option<usize>,
    ) -> Result<Self, StartError> {
        let out =
            fs::File::create(&log).map_err(io_error(format!("cannot write {}", log.display())))?;
        let errors = out.try_clone().map_err(io_error("cannot duplicate the log file"))?;
        // With a process group of its own, the node does not get the SIGINT of Ctrl-C. This program stops it instead.
        command.stdin(Stdio::null()).stdout(out).stderr(errors).process_group(0);
        Ok(Self { log, child: spawn(&mut command, core)?, command, core })
    }

    /// Sends SIGKILL unless the node has exited, and starts the node again. Its log continues.
    pub fn kill_and_restart(&mut self) -> Result<(), StartError> {
        self.child.kill().map_err(io_error("cannot kill the broker"))?;
        self.child.wait().map_err(io_error("cannot wait for the broker to end"))?;
        self.child = spawn(&mut self.command, self.core)?;
        Ok(())
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// `None` while the process runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }
}

/// Sends SIGTERM to all nodes, and SIGKILL to those that do not exit in time. Returns whether all have exited by themselves.
#[expect(clippy::disallowed_methods, reason = "a deadline while cleaning up")]
pub fn stop_all(nodes: &mut [Node], timeout: Duration) -> bool {
    for node in nodes.iter_mut() {
        if node.exit_status().is_none() {
            sys::send_signal(node.pid(), Signal::Terminate).ok();
        }
    }
    let deadline = Instant::now() + timeout;
    let mut have_exited = true;
    for node in nodes {
        while node.exit_status().is_none() && Instant::now() < deadline {
            sleep(Duration::from_millis(10));
        }
        have_exited &= node.exit_status().is_some();
        node.child.kill().ok();
        node.child.wait().ok();
    }
    have_exited
}

fn spawn(command: &mut Command, core: Option<usize>) -> Result<Child, StartError> {
    let program = command.get_program().to_string_lossy().into_owned();
    // A child process inherits the CPU affinity of the thread that starts it.
    let before = sys::thread_affinity().map_err(io_error("cannot read the CPU affinity"))?;
    if let Some(core) = core {
        sys::pin_to_core(core).map_err(io_error(format!("cannot pin {program} to core {core}")))?;
    }
    let child = command.spawn();
    sys::set_thread_affinity(&before).map_err(io_error("cannot restore the CPU affinity"))?;
    child.map_err(io_error(format!("cannot start {program}")))
}
