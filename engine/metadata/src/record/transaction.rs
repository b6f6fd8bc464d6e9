//! Records that do not change the metadata themselves, such as the bounds of metadata transactions.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Starts a metadata transaction (KIP-868). The records that follow take effect when it ends.
    pub struct BeginTransaction(0..=0, flexible 0..) {
        /// The purpose of the transaction.
        name: Option<Str> [.., null 0.., tag 0],
    }

    /// Commits the open metadata transaction.
    pub struct EndTransaction(0..=0, flexible 0..) {
    }

    /// Discards the records of the open metadata transaction.
    pub struct AbortTransaction(0..=0, flexible 0..) {
        reason: Option<Str> [.., null 0.., tag 0],
    }

    /// Has no effect. Controllers write it periodically, so that the committed offset advances.
    pub struct NoOp(0..=0, flexible 0..) {
    }

    /// The state of a migration from ZooKeeper.
    pub struct ZkMigrationState(0..=0, flexible 0..) {
        /// 0 is none, 1 migration, 2 pre-migration, 3 post-migration.
        zk_migration_state: i8,
    }
}
