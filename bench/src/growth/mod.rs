//! The CPU time and the memory of a broker with N of one thing, and with 10 N.

mod clients;
mod logs;
mod meter;

use clap::ValueEnum;
use serde::Serialize;

use self::meter::{Cost, Meter};
use crate::cli::target::RunningTarget;
use crate::command_error::CommandError;
use crate::report::figures::Unit;
use crate::report::table::format_rows;
use crate::target::acls;

/// What there is much of.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Kind {
    Partitions,
    Topics,
    Segments,
    Connections,
    Producers,
    Groups,
    Members,
    Acls,
    Keys,
}

impl Kind {
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub const fn usual_count(self) -> usize {
        match self {
            Self::Partitions | Self::Topics | Self::Acls => 5_000,
            Self::Segments | Self::Producers | Self::Groups => 2_000,
            Self::Connections => 1_000,
            Self::Members => 200,
            Self::Keys => 1_000_000,
        }
    }

    /// What millrace needs besides its defaults.
    pub fn settings(self) -> Vec<(String, String)> {
        let settings: &[_] = match self {
            Self::Acls => &acls::SETTINGS,
            Self::Keys => &[("log.cleaner.backoff.ms", "100")],
            Self::Partitions | Self::Topics | Self::Segments => {
                &[("log.segment.delete.delay.ms", "0")]
            }
            _ => &[],
        };
        settings.iter().map(|&(name, value)| (name.into(), value.into())).collect()
    }
}

/// One step at both sizes.
#[derive(Debug, Serialize)]
pub struct Row {
    kind: String,
    count: usize,
    step: &'static str,
    cpu_s: [f64; 2],
    memory_bytes: [u64; 2],
}

/// Runs the steps of `kind` on a new broker.
pub fn measure(
    target: &mut RunningTarget,
    kind: Kind,
    count: usize,
) -> Result<Vec<Cost>, CommandError> {
    let meter = &mut Meter::new(target)?;
    match kind {
        Kind::Partitions => logs::partitions(meter, count, 1_000),
        Kind::Topics => logs::partitions(meter, count, 1),
        Kind::Segments => logs::segments(meter, count),
        Kind::Keys => logs::keys(meter, count),
        Kind::Connections => clients::connections(meter, count),
        Kind::Producers => clients::producers(meter, count),
        Kind::Groups => clients::groups(meter, count),
        Kind::Members => clients::members(meter, count),
        Kind::Acls => clients::acls(meter, count),
    }?;
    Ok(std::mem::take(&mut meter.costs))
}

pub fn compare(kind: Kind, count: usize, small: Vec<Cost>, large: Vec<Cost>) -> Vec<Row> {
    let row = |(small, large): (Cost, Cost)| Row {
        kind: kind.name(),
        count,
        step: small.step,
        cpu_s: [small.cpu_s, large.cpu_s],
        memory_bytes: [small.memory_bytes, large.memory_bytes],
    };
    small.into_iter().zip(large).map(row).collect()
}

/// The rows as a table.
pub fn lines(rows: &[Row]) -> Vec<String> {
    let header = ["N", "step", "CPU time", "at 10 N", "ratio", "memory", "at 10 N"];
    let cells =
        rows.iter().map(|Row { kind, count, step, cpu_s: [small, large], memory_bytes }| {
            let [cpu, large_cpu] = [small, large].map(|it| format!("{it:.2} s"));
            // The clock has a resolution of 10 ms.
            let ratio = if *small < 0.03 { String::new() } else { format!("{:.1}", large / small) };
            let [memory, large_memory] = memory_bytes.map(|it| Unit::Bytes.format(it as f64));
            [
                format!("{count} {kind}"),
                (*step).to_owned(),
                cpu,
                large_cpu,
                ratio,
                memory,
                large_memory,
            ]
        });
    format_rows(&std::iter::once(header.map(str::to_owned)).chain(cells).collect::<Vec<_>>())
}
