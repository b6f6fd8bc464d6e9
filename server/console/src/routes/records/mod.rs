//! Browses and searches the records of a topic, and returns their schemas.

mod send;

use serde::Deserialize;

use super::Route;
use crate::call::{Call, Reply};
use crate::error::ApiError;
use crate::host::{Operation, Resource};
use crate::records::{self, Cursor, Detail, Place, Row, Search, Selection, Start};

pub(super) const ROUTES: &[Route] = &[
    Route::search("records", list),
    Route::get("records/detail", detail),
    Route::get("records/schema", schema),
    Route::post("records/send", send::send),
];

const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 500;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListBody {
    topic: String,
    partitions: Option<Vec<i32>>,
    from: Option<String>,
    at: Option<i64>,
    cursor: Option<String>,
    limit: Option<usize>,
    search: Option<String>,
    search_in: Option<Place>,
}

fn list(call: &Call<'_>) -> Result<Reply, ApiError> {
    let body: ListBody = call.body()?;
    let start = match (body.from.as_deref(), body.at) {
        (None | Some("newest"), None) => Start::Newest,
        (Some("oldest"), None) => Start::Oldest,
        (Some("offset"), Some(offset @ 0..)) => Start::Offset(offset),
        (Some("time"), Some(time_ms @ 0..)) => Start::Time(time_ms),
        _ => {
            return Err(ApiError::invalid(
                "Start from the newest or the oldest record, or at an offset or a time of at least 0.",
            ));
        }
    };
    let limit = body.limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(ApiError::invalid(format!("The limit must be from 1 to {LIMIT_MAX}.")));
    }
    let parse = |it| Cursor::parse(it).ok_or_else(|| ApiError::invalid("The cursor is not valid."));
    let cursor = body.cursor.as_deref().map(parse).transpose()?;
    if body.search.is_some() {
        require_contents(call)?;
    }
    let place = body.search_in.unwrap_or_default();
    let selection = Selection {
        topic: &body.topic,
        partitions: body.partitions.as_deref().unwrap_or_default(),
        search: body.search.as_deref().map(|text| Search::new(text, place)).transpose()?,
        limit,
        detail: Detail::Brief,
    };
    Reply::json(&read(call, selection, start, cursor.as_ref())?)
}

fn detail(call: &Call<'_>) -> Result<Reply, ApiError> {
    Reply::json(&read_one(call, Detail::Whole)?)
}

/// Takes a record instead of an id, so that users get only the schemas of what they may read.
fn schema(call: &Call<'_>) -> Result<Reply, ApiError> {
    require_contents(call)?;
    let registry = call.console.registry.as_ref().ok_or_else(|| {
        ApiError::not_found("No schema registry is configured.")
            .remedy("Set `millrace.console.schema.registry.url`.")
    })?;
    let part = match call.required("part")? {
        "key" => read_one(call, Detail::Brief)?.key,
        "value" => read_one(call, Detail::Brief)?.value,
        _ => return Err(ApiError::invalid("The parameter part must be key or value.")),
    };
    let id = part.and_then(|part| part.schema_id());
    registry.schema(id.ok_or_else(|| ApiError::not_found("The record names no schema there."))?)
}

fn read_one(call: &Call<'_>, detail: Detail) -> Result<Row, ApiError> {
    let (Some(partition), Some(offset @ 0..)) =
        (call.number("partition")?, call.number::<i64>("offset")?)
    else {
        return Err(ApiError::invalid("A partition and an offset of at least 0 are required."));
    };
    let topic = call.required("topic")?;
    let selection = Selection { topic, partitions: &[partition], search: None, limit: 1, detail };
    let mut page = read(call, selection, Start::Offset(offset), None)?;
    match (page.items.pop(), page.failures.pop()) {
        (Some(row), _) if row.offset == offset => Ok(row),
        (_, Some(failure)) => Err(ApiError::unavailable(failure.message)),
        _ => Err(ApiError::not_found(format!(
            "Partition {partition} has no record at offset {offset}."
        ))
        .remedy("It was deleted or compacted, is not written yet, or is a transaction marker.")),
    }
}

fn read(
    call: &Call<'_>,
    mut selection: Selection<'_>,
    start: Start,
    cursor: Option<&Cursor>,
) -> Result<records::Page, ApiError> {
    if call.console.settings.hides_contents {
        selection.detail = Detail::Hidden;
    }
    let page = records::read(call.cluster(), &selection, start, cursor)?;
    // An empty page may have needed no fetch that the broker could have denied.
    if page.items.is_empty() && !call.may(Operation::Read, Resource::Topic, selection.topic)? {
        return Err(records::may_not_read());
    }
    Ok(page)
}

fn require_contents(call: &Call<'_>) -> Result<(), ApiError> {
    if call.console.settings.hides_contents {
        return Err(ApiError::new(
            403,
            "contents_hidden",
            "This console hides the contents of records.",
        )
        .remedy("The setting `millrace.console.hide.record.contents` decides that."));
    }
    Ok(())
}
