//! The lines on standard output that tell the tools around a container that the broker accepts connections.

use std::io::{self, Write};

/// Prints the lines of Kafka's log that Testcontainers and start scripts wait for. The last one is that of Kafka with ZooKeeper.
pub(super) fn print(node_id: i32) {
    let lines = format!(
        "[BrokerLifecycleManager id={node_id}] Transitioning from RECOVERY to RUNNING\n\
         [KafkaRaftServer nodeId={node_id}] Kafka Server started\n\
         [KafkaServer id={node_id}] started\n"
    );
    if let Err(error) = io::stdout().write_all(lines.as_bytes()) {
        tracing::warn!(%error, "cannot write to standard output that the broker is ready");
    }
}
