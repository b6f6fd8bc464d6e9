//! Three nodes that are all voters of a static quorum, with the default timeouts of their product.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::cluster::{
    CONTROLLER_PORT_OFFSET, Product, cluster_id, create_log_dir, free_ports, write,
};
use super::kafka;
use super::node::{self, Node};
use super::start_error::{StartError, io_error};
use crate::sys::{self, Signal};

/// The node ids.
pub const NODE_IDS: [i32; 3] = [1, 2, 3];

pub struct QuorumSpec {
    pub label: String,
    pub product: Product,
    /// Settings of all nodes.
    pub overrides: Vec<(String, String)>,
    /// Created at the start and removed at the end.
    pub directory: PathBuf,
    pub core: Option<usize>,
}

/// Dropping it kills the nodes and removes their data.
pub struct Quorum<'q> {
    spec: &'q QuorumSpec,
    pub cluster_id: String,
    port: u16,
    settings: Vec<PathBuf>,
    nodes: Vec<Node>,
}

impl<'q> Quorum<'q> {
    /// Writes the configuration, and formats the nodes of Kafka. Unless `is_combined`, the nodes are only controllers.
    pub fn prepare(spec: &'q QuorumSpec, is_combined: bool) -> Result<Self, StartError> {
        let port = free_ports(NODE_IDS.len() as u16)?;
        let (settings, nodes) = (Vec::new(), Vec::new());
        let mut quorum = Self { spec, cluster_id: cluster_id(port), port, settings, nodes };
        for id in NODE_IDS {
            let log_dir = create_log_dir(&spec.directory, id as u16)?;
            let file = log_dir.with_extension("properties");
            write(&file, &quorum.properties(id, &log_dir, is_combined))?;
            if let Product::Kafka(libraries) = &spec.product {
                kafka::format_storage(libraries, &file, &quorum.cluster_id, &[])?;
            }
            quorum.settings.push(file);
        }
        Ok(quorum)
    }

    fn properties(&self, id: i32, log_dir: &Path, is_combined: bool) -> String {
        let voters = NODE_IDS.map(|id| format!("{id}@{}", self.controller(id))).join(",");
        let (role, listener) = if is_combined {
            ("broker,", format!("PLAINTEXT://{},", self.broker(id)))
        } else {
            ("", String::new())
        };
        let mut text = format!(
            "process.roles={role}controller\nnode.id={id}\nlog.dirs={}\n\
             listeners={listener}CONTROLLER://{}\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.voters={voters}\nmin.insync.replicas=2\nmillrace.admin.listener=\n",
            log_dir.display(),
            self.controller(id)
        );
        text += &format!("millrace.cluster.id={}\n", self.cluster_id);
        for (name, value) in &self.spec.overrides {
            text += &format!("{name}={value}\n");
        }
        text
    }

    /// Does not wait until the nodes are ready.
    pub fn start(&mut self) -> Result<(), StartError> {
        for file in &self.settings {
            let command = self.spec.product.command(file, &kafka::JVM_OPTIONS);
            self.nodes.push(Node::start(command, file.with_extension("log"), self.spec.core)?);
        }
        Ok(())
    }

    /// The address for clients.
    pub fn broker(&self, id: i32) -> String {
        format!("127.0.0.1:{}", i32::from(self.port) + id - 1)
    }

    /// The address of the controller listener.
    pub fn controller(&self, id: i32) -> String {
        format!("127.0.0.1:{}", i32::from(self.port + CONTROLLER_PORT_OFFSET) + id - 1)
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
        let log = self.settings[exited.unwrap_or(0)].with_extension("log");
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
