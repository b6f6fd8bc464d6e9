//! The calls that a transaction coordinator takes, and its replies.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_base::typed_call::typed_calls;
use millrace_formats::types::ProducerId;

use super::state::{Transaction, TransactionState};
use crate::coordinator::{NamedPartition, ProducerIdAndEpoch};

typed_calls! {
    /// A call to a transaction coordinator.
    #[derive(Debug, Clone)]
    pub enum TransactionCall;

    /// The reply to a [`TransactionCall`].
    #[derive(Debug, Clone, PartialEq)]
    pub enum TransactionReply;

    /// Gives a producer its id and epoch, and fences its predecessors.
    Init(InitProducer) -> Result<ProducerIdAndEpoch, TransactionError>,
    /// Adds partitions to a transaction, which begins with the first one. The reply comes when that is committed.
    Add(AddPartitions) -> Result<(), TransactionError>,
    /// Tells for each partition, in order, whether it belongs to the open transaction.
    Verify(VerifyPartitions) -> Result<Vec<bool>, TransactionError>,
    /// Commits or aborts. The reply comes when the decision is committed, and has what the producer continues with.
    End(EndTransaction) -> Result<ProducerIdAndEpoch, TransactionError>,
    /// Returns the state of a transactional id.
    Describe(DescribeTransaction) -> Result<Transaction, TransactionError>,
    /// Returns the transactional ids that pass a filter.
    List(ListTransactions) -> Vec<ListedTransaction>,
}

impl TransactionCall {
    /// The transactional id, if the call is about one.
    pub(super) const fn transactional_id(&self) -> Option<&Arc<str>> {
        match self {
            Self::Init(call) => Some(&call.transactional_id),
            Self::Add(call) => Some(&call.transactional_id),
            Self::Verify(call) => Some(&call.transactional_id),
            Self::End(call) => Some(&call.transactional_id),
            Self::Describe(call) => Some(&call.0),
            Self::List(_) => None,
        }
    }

    /// The reply that refuses this call.
    pub(super) const fn refusal(&self, error: TransactionError) -> TransactionReply {
        match self {
            Self::Init(_) => TransactionReply::Init(Err(error)),
            Self::Add(_) => TransactionReply::Add(Err(error)),
            Self::Verify(_) => TransactionReply::Verify(Err(error)),
            Self::End(_) => TransactionReply::End(Err(error)),
            Self::Describe(_) => TransactionReply::Describe(Err(error)),
            Self::List(_) => TransactionReply::List(Vec::new()),
        }
    }
}

/// InitProducerId with a transactional id.
#[derive(Debug, Clone)]
pub struct InitProducer {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// How long its transactions may stay open.
    pub timeout_ms: i32,
    /// What the producer has used so far, if it continues after an error (KIP-360).
    pub expected: Option<ProducerIdAndEpoch>,
    /// An unused producer id, after [`TransactionError::NeedsProducerId`].
    pub new_producer_id: Option<ProducerId>,
}

/// AddPartitionsToTxn and AddOffsetsToTxn, or the first write to a partition in version 2 of the protocol.
#[derive(Debug, Clone)]
pub struct AddPartitions {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The producer.
    pub producer: ProducerIdAndEpoch,
    /// Partitions that exist.
    pub partitions: Vec<NamedPartition>,
    /// The version of the protocol that the producer uses: 2 if a broker adds the partitions for it, otherwise 0.
    pub transaction_version: i16,
}

/// The check before the first write to a partition in the classic protocol.
#[derive(Debug, Clone)]
pub struct VerifyPartitions {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The producer.
    pub producer: ProducerIdAndEpoch,
    /// The partitions.
    pub partitions: Vec<NamedPartition>,
}

/// EndTxn.
#[derive(Debug, Clone)]
pub struct EndTransaction {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The producer.
    pub producer: ProducerIdAndEpoch,
    /// Whether to commit, not to abort.
    pub commit: bool,
    /// The version of the protocol that the producer uses. From 2 on, each transaction has its own epoch.
    pub transaction_version: i16,
    /// An unused producer id, after [`TransactionError::NeedsProducerId`].
    pub new_producer_id: Option<ProducerId>,
}

/// DescribeTransactions, for one transactional id.
#[derive(Debug, Clone)]
pub struct DescribeTransaction(pub Arc<str>);

/// ListTransactions. A filter that is `None` lets everything pass.
#[derive(Debug, Clone, Default)]
pub struct ListTransactions {
    /// The states to list.
    pub states: Option<BTreeSet<TransactionState>>,
    /// The producer ids to list.
    pub producer_ids: Option<Arc<BTreeSet<ProducerId>>>,
    /// Lists only transactions that began longer ago than this.
    pub older_than_ms: Option<i64>,
}

/// An item of the reply to [`ListTransactions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedTransaction {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// Its producer id.
    pub producer_id: ProducerId,
    /// Its state.
    pub state: TransactionState,
}

/// Why a transaction coordinator refuses a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// The transactional id is empty, or too long for a record.
    #[error("the transactional id is empty or too long")]
    InvalidTransactionalId,
    /// The timeout is not positive, or exceeds `transaction.max.timeout.ms`.
    #[error("the timeout is not between 1 and transaction.max.timeout.ms")]
    InvalidTimeout,
    /// The transactional id is unknown, or has another producer id.
    #[error("the producer id does not belong to the transactional id")]
    InvalidProducerIdMapping,
    /// The transactional id has another epoch.
    #[error("the producer has been fenced")]
    ProducerFenced,
    /// The markers of the previous transaction are still being written.
    #[error("the previous transaction is not complete yet")]
    ConcurrentTransactions,
    /// The transaction cannot end in this way.
    #[error("the state of the transaction does not allow this")]
    InvalidState,
    /// There is nothing to describe.
    #[error("the transactional id is unknown")]
    NotFound,
    /// The record of the transaction would exceed `max.message.bytes` of `__transaction_state`.
    #[error("the transaction has too many partitions")]
    TooLarge,
    /// The coordinator has no memory left for another transactional id.
    #[error("the coordinator has too many transactional ids")]
    Full,
    /// Nothing has changed. The caller repeats the call with an unused producer id.
    #[error("the call needs a new producer id")]
    NeedsProducerId,
    /// The coordinator was unloaded while the call waited.
    #[error("the coordinator has moved")]
    NotCoordinator,
}
