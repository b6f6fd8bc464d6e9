//! Requests of a transactional producer to its coordinator, in both versions of the transaction protocol.

use std::time::Duration;

use millrace_protocol::ApiKey;
use millrace_protocol::messages::ApiVersionsRequest;
use millrace_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnRequestTopic,
};
use millrace_protocol::messages::end_txn::EndTxnRequest;
use millrace_protocol::messages::init_producer_id::InitProducerIdRequest;

use crate::blocking_client::BlockingClient;
use crate::partition::{NamedPartition, by_topic};
use crate::request_error::{RequestError, check_error_code};

/// A version of the transaction protocol. The versions of its requests tell the broker which one a producer uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionProtocol {
    /// The producer adds each partition to the transaction before it writes to it.
    V1,
    /// Brokers add the partitions, and every transaction has its own producer epoch (KIP-890).
    V2,
}

impl TransactionProtocol {
    /// The newest version of a request that belongs to this protocol.
    pub fn version_max(self, api: ApiKey) -> i16 {
        match (self, api) {
            (_, ApiKey::AddPartitionsToTxn) => 3,
            (Self::V1, ApiKey::Produce) => 11,
            (Self::V1, ApiKey::EndTxn | ApiKey::TxnOffsetCommit) => 4,
            _ => i16::MAX,
        }
    }
}

/// What identifies a transactional producer to its coordinator.
#[derive(Clone, Debug)]
pub struct TransactionalProducerId {
    /// The name that the application has chosen.
    pub transactional_id: String,
    /// Assigned by the coordinator.
    pub producer_id: i64,
    /// Fences earlier producers with the same transactional id.
    pub epoch: i16,
}

impl TransactionalProducerId {
    /// The request that adds partitions to the transaction.
    pub fn add_partitions_request(
        &self,
        partitions: &[NamedPartition],
    ) -> AddPartitionsToTxnRequest {
        let indexes = partitions.iter().map(|partition| (partition, partition.index));
        let topic = |name, partitions| AddPartitionsToTxnRequestTopic { name, partitions };
        AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.transactional_id.as_str().into(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: by_topic(indexes, topic),
            ..Default::default()
        }
    }

    /// The request that commits or aborts the transaction.
    pub fn end_request(&self, committed: bool) -> EndTxnRequest {
        EndTxnRequest {
            transactional_id: self.transactional_id.as_str().into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed,
        }
    }
}

impl BlockingClient {
    /// The newest protocol that the feature `transaction.version` of the cluster allows.
    pub fn transaction_protocol(&mut self) -> Result<TransactionProtocol, RequestError> {
        let response = self.request(&ApiVersionsRequest {
            client_software_name: "millrace".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..ApiVersionsRequest::default()
        })?;
        check_error_code("ApiVersions", response.error_code, None)?;
        let has_v2 = response.finalized_features.iter().any(|feature| {
            feature.name.as_str() == "transaction.version" && feature.max_version_level >= 2
        });
        Ok(if has_v2 { TransactionProtocol::V2 } else { TransactionProtocol::V1 })
    }

    /// The newest version of a request that both sides support and that belongs to `protocol`.
    pub fn transaction_request_version(
        &mut self,
        api: ApiKey,
        protocol: TransactionProtocol,
    ) -> Result<i16, RequestError> {
        Ok(self.version(api)?.min(protocol.version_max(api)))
    }

    /// Fences earlier producers with this id. This broker must be its coordinator.
    pub fn init_transactions(
        &mut self,
        transactional_id: &str,
        timeout: Duration,
    ) -> Result<TransactionalProducerId, RequestError> {
        let response = self.request(&InitProducerIdRequest {
            transactional_id: Some(transactional_id.into()),
            transaction_timeout_ms: timeout.as_millis().try_into().unwrap_or(i32::MAX),
            ..Default::default()
        })?;
        let what = format!("initializing transactional id `{transactional_id}`");
        check_error_code(&what, response.error_code, None)?;
        Ok(TransactionalProducerId {
            transactional_id: transactional_id.to_owned(),
            producer_id: response.producer_id,
            epoch: response.producer_epoch,
        })
    }
}
