//! Sets up a cluster, whose brokers and controllers are each of millrace or Apache Kafka. Packages install this program without
//! `tools/cluster`, so it cannot use that.

use std::fmt::Display;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::broker::{BrokerProcess, StartOptions};
use super::start_error::{StartError, io_error};
use super::{delay, kafka};

/// Where to look for free ports. They are not ephemeral, so no client takes them meanwhile.
const PORTS: std::ops::Range<u16> = 20_000..30_000;
const CONTROLLER_PORT_OFFSET: u16 = 100;
const REPLICATION_PORT_OFFSET: u16 = 200;
/// The distance between the default ports, 9092 and 9644.
const ADMIN_PORT_OFFSET: u16 = 552;
/// Distances from the port of the first broker to those of the other brokers, the controller, the listeners for followers, and the admin ports.
const PORT_OFFSETS: [u16; 4] =
    [0, CONTROLLER_PORT_OFFSET, REPLICATION_PORT_OFFSET, ADMIN_PORT_OFFSET];
const CONTROLLER_ID: i32 = 101;
/// The controller has little to do, and should leave the processors to the brokers.
const CONTROLLER_JVM_OPTIONS: [&str; 3] =
    ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m"];

#[derive(Clone)]
pub enum Product {
    /// With the directory of the libraries.
    Kafka(PathBuf),
    /// With the path of the program.
    Millrace(PathBuf),
}

pub struct ClusterSpec {
    pub label: String,
    pub broker: Product,
    /// Also that of the controllers that are brokers too.
    pub controller: Product,
    /// Settings of all nodes.
    pub overrides: Vec<(String, String)>,
    /// Created at the start and removed at the end.
    pub directory: PathBuf,
    pub core: Option<usize>,
    /// Added to each round trip between brokers that are not controllers.
    pub delay: Option<Duration>,
}

impl ClusterSpec {
    /// Starts brokers with one separate controller, and waits until all of them have joined.
    pub fn start(&self, brokers: u16) -> Result<BrokerProcess, StartError> {
        let layout = Layout::new(brokers, &[CONTROLLER_ID])?;
        let prepare = |id| self.prepare(&layout, id);
        let overrides = self.overrides.iter().map(|(name, value)| format!(" {name}={value}"));
        BrokerProcess::start(StartOptions {
            label: format!("{brokers} brokers of {}", self.label) + &overrides.collect::<String>(),
            controller: Some(prepare(CONTROLLER_ID)?),
            brokers: (1..=layout.brokers).map(prepare).collect::<Result<_, _>>()?,
            address: layout.broker(1),
            directory: &self.directory,
            core: self.core,
            memory_limit: None,
        })
    }

    /// Creates the log directory and the configuration file of a node. Returns the command that starts it.
    pub(super) fn prepare(&self, layout: &Layout, id: i32) -> Result<Command, StartError> {
        let log_dir = self.directory.join(format!("node-{id}"));
        let created = fs::create_dir_all(&log_dir).and_then(|()| fs::canonicalize(&log_dir));
        let log_dir = created.map_err(io_error(format!("cannot create {}", log_dir.display())))?;
        let is_controller = layout.controllers.contains(&id);
        let product = if is_controller { &self.controller } else { &self.broker };
        let mut text =
            format!("log.dirs={}\n{}", log_dir.display(), layout.properties(id, product));
        if let Some(delay) = self.delay.filter(|_| !is_controller) {
            text += &layout.start_delayed_listener(id, delay)?;
        }
        for (name, value) in &self.overrides {
            text += &format!("{name}={value}\n");
        }
        let file = log_dir.with_extension("properties");
        write(&file, &text)?;
        let libraries = match product {
            Product::Kafka(libraries) => libraries,
            Product::Millrace(program) => {
                let mut command = Command::new(program);
                command.arg(file);
                return Ok(command);
            }
        };
        let (flags, jvm_options): (&[&str], &[&str]) = match layout.controllers == [id] {
            true => (&[kafka::STANDALONE], &CONTROLLER_JVM_OPTIONS),
            false => (&[], &kafka::JVM_OPTIONS),
        };
        if is_controller {
            kafka::format_storage(libraries, &file, &layout.cluster_id, flags)?;
        } else {
            // This is all that `kafka-storage format` does for a broker, but it takes seconds.
            let identity = format!("version=1\ncluster.id={}\nnode.id={id}\n", layout.cluster_id);
            write(&log_dir.join("meta.properties"), &identity)?;
        }
        Ok(kafka::server_command(libraries, jvm_options, &file))
    }
}

