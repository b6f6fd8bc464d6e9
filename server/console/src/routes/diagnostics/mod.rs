//! What only brokers know about their clients. `docs/reference/console-api/diagnostics.md` says who may see which row.

mod clients;
mod mirrors;
mod refusals;
mod shards;
mod transactions;

use millrace_client::clock;
use serde::Serialize;

use super::Route;
use crate::call::{Call, Reply};
use crate::error::ApiError;
use crate::paging::{Column, Key, Page, Paging, sorted};
use crate::report::Client;

pub(super) const ROUTES: &[Route] = &[
    Route::get("diagnostics/clients", clients::list),
    Route::get("diagnostics/slow-requests", clients::slow_requests),
    Route::get("diagnostics/denials", refusals::denials),
    Route::get("diagnostics/throttles", refusals::throttles),
    Route::get("diagnostics/transactions", transactions::list),
    Route::get("diagnostics/mirrors", mirrors::list),
    Route::get("diagnostics/shards", shards::list),
    Route::get("diagnostics/shard-moves", shards::moves),
];

const CLIENT_COLUMNS: &[Column<Client>] = &[
    ("client_id", |it| Key::Text(&it.client_id)),
    ("principal", |it| Key::Text(&it.principal)),
    ("host", |it| Key::Text(&it.host)),
    ("software_name", |it| Key::Text(&it.software_name)),
    ("software_version", |it| Key::Text(&it.software_version)),
];

/// What the shards of some brokers have seen.
#[derive(Serialize)]
struct Row<T> {
    brokers: Vec<i32>,
    seen: T,
}

impl<T> Row<T> {
    fn new(broker: i32, seen: T) -> Self {
        Self { brokers: vec![broker], seen }
    }
}

/// The client of a row, and what else tells it from other rows.
type Identity<T> = for<'r> fn(&'r T) -> (&'r Client, [&'r str; 3]);

/// Joins the rows with the same identity. `add` gets the latest of them and an earlier one.
fn merged<T>(
    rows: Vec<Row<T>>,
    identity: Identity<T>,
    time: fn(&T) -> i64,
    add: fn(&mut T, &T),
) -> Vec<Row<T>> {
    let mut rows = sorted(rows, &|a, b| {
        identity(&a.seen).cmp(&identity(&b.seen)).then(time(&b.seen).cmp(&time(&a.seen)))
    });
    rows.dedup_by(|earlier, latest| {
        if identity(&earlier.seen) != identity(&latest.seen) {
            return false;
        }
        add(&mut latest.seen, &earlier.seen);
        for broker in &earlier.brokers {
            if let Err(at) = latest.brokers.binary_search(broker) {
                latest.brokers.insert(at, *broker);
            }
        }
        true
    });
    rows
}

/// Clients without a login share one principal, and ACLs can tell them apart only by their hosts.
fn is_own(call: &Call<'_>, client: &Client) -> bool {
    client.principal.strip_prefix("User:") == Some(&call.user.principal)
        && (call.user.principal != "ANONYMOUS" || client.host.parse() == Ok(call.user.address.ip()))
}

fn only_own(what: &str, operation: &str) -> String {
    format!("You see only your own {what}. Those of other users need {operation} on the cluster.")
}

/// A page of rows, which have the columns of their client besides their own.
fn reply<T: Serialize>(
    call: &Call<'_>,
    rows: &[Row<T>],
    client: fn(&T) -> &Client,
    columns: &[Column<T>],
    notices: &[String],
) -> Result<Reply, ApiError> {
    let names: Vec<_> =
        columns.iter().map(|it| it.0).chain(CLIENT_COLUMNS.iter().map(|it| it.0)).collect();
    let key = |row: usize, column: usize| match columns.get(column) {
        Some(own) => own.1(&rows[row].seen),
        None => CLIENT_COLUMNS[column - columns.len()].1(client(&rows[row].seen)),
    };
    let Page { items, total } = Paging::of(call)?.select(rows.len(), &names, &key)?;
    Page { items: items.iter().map(|row| &rows[*row]).collect(), total }
        .reply(clock::unix_ms(), notices)
}
