//! The settings of transaction coordinators and of `__transaction_state`.

use millrace_coordinators::transaction::TransactionConfig;
use millrace_metadata::controller::internal_topics::InternalTopicConfig;

use super::internal_topic;
use super::settings::Settings;

/// Transactions and their topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionsConfig {
    /// The coordinators.
    pub coordinator: TransactionConfig,
    /// `transaction.state.log.*`. A single node caps the replication factor.
    pub topic: InternalTopicConfig,
}

pub(super) fn read(s: &Settings) -> TransactionsConfig {
    let int = |name| i32::try_from(s.integer(name)).unwrap_or(i32::MAX);
    TransactionsConfig {
        coordinator: TransactionConfig {
            timeout_ms_max: int("transaction.max.timeout.ms"),
            timeout_check_ms: s
                .count("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
            id_expiration_ms: s.integer("transactional.id.expiration.ms"),
            id_expiration_check_ms: s
                .count("transaction.remove.expired.transaction.cleanup.interval.ms"),
            wait_ms_max: s.count("add.partitions.to.txn.retry.backoff.max.ms"),
        },
        topic: internal_topic::read(s, "transaction.state.log"),
    }
}
