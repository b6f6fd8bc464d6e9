//! The settings that the commands for storage and voters need from the configuration of a node.
//!
//! Other settings are not validated, because the node may run Apache Kafka, and the file may also have the settings of a client.

use std::path::{Path, PathBuf};

use super::listeners::{Endpoint, parse_listener};
use super::settings::{self, Settings};
use super::{ConfigErrors, Problem, directories, file, providers, read_file};

const CONTROLLER_LISTENERS: &str = "controller.listener.names";
const KEYS: [&str; 13] = [
    "millrace.controller.quorum.enable",
    "node.id",
    "broker.id",
    "process.roles",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "listeners",
    "advertised.listeners",
    CONTROLLER_LISTENERS,
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
    "unstable.feature.versions.enable",
];

/// The identity and the directories of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageConfig {
    /// `node.id`.
    pub node_id: i32,
    /// Whether the node is a controller, of a quorum or embedded.
    pub is_controller: bool,
    /// Whether the node is a broker and a controller, and names at most one controller.
    pub may_be_single_node: bool,
    /// Whether `controller.quorum.voters` is set.
    pub has_static_voters: bool,
    /// Whether the settings list more than one controller.
    pub has_several_controllers: bool,
    /// `unstable.feature.versions.enable`.
    pub allows_unstable_features: bool,
    /// `metadata.log.dir`, or the first log directory.
    pub metadata_dir: PathBuf,
    /// The log directories and the metadata directory, sorted.
    pub dirs: Vec<PathBuf>,
    /// The names and advertised addresses of the controller listeners that the node has, in the order of `controller.listener.names`.
    pub controller_listeners: Vec<(String, Endpoint)>,
    /// The first of `controller.listener.names`.
    pub controller_listener_name: Option<String>,
}

impl StorageConfig {
    /// Reads a `server.properties`.
    ///
    /// # Errors
    /// If the file cannot be read, or one of these settings is invalid.
    pub fn load(path: &Path) -> Result<Self, ConfigErrors> {
        let name = path.display().to_string();
        let properties = file::parse(&read_file(path)?)
            .map_err(|error| ConfigErrors::of_file(&name, error.to_string()))?;
        let mut resolved = Vec::new();
        let resolution = providers::Resolution::resolve(&properties, &mut resolved);
        let mut read = settings::read(&properties, &resolved);
        resolution.report(&mut read.notices, &mut read.problems);
        let mut problems = read.problems;
        problems.retain(|problem| KEYS.contains(&problem.key.as_str()));
        problems.extend(file::check_understood(&name, &properties, &read.settings).err());
        match Self::read(&read.settings, &mut problems) {
            Some(config) if problems.is_empty() => Ok(config),
            _ => Err(ConfigErrors { problems, notices: Vec::new() }),
        }
    }

    fn read(s: &Settings, problems: &mut Vec<Problem>) -> Option<Self> {
        let mut dirs = directories::log_dirs(s, problems)?;
        // Other nodes keep their metadata in the first log directory.
        let configured = s
            .text("metadata.log.dir")
            .filter(|dir| !dir.is_empty() && super::controller::Mode::of(s).has_controller());
        let metadata_dir = configured.map(PathBuf::from).or_else(|| dirs.first().cloned())?;
        dirs.push(metadata_dir.clone());
        dirs.sort();
        dirs.dedup();
        let roles = s.list("process.roles");
        let has_role = |role: &str| roles.is_empty() || roles.iter().any(|it| it == role);
        let voters = s.list("controller.quorum.voters");
        let is_alone =
            voters.len() <= 1 && s.list("controller.quorum.bootstrap.servers").len() <= 1;
        let may_be_single_node = has_role("broker") && has_role("controller") && is_alone;
        if !may_be_single_node && !s.is_explicit("node.id") && !s.is_explicit("broker.id") {
            problems.push(Problem::new("node.id", "", "a node of a cluster needs it"));
        }
        let names: Vec<_> =
            s.list(CONTROLLER_LISTENERS).iter().map(|name| name.to_uppercase()).collect();
        Some(Self {
            node_id: i32::try_from(s.count("node.id")).unwrap_or(i32::MAX),
            is_controller: has_role("controller"),
            may_be_single_node,
            has_static_voters: !voters.is_empty(),
            has_several_controllers: !is_alone,
            allows_unstable_features: s.boolean("unstable.feature.versions.enable"),
            metadata_dir,
            dirs,
            controller_listeners: names.iter().filter_map(|name| advertised(s, name)).collect(),
            controller_listener_name: names.first().cloned(),
        })
    }
}

/// A listener without a host gets the address that a static quorum has for this node, or else `localhost`, as in Kafka.
fn advertised(s: &Settings, name: &str) -> Option<(String, Endpoint)> {
    let listeners = s.list("advertised.listeners").iter().chain(s.list("listeners"));
    let (name, mut endpoint) =
        listeners.filter_map(|text| parse_listener(text)).find(|(it, _)| it == name)?;
    if endpoint.is_wildcard() {
        let voters = s.list("controller.quorum.voters").iter();
        let mut voters = voters.filter_map(|text| super::cluster::parse_voter(text));
        let own = voters.find(|(id, _)| *id == s.integer("node.id"));
        endpoint.host = own.map_or_else(|| "localhost".to_owned(), |(_, address)| address.host);
    }
    Some((name, endpoint))
}

/// Explains why a single node does not start with its metadata log in `metadata.log.dir`.
#[must_use]
pub fn misplaced_metadata_log(found: &Path, expected: &Path) -> String {
    let (found, expected) = (found.display(), expected.display());
    format!(
        "the metadata log is in {found}, but a single node does not support metadata.log.dir: move that directory to {expected}"
    )
}
