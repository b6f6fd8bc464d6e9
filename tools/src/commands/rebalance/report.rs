//! Prints plans and their progress.

use std::io::{self, Write};

use millrace_admin::reassignment::planner::{Layout, Move};
use millrace_admin::rebalance::{Load, Progress, loads};
use millrace_admin::text::{join, plural, show_bytes};
use serde_json::json;

use crate::commands::table::{self, Column, or_missing};
use crate::output::Output;

/// The text shows no more moves than this. JSON has all of them.
const MOVES_SHOWN_MAX: usize = 50;

/// `adopted` is the number of reassignments in progress, whose results the layout has already.
pub(super) fn print_plan(
    layout: &Layout,
    moves: &[Move],
    adopted: usize,
    out: &mut Output<'_>,
) -> io::Result<()> {
    let (before, after) = (loads(layout, &[]), loads(layout, moves));
    let bytes = moves.iter().map(Move::bytes_to_copy).fold(0, u64::saturating_add);
    if out.is_json() {
        let brokers = layout.brokers.iter().map(|(id, broker)| {
            json!({"broker": id, "rack": broker.rack, "before": before[id], "after": after[id]})
        });
        let moves = moves.iter().map(|it| {
            let (topic, partition) = (&it.partition.topic, it.partition.index);
            json!({"topic": topic, "partition": partition, "from": it.from, "to": it.to, "bytes": it.bytes_to_copy()})
        });
        let (brokers, moves): (Vec<_>, Vec<_>) = (brokers.collect(), moves.collect());
        return out.event(json!({"event": "plan", "brokers": brokers, "moves": moves, "bytes": bytes, "in_progress": adopted}));
    }
    if !moves.is_empty() {
        print_moves(moves, out)?;
    }
    let column = |title, show: fn(&Load) -> String| {
        let cells =
            before.values().zip(after.values()).map(|(old, new)| match (show(old), show(new)) {
                (old, new) if old == new => old,
                (old, new) => format!("{old} -> {new}"),
            });
        fitted(title, cells)
    };
    let columns = [
        fitted("BROKER", layout.brokers.keys().map(ToString::to_string)),
        fitted("RACK", layout.brokers.values().map(|it| or_missing(it.rack.as_ref()))),
        column("REPLICAS", |load| load.replicas.to_string()),
        column("LEADERS", |load| load.leaders.to_string()),
        column("SIZE", |load| show_bytes(load.bytes)),
    ];
    table::print(&columns, out)?;
    writeln!(out)?;
    if adopted > 0 {
        writeln!(
            out,
            "Already in progress, and counted above as complete: {adopted} move{}.",
            plural(adopted)
        )?;
    }
    match moves.len() {
        0 => {
            writeln!(out, "No {}partition needs to move.", if adopted > 0 { "other " } else { "" })
        }
        count => writeln!(
            out,
            "The plan changes {count} partition{} and copies {}.",
            plural(count),
            show_bytes(bytes)
        ),
    }
}

fn fitted(title: &'static str, cells: impl Iterator<Item = String>) -> Column {
    Column::fitted(title, title.len(), cells).widened(1)
}

fn print_moves(moves: &[Move], out: &mut Output<'_>) -> io::Result<()> {
    let shown = || moves.iter().take(MOVES_SHOWN_MAX);
    let columns = [
        fitted("PARTITION", shown().map(|it| it.partition.to_string())),
        fitted("FROM", shown().map(|it| join(&it.from))),
        fitted("TO", shown().map(|it| join(&it.to))),
        fitted("COPIES", shown().map(|it| show_bytes(it.bytes_to_copy()))),
    ];
    table::print(&columns, out)?;
    if moves.len() > MOVES_SHOWN_MAX {
        writeln!(out, "and {} more (--output json lists all)", moves.len() - MOVES_SHOWN_MAX)?;
    }
    writeln!(out)
}

pub(super) fn print_progress(progress: &Progress, out: &mut Output<'_>) -> io::Result<()> {
    out.event(progress)?;
    let Progress { moves_done, moves_active, moves_total, .. } = progress;
    let (done, total) = (show_bytes(progress.bytes_done), show_bytes(progress.bytes_total));
    writeln!(
        out,
        "{moves_done} of {moves_total} done, {moves_active} moving, {done} of {total} copied"
    )?;
    if progress.other_moves > 0 && progress.moves_active == 0 {
        out.line("Waiting for other reassignments, which `reassign-partitions --list` shows.")?;
    }
    for id in &progress.stopped_brokers {
        writeln!(out, "Broker {id} is not running: start it, or use --cancel and plan again.")?;
    }
    out.flush()
}
