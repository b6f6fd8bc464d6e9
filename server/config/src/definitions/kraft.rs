//! The controller and the metadata log.

use super::*;

definitions! {
    "controller.listener.names" List "" [Any] High supported
        "Names of the controllers' listeners. Other nodes connect to the first one. A single node only waits there for the first broker that joins it.";
    "controller.quorum.voters" List "" [NonEmptyItems] High supported
        "The controllers, as a list of `id@host:port`. A node with both roles that names only itself is a single node.";
    "controller.quorum.bootstrap.servers" List "" [NonEmptyItems] High supported
        "Addresses of controllers, which tell a node about the others. Unformatted controllers found a cluster when all of these are running. A node with both roles that names only itself is a single node.";
    "controller.quorum.append.linger.ms" Int "25" [AtLeast(0)] Medium ignored QUORUM_COMMIT
        "How long the leader of the quorum collects records before it writes them.";
    "controller.quorum.auto.join.enable" Boolean "false" [Any] Low controller CONTROLLERS
        "Whether a controller becomes a voter by itself. Unless this is set, it does so if it was not formatted or is in `controller.quorum.voters`.";
    "controller.quorum.election.backoff.max.ms" Int "1000" [AtLeast(0)] High ignored ELECTION_BACKOFF
        "Maximum backoff after a failed election.";
    "controller.quorum.election.timeout.ms" Int "1000" [AtLeast(0)] High controller CONTROLLERS
        "How long a candidate waits for votes before it starts another election.";
    "controller.quorum.fetch.max.bytes" Int "1048576" [AtLeast(1)] Low cluster QUORUM
        "Maximum size of a fetch response within the quorum.";
    "controller.quorum.fetch.snapshot.max.bytes" Int "1048576" [AtLeast(1)] Low cluster QUORUM
        "Maximum size of a part of a snapshot in one response.";
    "controller.quorum.fetch.timeout.ms" Int "2000" [AtLeast(0)] High cluster QUORUM
        "How long a broker waits for a successful fetch of metadata before it looks for another active controller, and how long a voter waits for a silent leader.";
    "controller.quorum.request.timeout.ms" Int "2000" [AtLeast(0)] Medium cluster QUORUM
        "Timeout of requests within the quorum.";
    "controller.quorum.retry.backoff.ms" Int "20" [AtLeast(0)] Low cluster QUORUM
        "Backoff before a failed request within the quorum is retried.";
    "controller.performance.always.log.threshold.ms" Long "2000" [AtLeast(0)] Medium ignored EVENT_LOG internal
        "Minimum duration of a controller event for Kafka to log it.";
    "controller.performance.sample.period.ms" Long "60000" [AtLeast(100)] Medium ignored EVENT_LOG internal
        "How often Kafka logs statistics of controller events.";
    "broker.heartbeat.interval.ms" Int "2000" [Any] Medium cluster QUORUM
        "Interval between a broker's heartbeats to the controller. Unless this is set, it is 500 ms during a short session.";
    "broker.session.timeout.ms" Int "9000" [Any] Medium cluster QUORUM
        "How long the controllers wait for heartbeats before they fence a broker. They fence a broker sooner if its process has ended, and unless this is set, after a short session of 4 s. They use their own value; give the broker the same one.";
    "initial.broker.registration.timeout.ms" Int "60000" [Any] Medium cluster QUORUM
        "How long a broker tries to register with the controller at start-up.";
    "server.max.startup.time.ms" Long "9223372036854775807" [AtLeast(0)] Medium ignored TESTS internal
        "Maximum duration of the start-up.";
    "sasl.mechanism.controller.protocol" String "GSSAPI" [Any] High cluster QUORUM
        "SASL mechanism for connections to the controllers.";
    "metadata.log.dir" String null [Any] High controller METADATA_DIR
        "Separate directory for the metadata log. The default is the first of `log.dirs`.";
    "metadata.log.max.record.bytes.between.snapshots" Long "20971520" [AtLeast(1)] High supported
        "Maximum size of the metadata records between two snapshots.";
    "metadata.log.max.snapshot.interval.ms" Long "3600000" [AtLeast(0)] High supported
        "Maximum time between two snapshots if the metadata have changed.";
    "metadata.log.segment.bytes" Int "1073741824" [AtLeast(8_388_608)] High supported
        "Maximum segment size of the metadata log.";
    "metadata.log.segment.ms" Long "604800000" [Any] High supported
        "Maximum age of an active segment of the metadata log.";
    "metadata.max.idle.interval.ms" Int "500" [AtLeast(0)] Low controller CONTROLLERS
        "How often the active controller writes a no-op record when the metadata do not change. Unless this is set, it writes none.";
    "metadata.max.retention.bytes" Long "104857600" [Any] High supported
        "Maximum total size of the metadata log and its snapshots before old ones are deleted.";
    "metadata.max.retention.ms" Long "604800000" [Any] High supported
        "How long old segments and snapshots of the metadata log are kept.";
    "internal.metadata.delete.delay.millis" Long "60000" [Any] Low ignored TESTS internal
        "Delay before the files of a deleted metadata segment are removed from disk.";
    "internal.metadata.log.segment.bytes" Int null [Any] Low ignored TESTS internal
        "Segment size of the metadata log, without a lower limit.";
    "internal.metadata.max.batch.size.in.bytes" Int "8388608" [Any] Low ignored TESTS internal
        "Maximum size of a batch of metadata records.";
}
