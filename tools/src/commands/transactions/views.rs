//! The tables of `kafka-transactions`, and their JSON.

use std::collections::BTreeMap;
use std::io;

use millrace_admin::transactions::hanging::HangingTransaction;
use millrace_admin::transactions::requests::{Listing, Producer, Transaction, partitions_of};
use millrace_client::clock::unix_ms;
use millrace_formats::types::NodeId;
use serde_json::{Map, Value, json};

use super::MS_PER_MINUTE;
use crate::commands::table::print_tabbed;
use crate::output::Output;

/// The title of a column, and the name of its field in JSON.
type Heading = (&'static str, &'static str);

const PRODUCER_ID: Heading = ("ProducerId", "producer_id");
const PRODUCER_EPOCH: Heading = ("ProducerEpoch", "producer_epoch");
const TRANSACTIONAL_ID: Heading = ("TransactionalId", "transactional_id");
const STATE: Heading = ("TransactionState", "state");
const LAST_TIMESTAMP: Heading = ("LastTimestamp", "last_timestamp");

/// Prints rows as a table, and records them as the list `field`.
fn print(
    field: &str,
    headings: &[Heading],
    rows: &[Vec<Value>],
    out: &mut Output<'_>,
) -> io::Result<()> {
    let names = || headings.iter().map(|(_, name)| (*name).to_owned());
    out.extend(field, rows.iter().map(|row| Map::from_iter(names().zip(row.iter().cloned()))));
    let titles: Vec<_> = headings.iter().map(|(title, _)| *title).collect();
    let cells: Vec<Vec<_>> = rows.iter().map(|row| row.iter().map(cell).collect()).collect();
    print_tabbed(&titles, &cells, out)
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "None".into(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(","),
        Value::Object(_) => format!("{}-{}", cell(&value["topic"]), value["partition"]),
        other => other.to_string(),
    }
}

/// The protocol has -1 for an offset or a time that does not exist.
fn known(number: i64) -> Option<i64> {
    (number >= 0).then_some(number)
}

pub(super) fn listings(
    by_coordinator: &BTreeMap<NodeId, Vec<Listing>>,
    out: &mut Output<'_>,
) -> io::Result<()> {
    let mut rows = Vec::new();
    for (coordinator, listings) in by_coordinator {
        rows.extend(listings.iter().map(|it| {
            let (id, state) = (it.transactional_id.as_str(), it.transaction_state.as_str());
            vec![id.into(), (*coordinator).into(), it.producer_id.into(), state.into()]
        }));
    }
    let headings = [TRANSACTIONAL_ID, ("Coordinator", "coordinator"), PRODUCER_ID, STATE];
    print("transactions", &headings, &rows, out)
}

pub(super) fn transaction(
    coordinator: NodeId,
    transaction: &Transaction,
    out: &mut Output<'_>,
) -> io::Result<()> {
    let headings = [
        ("CoordinatorId", "coordinator"),
        TRANSACTIONAL_ID,
        PRODUCER_ID,
        PRODUCER_EPOCH,
        STATE,
        ("TransactionTimeoutMs", "timeout_ms"),
        ("CurrentTransactionStartTimeMs", "start_time_ms"),
        ("TransactionDurationMs", "duration_ms"),
        ("TopicPartitions", "partitions"),
    ];
    let start = known(transaction.transaction_start_time_ms);
    let partitions = partitions_of(transaction).into_iter();
    let row = vec![
        coordinator.into(),
        transaction.transactional_id.as_str().into(),
        transaction.producer_id.into(),
        transaction.producer_epoch.into(),
        transaction.transaction_state.as_str().into(),
        transaction.transaction_timeout_ms.into(),
        start.into(),
        start.map(|start| unix_ms() - start).into(),
        partitions.map(|it| json!({"topic": it.topic, "partition": it.index})).collect(),
    ];
    print("transactions", &headings, &[row], out)
}

pub(super) fn producers(producers: &[Producer], out: &mut Output<'_>) -> io::Result<()> {
    let headings = [
        PRODUCER_ID,
        PRODUCER_EPOCH,
        ("LatestCoordinatorEpoch", "coordinator_epoch"),
        ("LastSequence", "last_sequence"),
        LAST_TIMESTAMP,
        ("CurrentTransactionStartOffset", "start_offset"),
    ];
    let row = |it: &Producer| {
        vec![
            it.producer_id.into(),
            it.producer_epoch.into(),
            it.coordinator_epoch.into(),
            it.last_sequence.into(),
            it.last_timestamp.into(),
            known(it.current_txn_start_offset).into(),
        ]
    };
    print("producers", &headings, &producers.iter().map(row).collect::<Vec<_>>(), out)
}

pub(super) fn hanging(found: &[HangingTransaction], out: &mut Output<'_>) -> io::Result<()> {
    let headings = [
        ("Topic", "topic"),
        ("Partition", "partition"),
        PRODUCER_ID,
        PRODUCER_EPOCH,
        ("CoordinatorEpoch", "coordinator_epoch"),
        ("StartOffset", "start_offset"),
        LAST_TIMESTAMP,
        ("Duration(min)", "duration_minutes"),
    ];
    let row = |HangingTransaction { partition, producer }: &HangingTransaction| {
        vec![
            partition.topic.as_str().into(),
            partition.index.into(),
            producer.producer_id.into(),
            producer.producer_epoch.into(),
            producer.coordinator_epoch.into(),
            producer.current_txn_start_offset.into(),
            producer.last_timestamp.into(),
            (unix_ms().saturating_sub(producer.last_timestamp) / MS_PER_MINUTE).into(),
        ]
    };
    print("hanging", &headings, &found.iter().map(row).collect::<Vec<_>>(), out)
}
