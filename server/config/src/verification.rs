//! The settings of the verification of transactional writes.

use super::settings::Settings;

/// How the leader of a partition asks the coordinator of a transaction (KIP-890).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerificationConfig {
    /// `transaction.partition.verification.enable`.
    pub is_enabled: bool,
    /// `add.partitions.to.txn.retry.backoff.ms`.
    pub retry_backoff_ms: u64,
    /// `add.partitions.to.txn.retry.backoff.max.ms`.
    pub retry_ms_max: u64,
}

impl VerificationConfig {
    pub(super) fn read(s: &Settings) -> Self {
        Self {
            is_enabled: s.boolean("transaction.partition.verification.enable"),
            retry_backoff_ms: s.count("add.partitions.to.txn.retry.backoff.ms"),
            retry_ms_max: s.count("add.partitions.to.txn.retry.backoff.max.ms"),
        }
    }
}
