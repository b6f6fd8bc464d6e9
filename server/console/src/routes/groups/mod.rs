//! Groups of every kind: their list, their history and their deletion.

mod described;
mod detail;
mod rebalances;
mod reset;

use millrace_admin::groups::{GroupKind, delete_group};
use serde::{Deserialize, Serialize};

use self::described::{Described, not_found, require_describe};
use super::Route;
use super::visible::{ReadingGroup, Visible, range_s};
use crate::call::{Call, Reply};
use crate::change::Change;
use crate::error::ApiError;
use crate::paging::{Column, Key, Page, Paging};

pub(super) const ROUTES: &[Route] = &[
    Route::get("groups", list),
    Route::get("groups/detail", detail::summary),
    Route::get("groups/members", detail::members),
    Route::get("groups/partitions", detail::partitions),
    Route::get("groups/history", history),
    Route::get("groups/rebalances", rebalances::list),
    Route::post("groups/reset", reset::reset),
    Route::post("groups/delete", delete),
];

#[derive(Serialize)]
struct GroupList<'a> {
    items: Vec<ReadingGroup<'a>>,
    total: usize,
    notices: &'a [String],
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteGroup {
    name: String,
}

fn list(call: &Call<'_>) -> Result<Reply, ApiError> {
    let visible = Visible::of(call)?;
    let only_stuck = call.flag("stuck")?;
    let rows = visible.groups().map(|group| ReadingGroup {
        name: &group.name,
        kind: &group.kind,
        state: &group.state,
        members: group.members,
        lag: group.lag(&|topic| visible.topic(topic)),
        lacks_commits: group.lacks_commits(),
    });
    let rows = rows.filter(|it| !only_stuck || (it.members > 0 && it.lag.stuck_partitions > 0));
    let columns: &[Column<ReadingGroup<'_>>] = &[
        ("name", |it| Key::Text(it.name)),
        ("kind", |it| Key::Text(it.kind)),
        ("state", |it| Key::Text(it.state)),
        ("members", |it| Key::Number(it.members as f64)),
        ("lag_records", |it| Key::integer(it.lag.records)),
        ("lag_seconds", |it| Key::number(it.lag.seconds)),
    ];
    let Page { items, total } = Paging::of(call)?.page(rows.collect(), columns)?;
    Reply::json(&GroupList { items, total, notices: &visible.snapshot.notices })
}

fn history(call: &Call<'_>) -> Result<Reply, ApiError> {
    let name = call.required("name")?;
    require_describe(call, name)?;
    let visible = Visible::of(call)?;
    let group = visible.snapshot.group(name).ok_or_else(not_found)?;
    Reply::json(&call.console.monitor.lag_history(group, range_s(call)?, &|it| visible.topic(it)))
}

fn delete(call: &Call<'_>) -> Result<Reply, ApiError> {
    let DeleteGroup { name } = call.body()?;
    let group = Described::inactive(call, &name)?;
    let loss = match group.kind {
        GroupKind::Share => {
            "The group loses its progress in all topics. New members start where share.auto.offset.reset says."
        }
        GroupKind::Streams => {
            "The group loses its committed offsets and its topology. Its internal topics are kept."
        }
        GroupKind::Classic | GroupKind::Consumer => {
            "The group loses its committed offsets in all topics. New members start where their auto.offset.reset says."
        }
    };
    let change = Change::new(group.command(call, "--delete")).loses(loss, &name);
    if change.is_approved(call)? {
        delete_group(&mut call.cluster(), &name)?;
    }
    change.reply()
}
