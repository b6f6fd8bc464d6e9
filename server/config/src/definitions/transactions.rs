//! Transactions.

use super::*;

definitions! {
    "transaction.max.timeout.ms" Int "900000" [AtLeast(1)] High supported
        "Maximum transaction timeout that a producer may request.";
    "transaction.state.log.load.buffer.size" Int "5242880" [AtLeast(1)] High ignored BUFFERS
        "Batch size for reading the transaction log when Kafka loads transactions.";
    "transaction.state.log.min.isr" Int "2" [AtLeast(1)] High cluster SINGLE_BROKER
        "Minimum number of in-sync replicas of `__transaction_state`.";
    "transaction.state.log.num.partitions" Int "50" [AtLeast(1)] High supported
        "Number of partitions of `__transaction_state`. It applies when the topic is created.";
    "transaction.state.log.replication.factor" Short "3" [AtLeast(1)] High cluster SINGLE_BROKER
        "Replication factor of `__transaction_state`. A cluster creates the topic only when it has that many brokers, and transactions do not work before.";
    "transaction.state.log.segment.bytes" Int "104857600" [AtLeast(1)] High supported
        "Segment size of `__transaction_state`.";
    "transaction.abort.timed.out.transaction.cleanup.interval.ms" Int "10000" [AtLeast(1)] Low supported
        "How often timed-out transactions are aborted.";
    "transaction.remove.expired.transaction.cleanup.interval.ms" Int "3600000" [AtLeast(1)] Low supported
        "How often expired transactional ids are removed.";
    "transaction.partition.verification.enable" Boolean "true" [Any] Low supported
        "Whether the broker verifies with the transaction coordinator that a partition belongs to the transaction before it appends records.";
    "transaction.two.phase.commit.enable" Boolean "false" [Any] Low ignored TWO_PHASE
        "Whether an external coordinator may control the outcome of transactions (KIP-939).";
    "transactional.id.expiration.ms" Int "604800000" [AtLeast(1)] High supported
        "How long an idle transactional id is kept.";
    "add.partitions.to.txn.retry.backoff.ms" Int "20" [AtLeast(1)] High supported
        "How long the broker waits before it asks again to add a partition, while the producer's previous transaction is being completed.";
    "add.partitions.to.txn.retry.backoff.max.ms" Int "100" [AtLeast(0)] High supported
        "How long a write may wait for the producer's previous transaction to be completed.";
}
