//! Gives a replica the producers of its remote part, if recovery has not found their snapshot.

use std::rc::Rc;

use millrace_engine::shard::tiering::{RestoreProducers, TieredLog, TieredLogError};
use millrace_formats::types::Nanos;

use crate::catalog::recover;
use crate::local_log::{self, history_from};
use crate::{Tiering, TieringError, ownership};

pub(super) async fn restore(
    tiering: &Rc<Tiering>,
    log: &TieredLog,
    described: Nanos,
) -> Result<(), TieringError> {
    let (host, partition, offset) = (&tiering.host, log.version.partition, log.local_start);
    let segments = tiering.catalog.since(partition, described).await?;
    let history = history_from(log, log.offsets.log_start());
    let last = segments.find(offset - 1, history).map(|(it, _)| it);
    let gap = segments.covered_end(history, offset)..offset;
    drop(segments);
    let producers = match last {
        Some(segment) => tiering.producers_at(log, &segment, offset).await?,
        None => {
            ownership::ensure(tiering).await?;
            // The leader may yet upload what a follower lacks. A filler ends all transactions.
            if !log.is_leader || !recover(tiering, partition, gap) {
                return Err(TieredLogError::Changed.into());
            }
            Vec::new()
        }
    };
    let call = RestoreProducers { log: log.version, offset, producers };
    if !host.call(host.owner(partition), call).await? {
        return Err(TieringError::Unavailable(format!(
            "the snapshot at offset {offset} was lost, and the markers of the transactions that are open there have not been found yet \
             (if this lasts, end them with `millrace-tools transactions abort`)"
        )));
    }
    tracing::info!(partition = %local_log::name(log), offset, "restored a lost producer snapshot from the store");
    Ok(())
}
