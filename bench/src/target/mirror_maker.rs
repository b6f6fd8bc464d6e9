//! Starts MirrorMaker 2 as a dedicated process.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::kafka::{JVM_OPTIONS, install_mirror_maker, java};
use super::node::{Node, stop_all};
use super::start_error::{StartError, io_error};
use crate::terminal;

/// It copies only records, and in larger batches than by default.
const SETTINGS: &str = "clusters=a,b
a->b.enabled=true
replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
emit.heartbeats.enabled=false
emit.checkpoints.enabled=false
sync.topic.acls.enabled=false
tasks.max=2
b.producer.batch.size=524288
b.producer.linger.ms=10
replication.factor=1
offset-syncs.topic.replication.factor=1
offset.storage.replication.factor=1
status.storage.replication.factor=1
config.storage.replication.factor=1
";

/// The process is killed when this is dropped.
pub struct MirrorMaker(Node);

impl MirrorMaker {
    /// Its settings and its log are in `directory`.
    pub fn start(
        cache: Option<&Path>,
        directory: &Path,
        [source, destination]: [&str; 2],
        topic: &str,
    ) -> Result<Self, StartError> {
        let libraries = install_mirror_maker(cache, &terminal::print_line)?;
        let file = directory.join("mirror-maker.properties");
        let text = format!(
            "{SETTINGS}a.bootstrap.servers={source}\nb.bootstrap.servers={destination}\na->b.topics={topic}\n"
        );
        fs::write(&file, text).map_err(io_error(format!("cannot write {}", file.display())))?;
        let mut command =
            java(&libraries, &JVM_OPTIONS, "org.apache.kafka.connect.mirror.MirrorMaker");
        command.arg(&file).args(["--clusters", "b"]);
        Node::start(command, file.with_extension("log"), None).map(Self)
    }

    pub fn pid(&self) -> u32 {
        self.0.pid()
    }
}

impl Drop for MirrorMaker {
    fn drop(&mut self) {
        stop_all(std::slice::from_mut(&mut self.0), Duration::ZERO);
    }
}
