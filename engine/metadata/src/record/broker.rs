//! Records of brokers and controllers.

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::{NodeId, Uuid};

message! {
    /// Registers a broker and replaces its previous registration.
    pub struct RegisterBroker(0..=4, flexible 0..) {
        broker_id: NodeId,
        is_migrating_zk_broker: bool [2..],
        /// A random id of the broker process.
        incarnation_id: Uuid,
        /// Identifies the registration. It is the offset of this record.
        broker_epoch: i64,
        end_points: Vec<Endpoint>,
        features: Vec<FeatureRange>,
        rack: Option<Str> [.., null 0..],
        fenced: bool = true,
        in_controlled_shutdown: bool [1..],
        /// The log directories (KIP-858).
        log_dirs: Vec<Uuid> [3.., tag 0],
        /// The log directories that get no new partitions, or null if the broker has not reported
        /// any.
        cordoned_log_dirs: Option<Vec<Uuid>> [4.., null 4.., tag 1],
        /// An addition to Kafka's record: whether the controller has updated the broker's unverified replicas with this registration.
        is_compared: bool [.., tag 10000],
        /// An addition: the latest broker epoch that all of these log directories are known to have recorded, or -1.
        recorded_epoch: i64 [.., tag 10001] = -1,
        /// An addition: whether the process accepts short sessions.
        accepts_short_session: bool [.., tag 10002],
    }

    /// A listener of a broker or controller.
    pub struct Endpoint {
        /// The name of the listener.
        name: Str,
        host: Str,
        port: u16,
        /// 0 is plaintext, 1 TLS, 2 SASL, 3 SASL over TLS.
        security_protocol: i16,
    }

    /// The levels of a feature that a node supports.
    pub struct FeatureRange {
        name: Str,
        min_supported_version: i16,
        max_supported_version: i16,
    }

    /// Removes a broker from the cluster.
    pub struct UnregisterBroker(0..=0, flexible 0..) {
        broker_id: NodeId,
        broker_epoch: i64,
    }

    /// Fences a broker. Controllers before `metadata.version` 7 wrote it.
    pub struct FenceBroker(0..=0, flexible 0..) {
        id: NodeId,
        epoch: i64,
    }

    /// Unfences a broker. Controllers before `metadata.version` 7 wrote it.
    pub struct UnfenceBroker(0..=0, flexible 0..) {
        id: NodeId,
        epoch: i64,
    }

    /// Changes the registration of a broker.
    pub struct BrokerRegistrationChange(0..=3, flexible 0..) {
        broker_id: NodeId,
        broker_epoch: i64,
        /// 1 fences the broker, -1 unfences it, 0 is no change.
        fenced: i8 [.., tag 0],
        /// 1 starts a controlled shutdown, 0 is no change.
        in_controlled_shutdown: i8 [1.., tag 1],
        /// The new log directories; empty is no change.
        log_dirs: Vec<Uuid> [2.., tag 2],
        /// The new cordoned log directories; null is no change.
        cordoned_log_dirs: Option<Vec<Uuid>> [3.., null 3.., tag 3],
        /// An addition to Kafka's record: the log directories have recorded this broker epoch. False is no change.
        has_recorded_epoch: bool [.., tag 10001],
        /// An addition: the process accepts short sessions. False is no change.
        accepts_short_session: bool [.., tag 10002],
    }

    /// Registers a controller and replaces its previous registration.
    pub struct RegisterController(0..=0, flexible 0..) {
        controller_id: NodeId,
        /// A random id of the controller process.
        incarnation_id: Uuid,
        zk_migration_ready: bool,
        end_points: Vec<Endpoint>,
        features: Vec<FeatureRange>,
    }

    /// Removes a controller from the cluster.
    pub struct UnregisterController(0..=0, flexible 0..) {
        controller_id: NodeId,
    }
}