/// The roles and the addresses of the nodes.
pub struct Layout {
    pub cluster_id: String,
    /// The nodes from 1 to this id are brokers.
    brokers: i32,
    /// Consecutive node ids.
    controllers: &'static [i32],
    port: u16,
}

impl Layout {
    pub(super) fn new(brokers: u16, controllers: &'static [i32]) -> Result<Self, StartError> {
        let port = free_ports(brokers.max(controllers.len() as u16))?;
        // It differs from that of a cluster with another port, and has the 22 characters of an identifier of Kafka.
        let cluster_id = format!("millrace-{:07}{port}A", std::process::id());
        Ok(Self { cluster_id, brokers: brokers.into(), controllers, port })
    }

    /// The address for clients.
    pub fn broker(&self, id: i32) -> String {
        self.address(0, id - 1)
    }

    /// The address of the controller listener.
    pub fn controller(&self, id: i32) -> String {
        self.address(CONTROLLER_PORT_OFFSET, id - self.controllers[0])
    }

    fn address(&self, offset: u16, index: i32) -> String {
        format!("127.0.0.1:{}", i32::from(self.port + offset) + index)
    }

    /// Starts a proxy through which the other brokers reach this one. Returns the settings that this overrides.
    fn start_delayed_listener(&self, id: i32, delay: Duration) -> Result<String, StartError> {
        let (broker, listener) = (self.broker(id), self.address(REPLICATION_PORT_OFFSET, id - 1));
        let proxy = delay::start(listener.clone(), delay, |_| true)
            .map_err(io_error("cannot start a proxy"))?;
        Ok(format!(
            "listeners=PLAINTEXT://{broker},REPLICATION://{listener}\n\
             advertised.listeners=PLAINTEXT://{broker},REPLICATION://{proxy}\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             inter.broker.listener.name=REPLICATION\n"
        ))
    }

    fn properties(&self, id: i32, product: &Product) -> String {
        let broker = format!("PLAINTEXT://{}", self.broker(id));
        let controller = format!("CONTROLLER://{}", self.controller(id));
        let is_controller = self.controllers.contains(&id);
        let (roles, listeners) = match is_controller {
            true if id <= self.brokers => ("broker,controller", format!("{broker},{controller}")),
            true => ("controller", controller),
            false => ("broker", broker),
        };
        let has_quorum = self.controllers.len() > 1;
        let replicas = if has_quorum { 3 } else { self.brokers.clamp(1, 3) };
        let mut text = format!(
            "process.roles={roles}\nnode.id={id}\nlisteners={listeners}\n\
             controller.listener.names=CONTROLLER\nmin.insync.replicas={}\n",
            (replicas - 1).max(1)
        );
        let mut set = |name: &str, value: &dyn Display| text += &format!("{name}={value}\n");
        if is_controller {
            set("millrace.cluster.id", &self.cluster_id);
            set("millrace.admin.listener", &"");
        } else {
            set("inter.broker.listener.name", &"PLAINTEXT");
            set("millrace.admin.listener", &self.address(ADMIN_PORT_OFFSET, id - 1));
            for topic in ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"]
            {
                set(&format!("{topic}.replication.factor"), &replicas);
            }
        }
        if has_quorum || (is_controller && matches!(product, Product::Millrace(_))) {
            let voters = self.controllers.iter().map(|id| format!("{id}@{}", self.controller(*id)));
            set("controller.quorum.voters", &voters.collect::<Vec<_>>().join(","));
        }
        if !has_quorum {
            set("controller.quorum.bootstrap.servers", &self.controller(self.controllers[0]));
            set("default.replication.factor", &replicas);
            // A suspended broker sends no heartbeats, and must not be fenced because of that.
            set("broker.session.timeout.ms", &3_600_000);
        }
        text
    }
}

fn write(file: &Path, text: &str) -> Result<(), StartError> {
    fs::write(file, text).map_err(io_error(format!("cannot write {}", file.display())))
}

/// The first of the ports that a cluster needs.
fn free_ports(nodes: u16) -> Result<u16, StartError> {
    let is_free = |port: &u16| {
        let mut ports =
            PORT_OFFSETS.iter().flat_map(|offset| (0..nodes).map(move |n| port + offset + n));
        ports.all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok())
    };
    let found = PORTS.step_by(usize::from(nodes)).find(is_free);
    found.ok_or_else(|| {
        StartError::MissingDependency("there are no free ports for a cluster".into())
    })
}
