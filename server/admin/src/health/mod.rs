//! The checks of the health of a cluster (docs/reference/health-commands.md), and their names.

pub mod brokers;
pub mod certificates;
pub mod conditions;
pub mod groups;
pub mod logins;
pub mod partitions;
pub mod quarantine;
pub mod tiering;
pub mod voters;

pub const BROKERS: &str = "brokers";
pub const QUORUM: &str = "quorum";
pub const PARTITIONS: &str = "partitions";
pub const DISKS: &str = "disks";
pub const THROTTLES: &str = "throttles";
pub const TIERING: &str = "tiered-storage";
pub const MIRRORS: &str = "mirrors";
pub const CERTIFICATES: &str = "certificates";
pub const GROUPS: &str = "groups";
pub const TRANSACTIONS: &str = "transactions";
