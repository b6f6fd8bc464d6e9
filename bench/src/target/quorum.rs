//! Three nodes that are all voters of a static quorum, with the default timeouts of their product.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use super::cluster::{ClusterSpec, Layout};
use super::node::{self, Node};
use super::start_error::{StartError, io_error};
use crate::sys::{self, Signal};

/// The node ids.
pub const NODE_IDS: [i32; 3] = [1, 2, 3];

/// Dropping it kills the nodes and removes their data.
pub struct Quorum<'q> {
    spec: &'q ClusterSpec,
    pub layout: Layout,
    /// Those of the nodes that have not been started yet.
    commands: Vec<Command>,
    nodes: Vec<Node>,
}

impl<'q> Quorum<'q> {
    /// Writes the configuration, and formats the nodes of Kafka. Unless `is_combined`, the nodes are only controllers.
    pub fn prepare(spec: &'q ClusterSpec, is_combined: bool) -> Result<Self, StartError> {
        let layout = Layout::new(if is_combined { NODE_IDS.len() as u16 } else { 0 }, &NODE_IDS)?;
        let mut quorum = Self { spec, layout, commands: Vec::new(), nodes: Vec::new() };
        for id in NODE_IDS {
            quorum.commands.push(spec.prepare(&quorum.layout, id)?);
        }
        Ok(quorum)
    }

    /// Does not wait until the nodes are ready.
    pub fn start(&mut self) -> Result<(), StartError> {
        for (id, command) in NODE_IDS.into_iter().zip(std::mem::take(&mut self.commands)) {
            self.nodes.push(Node::start(command, self.log(id), self.spec.core)?);
        }
        Ok(())
    }

    fn log(&self, id: i32) -> PathBuf {
        self.spec.directory.join(format!("node-{id}.log"))
    }

    pub fn pid(&self, id: i32) -> u32 {
        self.nodes[index(id)].pid()
    }

    pub fn signal(&self, id: i32, signal: Signal) -> Result<(), StartError> {
        sys::send_signal(self.pid(id), signal).map_err(io_error("cannot signal a node"))
    }

    pub fn has_exited(&mut self, id: i32) -> bool {
        self.nodes[index(id)].exit_status().is_some()
    }

    /// Does not wait until the node is ready.
    pub fn restart(&mut self, id: i32) -> Result<(), StartError> {
        self.nodes[index(id)].kill_and_restart()
    }

    /// Adds the end of a log to an error: that of a node that has exited, if there is one.
    pub fn explain(&mut self, error: &StartError) -> StartError {
        let exited = self.nodes.iter_mut().position(|node| node.exit_status().is_some());
        let log = self.log(NODE_IDS[exited.unwrap_or(0)]);
        StartError::not_ready(self.spec.label.clone(), format!("failed: {error}"), log)
    }
}

fn index(id: i32) -> usize {
    (id - NODE_IDS[0]) as usize
}

impl Drop for Quorum<'_> {
    fn drop(&mut self) {
        node::stop_all(&mut self.nodes, Duration::ZERO);
        fs::remove_dir_all(&self.spec.directory).ok();
    }
}
