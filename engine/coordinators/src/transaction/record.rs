//! The records of `__transaction_state`.
//!
//! A key starts with its type, a value with its version, both as i16. Version 1 has tagged fields. Like Kafka, we write it from
//! `transaction.version=1` on.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::codec::{DecodeError, Message, Reader, Str};
use millrace_formats::types::TimestampMs;

use super::state::{EPOCH_PER_TRANSACTION, LAST_CLIENT_EPOCH, Transaction, TransactionState};
use crate::coordinator::{CoordinatorRecord, ProducerIdAndEpoch, prefixed};

const KEY_TYPE: i16 = 0;
const VALUE_VERSION_MAX: i16 = 1;

/// The longest transactional id that a key can hold. Bytes.
pub(super) const ID_BYTES_MAX: usize = 32_767;

millrace_formats::message! {
    /// The key of a transactional id.
    pub struct TransactionLogKey(0..=0) {
        transactional_id: Str,
    }

    /// The state of a transactional id.
    pub struct TransactionLogValue(0..=1, flexible 1..) {
        producer_id: i64,
        producer_epoch: i16,
        transaction_timeout_ms: i32,
        transaction_status: i8,
        transaction_partitions: Option<Vec<TransactionLogTopic>> [.., null ..],
        transaction_last_update_timestamp_ms: i64,
        transaction_start_timestamp_ms: i64,
        previous_producer_id: i64 [1.., tag 0] = -1,
        next_producer_id: i64 [1.., tag 1] = -1,
        client_transaction_version: i16 [1.., tag 2],
        /// Only millrace has this tag, which is far from those of Kafka. Kafka skips it.
        last_producer_epoch: i16 [1.., tag 20_000] = -1,
    }

    /// The partitions of one topic in a transaction.
    pub struct TransactionLogTopic {
        topic: Str,
        partition_ids: Vec<i32>,
    }
}

/// A decoded record of `__transaction_state`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionRecord {
    /// The state of a transactional id.
    State(Arc<str>, Transaction),
    /// The tombstone of an expired transactional id.
    Removed(Arc<str>),
    /// A record with an unknown key type, value version or state, which Kafka skips too.
    Unknown,
}

/// Decodes a record.
///
/// # Errors
/// If a record of a known type is malformed.
pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<TransactionRecord, DecodeError> {
    let mut reader = Reader::trusted(Bytes::copy_from_slice(key));
    if reader.i16()? != KEY_TYPE {
        return Ok(TransactionRecord::Unknown);
    }
    let id = Arc::from(&*TransactionLogKey::decode(KEY_TYPE, &mut reader)?.transactional_id);
    let Some(value) = value.map(Bytes::copy_from_slice) else {
        return Ok(TransactionRecord::Removed(id));
    };
    let mut reader = Reader::trusted(value);
    let version @ 0..=VALUE_VERSION_MAX = reader.i16()? else {
        return Ok(TransactionRecord::Unknown);
    };
    let transaction = from_value(&TransactionLogValue::decode(version, &mut reader)?);
    Ok(transaction.map_or(TransactionRecord::Unknown, |it| TransactionRecord::State(id, it)))
}

fn from_value(value: &TransactionLogValue) -> Option<Transaction> {
    let mut states = TransactionState::ALL.into_iter();
    let state = states.find(|state| *state as i8 == value.transaction_status)?;
    // The end of a transaction has raised the epoch, so its producer can come back after a timeout also with a new coordinator.
    let has_raised_epoch = value.client_transaction_version >= EPOCH_PER_TRANSACTION
        && !matches!(state, TransactionState::Empty | TransactionState::Ongoing);
    let last_epoch = match value.producer_epoch {
        0 if has_raised_epoch => LAST_CLIENT_EPOCH,
        epoch @ 1.. if has_raised_epoch => epoch - 1,
        _ => value.last_producer_epoch,
    };
    let mut transaction = Transaction {
        producer: ProducerIdAndEpoch { id: value.producer_id, epoch: value.producer_epoch },
        previous_producer_id: value.previous_producer_id,
        next_producer_id: value.next_producer_id,
        last_epoch,
        timeout_ms: value.transaction_timeout_ms,
        state,
        partitions: BTreeMap::new(),
        start_ms: value.transaction_start_timestamp_ms,
        updated_ms: value.transaction_last_update_timestamp_ms,
        transaction_version: value.client_transaction_version,
    };
    for topic in value.transaction_partitions.iter().flatten().filter(|_| state.is_open()) {
        let name = Arc::<str>::from(&*topic.topic);
        transaction.add(topic.partition_ids.iter().map(|index| (Arc::clone(&name), *index)));
    }
    Some(transaction)
}

/// The record of a transactional id, or its tombstone. `level` is that of `transaction.version`.
#[must_use]
pub fn encode(
    id: &str,
    transaction: Option<&Transaction>,
    level: i16,
    timestamp_ms: TimestampMs,
) -> CoordinatorRecord {
    let key = prefixed(KEY_TYPE, &TransactionLogKey { transactional_id: id.to_owned().into() });
    let value = transaction.map(|transaction| {
        // Version 0 would lose what the markers need, if the level is lowered during a transaction.
        let needs_tags = transaction.transaction_version >= EPOCH_PER_TRANSACTION;
        let version = i16::from(level >= 1 || needs_tags);
        prefixed(version, &to_value(transaction, version))
    });
    CoordinatorRecord { timestamp_ms, key: Some(key), value }
}

fn to_value(transaction: &Transaction, version: i16) -> TransactionLogValue {
    let topics = transaction.partitions.iter().map(|(topic, partitions)| TransactionLogTopic {
        topic: topic.to_string().into(),
        partition_ids: partitions.iter().copied().collect(),
    });
    let mut value = TransactionLogValue {
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: transaction.state as i8,
        transaction_partitions: (transaction.state != TransactionState::Empty)
            .then(|| topics.collect()),
        transaction_last_update_timestamp_ms: transaction.updated_ms,
        transaction_start_timestamp_ms: transaction.start_ms,
        ..TransactionLogValue::default()
    };
    if version >= 1 {
        value.previous_producer_id = transaction.previous_producer_id;
        value.next_producer_id = transaction.next_producer_id;
        value.client_transaction_version = transaction.transaction_version;
        // A producer that has missed its new epoch repeats the request, possibly to the next coordinator.
        if transaction.state == TransactionState::Empty {
            value.last_producer_epoch = transaction.last_epoch;
        }
    }
    value
}
