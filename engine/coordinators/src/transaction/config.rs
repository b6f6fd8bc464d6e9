//! Settings of the transaction coordinator.

/// Settings of the transaction coordinator. The defaults are Kafka's, and each comment names Kafka's setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`.
    pub timeout_ms_max: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub timeout_check_ms: u64,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub id_expiration_check_ms: u64,
    /// `add.partitions.to.txn.retry.backoff.max.ms`: how long a call waits for the markers of the previous transaction.
    pub wait_ms_max: u64,
}

impl Default for TransactionConfig {
    fn default() -> Self {
        Self {
            timeout_ms_max: 900_000,
            timeout_check_ms: 10_000,
            id_expiration_ms: 7 * 24 * 60 * 60 * 1000,
            id_expiration_check_ms: 3_600_000,
            wait_ms_max: 100,
        }
    }
}
