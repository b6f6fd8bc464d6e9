//! Starts a cluster: a controller and brokers, each of millrace or Apache Kafka.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::broker::{BrokerProcess, StartOptions};
use super::kafka;
use super::start_error::{StartError, io_error};

/// Where to look for free ports. They are not ephemeral, so no client takes them meanwhile.
const PORTS: std::ops::Range<u16> = 20_000..30_000;
pub(super) const CONTROLLER_PORT_OFFSET: u16 = 100;
/// The distance between the default ports, 9092 and 9644.
const ADMIN_PORT_OFFSET: u16 = 552;
/// Distances from the port of the first broker to those of the other brokers, the controller, and the admin ports.
const PORT_OFFSETS: [u16; 3] = [0, CONTROLLER_PORT_OFFSET, ADMIN_PORT_OFFSET];
const CONTROLLER_ID: u16 = 101;
/// The controller has little to do, and should leave the processors to the brokers.
const CONTROLLER_JVM_OPTIONS: [&str; 3] =
    ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m"];

pub enum Product {
    /// With the directory of the libraries.
    Kafka(PathBuf),
    /// With the path of the program.
    Millrace(PathBuf),
}

impl Product {
    /// The command of a node.
    pub(super) fn command(&self, settings: &Path, jvm_options: &[&str]) -> Command {
        match self {
            Self::Kafka(libraries) => kafka::server_command(libraries, jvm_options, settings),
            Self::Millrace(program) => {
                let mut command = Command::new(program);
                command.arg(settings);
                command
            }
        }
    }
}

pub struct Cluster<'c> {
    pub label: String,
    pub brokers: u16,
    pub broker: Product,
    pub controller: Product,
    /// Created at the start and removed at the end.
    pub directory: &'c Path,
    /// Settings of all nodes.
    pub overrides: &'c [(String, String)],
    pub core: Option<usize>,
}

impl Cluster<'_> {
    /// Waits until all brokers have joined.
    pub fn start(&self) -> Result<BrokerProcess, StartError> {
        let port = free_ports(self.brokers)?;
        let cluster_id = cluster_id(port);
        let controller_address = format!("127.0.0.1:{}", port + CONTROLLER_PORT_OFFSET);
        let mut role = format!(
            "process.roles=controller\nlisteners=CONTROLLER://{controller_address}\n\
                     millrace.cluster.id={cluster_id}\nmillrace.admin.listener=\n"
        );
        if !matches!(self.controller, Product::Kafka(_)) {
            role += &format!("controller.quorum.voters={CONTROLLER_ID}@{controller_address}\n");
        }
        let settings = self.write_settings(CONTROLLER_ID, &controller_address, &role)?;
        if let Product::Kafka(libraries) = &self.controller {
            kafka::format_storage(libraries, &settings, &cluster_id, &[kafka::STANDALONE])?;
        }
        let controller = self.controller.command(&settings, &CONTROLLER_JVM_OPTIONS);
        let broker = |id| self.broker_command(id, port + id - 1, &controller_address, &cluster_id);
        let overrides = self.overrides.iter().map(|(name, value)| format!(" {name}={value}"));
        BrokerProcess::start(StartOptions {
            label: format!("{} brokers of {}", self.brokers, self.label)
                + &overrides.collect::<String>(),
            brokers: (1..=self.brokers).map(broker).collect::<Result<_, _>>()?,
            controller: Some(controller),
            address: format!("127.0.0.1:{port}"),
            directory: self.directory,
            core: self.core,
            memory_limit: None,
        })
    }

    /// Prepares the files of a broker.
    fn broker_command(
        &self,
        id: u16,
        port: u16,
        controller_address: &str,
        cluster_id: &str,
    ) -> Result<Command, StartError> {
        let mut role = format!(
            "process.roles=broker\nlisteners=PLAINTEXT://127.0.0.1:{port}\n\
             inter.broker.listener.name=PLAINTEXT\nmillrace.admin.listener=127.0.0.1:{}\n",
            port + ADMIN_PORT_OFFSET
        );
        for topic in ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"] {
            role += &format!("{topic}.replication.factor={}\n", self.replicas());
        }
        let settings = self.write_settings(id, controller_address, &role)?;
        if matches!(self.broker, Product::Kafka(_)) {
            // This is all that `kafka-storage format` does for a broker, but it takes seconds.
            let identity = format!("version=1\ncluster.id={cluster_id}\nnode.id={id}\n");
            write(&log_dir(self.directory, id).join("meta.properties"), &identity)?;
        }
        Ok(self.broker.command(&settings, &kafka::JVM_OPTIONS))
    }

    /// Creates the log directory and the configuration file of a node. Returns the path of the file.
    fn write_settings(&self, id: u16, controller: &str, role: &str) -> Result<PathBuf, StartError> {
        let log_dir = create_log_dir(self.directory, id)?;
        let mut text = format!(
            "{role}node.id={id}\nlog.dirs={}\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers={controller}\n\
             default.replication.factor={}\nmin.insync.replicas={}\n",
            log_dir.display(),
            self.replicas(),
            (self.replicas() - 1).max(1)
        );
        // A suspended broker sends no heartbeats, and must not be fenced because of that.
        text += "broker.session.timeout.ms=3600000\n";
        for (name, value) in self.overrides {
            text += &format!("{name}={value}\n");
        }
        let file = log_dir.with_extension("properties");
        write(&file, &text)?;
        Ok(file)
    }

    fn replicas(&self) -> u16 {
        self.brokers.clamp(1, 3)
    }
}

/// Differs from that of a cluster with another port, and has the 22 characters of an identifier of Kafka.
pub(super) fn cluster_id(port: u16) -> String {
    format!("millrace-{:07}{port}A", std::process::id())
}

fn log_dir(directory: &Path, id: u16) -> PathBuf {
    directory.join(format!("node-{id}"))
}

/// Returns the absolute path.
pub(super) fn create_log_dir(directory: &Path, id: u16) -> Result<PathBuf, StartError> {
    let log_dir = log_dir(directory, id);
    let created = fs::create_dir_all(&log_dir).and_then(|()| fs::canonicalize(&log_dir));
    created.map_err(io_error(format!("cannot create {}", log_dir.display())))
}

pub(super) fn write(file: &Path, text: &str) -> Result<(), StartError> {
    fs::write(file, text).map_err(io_error(format!("cannot write {}", file.display())))
}

/// The first of the ports that a cluster needs.
pub(super) fn free_ports(brokers: u16) -> Result<u16, StartError> {
    let is_free = |port: &u16| {
        let mut ports =
            PORT_OFFSETS.iter().flat_map(|offset| (0..brokers).map(move |n| port + offset + n));
        ports.all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok())
    };
    let found = PORTS.step_by(usize::from(brokers)).find(is_free);
    found.ok_or_else(|| {
        StartError::MissingDependency("there are no free ports for a cluster".into())
    })
}
