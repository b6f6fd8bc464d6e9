//! The open transactions that hold back `read_committed` consumers.

use millrace_client::clock;
use millrace_client::metadata::TopicSelection;
use millrace_protocol::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponseTransaction as Listing,
};
use serde::Serialize;

use crate::call::{Call, Reply};
use crate::change::Command;
use crate::error::ApiError;
use crate::host::{Operation, Resource};
use crate::monitor::Answers;
use crate::paging::{Column, Key, Paging, sorted};
use crate::report::{OpenTransaction, Query};

#[derive(Serialize)]
struct Row<'a> {
    seen: &'a OpenTransaction,
    transactional_id: Option<&'a str>,
    state: Option<&'a str>,
    /// The offsets from the transaction's first one to the high watermark.
    held_back: i64,
    /// Tells whether the transaction hangs, if that must be known before it is aborted.
    check_command: Option<String>,
    abort_command: String,
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply, ApiError> {
    let paging = Paging::of(call)?;
    let Answers { by_broker, mut notices } = call.console.monitor.inspect(&Query::Transactions)?;
    let mut open: Vec<_> = by_broker.iter().flat_map(|it| &it.1.transactions).collect();
    // Read is what DescribeProducers needs, and Describe reveals the name of the topic.
    for operation in [Operation::Read, Operation::Describe] {
        let topics: Vec<_> = open.iter().map(|it| it.topic.as_str()).collect();
        let mut permitted = call.permitted(operation, Resource::Topic, &topics)?.into_iter();
        open.retain(|_| permitted.next() == Some(true));
    }
    let brokers: Vec<_> = by_broker.iter().map(|it| it.0).collect();
    let listings =
        if open.is_empty() { Vec::new() } else { listings(call, &open, &brokers, &mut notices)? };
    let rows = open.iter().map(|&seen| {
        let at = listings.binary_search_by_key(&seen.producer_id, |it| it.producer_id);
        let listing = at.ok().map(|at| &listings[at]);
        Row {
            seen,
            transactional_id: listing.map(|it| it.transactional_id.as_str()),
            state: listing.map(|it| it.transaction_state.as_str()),
            held_back: seen.high_watermark.saturating_sub(seen.first_offset).max(0),
            check_command: None,
            abort_command: String::new(),
        }
    });
    let columns: &[Column<Row<'_>>] = &[
        ("topic", |it| Key::Text(&it.seen.topic)),
        ("partition", |it| Key::Number(it.seen.partition.into())),
        ("transactional_id", |it| it.transactional_id.map_or(Key::Unknown, Key::Text)),
        ("held_back", |it| Key::Number(it.held_back as f64)),
        ("started_ms", |it| Key::integer(it.seen.started_ms)),
    ];
    let mut page = paging.page(rows.collect(), columns)?;
    page.items.iter_mut().for_each(|row| add_commands(call, row));
    page.reply(clock::unix_ms(), &notices)
}

/// What the coordinators among `brokers` tell the user about these transactions, ordered by producer.
fn listings(
    call: &Call<'_>,
    open: &[&OpenTransaction],
    brokers: &[i32],
    notices: &mut Vec<String>,
) -> Result<Vec<Listing>, ApiError> {
    let mut producer_id_filters = sorted(open.iter().map(|it| it.producer_id).collect(), &i64::cmp);
    producer_id_filters.dedup();
    let request = ListTransactionsRequest { producer_id_filters, ..Default::default() };
    let mut cluster = call.cluster();
    cluster.refresh_metadata(TopicSelection::Named(&[]))?;
    let mut listings = Vec::new();
    for node in cluster.last_metadata().nodes.clone().iter().filter(|it| brokers.contains(&it.id)) {
        match cluster.with_broker(&node.address, |client| client.request(&request)) {
            Ok(response) if response.error_code == 0 => {
                listings.extend(response.transaction_states)
            }
            _ => notices.push(format!("The transactional ids of broker {} are missing.", node.id)),
        }
    }
    Ok(sorted(listings, &|a, b| a.producer_id.cmp(&b.producer_id)))
}

/// Only the coordinator aborts a transaction in all its partitions. A marker in one partition is for a transaction that hangs.
fn add_commands(call: &Call<'_>, row: &mut Row<'_>) {
    let tool = |action| Command::new(call, "transactions").flag(action);
    if let (Some(id), Some("Ongoing")) = (row.transactional_id, row.state) {
        row.abort_command = tool("forceTerminateTransaction").option("--transactionalId", id).0;
        return;
    }
    let OpenTransaction { topic, partition, first_offset, .. } = row.seen;
    let here = |action| {
        tool(action).option("--topic", topic).option("--partition", &partition.to_string())
    };
    row.check_command = Some(here("find-hanging").0);
    row.abort_command = here("abort").option("--start-offset", &first_offset.to_string()).0;
}
