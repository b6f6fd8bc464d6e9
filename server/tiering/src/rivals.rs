//! Lets a cluster and a plain copy of its disks notice each other. Nothing on those disks tells them apart, but their brokers have registered
//! separately since.
//!
//! Each run of a broker adds its registration to the [`Holder`]. An earlier entry that its metadata lack is of a run that has ended, or of the
//! original. The broker therefore waits for one lease before it writes anything else. Meanwhile, the admitted brokers reject the later entries
//! that their own metadata lack.

use std::cell::Cell;

use millrace_formats::types::{Nanos, NodeId};
use millrace_metadata::MetadataImage;
use millrace_store::StoreError;

use crate::holder::{Holder, read_lines, write_lines};
use crate::{Host, Tiering, TieringError};

/// Has the [`Holder::generation`] in which this broker was rejected, if any.
const REFUSAL_FILE: &str = "millrace-bucket-refusal";
/// The unknown entries that stay, because their brokers may only be unable to reach the store.
const EARLIER_MAX: usize = 16;
const REJECTED_MAX: usize = 256;

/// The admission of this run.
#[derive(Default)]
pub(crate) struct Admission {
    /// When its wait ends. None until it has found its entry.
    wait_end: Cell<Option<Nanos>>,
    /// Since when the store has not taken its entry.
    unlisted_since: Cell<Option<Nanos>>,
    has_read_refusal: Cell<bool>,
    refusal: Cell<Option<u64>>,
}

/// The entry of the current run of a broker. One that is not registered leads nothing.
pub(crate) fn run_of(image: &MetadataImage, broker: NodeId) -> Option<String> {
    let it = image.cluster.broker(broker)?;
    Some(format!("{broker}-{}-{:x}", it.epoch, it.incarnation_id.0))
}

fn parse(run: &str) -> Option<(NodeId, i64)> {
    let mut parts = run.split('-');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

fn is_known(image: &MetadataImage, run: &str) -> bool {
    parse(run).and_then(|(broker, _)| run_of(image, broker)).is_some_and(|it| it == run)
}

fn position(host: &dyn Host, image: &MetadataImage, runs: &[String]) -> Option<usize> {
    let own = run_of(image, host.node_id())?;
    runs.iter().position(|it| *it == own)
}

/// Whether this broker is rejected, or an unknown one has come after it. Only current metadata can decide on either.
pub(crate) fn is_contested(host: &dyn Host, holder: &Holder) -> bool {
    let image = host.image();
    position(host, &image, &holder.rejected).is_some()
        || position(host, &image, &holder.runs)
            .is_some_and(|own| holder.runs[own..].iter().any(|it| !is_known(&image, it)))
}

/// Whether this run or an earlier one on these disks was rejected, and no take-over has followed. A rejection lasts only if `image`
/// `is_current`, because a broker that has been replaced is rejected too.
pub(crate) async fn is_refused(
    tiering: &Tiering,
    image: &MetadataImage,
    is_current: bool,
    holder: Option<&Holder>,
) -> Result<bool, TieringError> {
    let (host, state) = (&*tiering.host, &tiering.admission);
    if !state.has_read_refusal.get() {
        let lines = read_lines(host, REFUSAL_FILE).await?;
        state.refusal.set(lines.first().and_then(|it| it.parse().ok()));
        state.has_read_refusal.set(true);
    }
    let old = state.refusal.get();
    let Some(holder) = holder else { return Ok(old.is_some()) };
    let is_rejected = position(host, image, &holder.rejected).is_some();
    let new = Some(holder.generation).filter(|it| is_rejected && is_current || old == Some(*it));
    if new != old
        && write_lines(host, REFUSAL_FILE, &Vec::from_iter(new.map(|it| it.to_string()))).await
    {
        state.refusal.set(new);
    }
    Ok(is_rejected || new.is_some())
}

/// Adds this run to `holder` unless it is there. Returns the time from which a read of the holder admits it.
pub(crate) fn enter(
    tiering: &Tiering,
    image: &MetadataImage,
    holder: &mut Holder,
    lease_ms: u64,
) -> Nanos {
    let (host, state) = (&*tiering.host, &tiering.admission);
    let Some(own) = run_of(image, host.node_id()) else { return Nanos::default() };
    let index = position(host, image, &holder.runs);
    let earlier = &holder.runs[..index.unwrap_or(holder.runs.len())];
    let free = earlier.iter().all(|it| is_known(image, it)).then(Nanos::default);
    if index.is_none() {
        holder.runs.push(own);
        state.wait_end.set(free);
        return free.unwrap_or(Nanos::NEVER);
    }
    let end = state.wait_end.get().or(free).unwrap_or_else(|| host.now().plus_ms(lease_ms));
    state.wait_end.set(Some(end));
    state.unlisted_since.set(None);
    end
}

/// Notes that the store has not taken the entry. Returns whether the broker continues without one, because only deletions free a full bucket.
pub(crate) fn gives_up_entry(tiering: &Tiering, error: &StoreError, lease_ms: u64) -> bool {
    // The brokers of a large copy cause throttling themselves, and it passes.
    if error.message.contains(StoreError::THROTTLING) {
        return false;
    }
    let (now, since) = (tiering.host.now(), &tiering.admission.unlisted_since);
    let first = since.get().unwrap_or(now);
    since.set(Some(first));
    now >= first.plus_ms(lease_ms)
}

/// Rejects the unknown runs that have come after this one. `image` has to be newer than `holder`.
pub(crate) fn reject_later(tiering: &Tiering, image: &MetadataImage, holder: &mut Holder) {
    let Some(own) = position(&*tiering.host, image, &holder.runs) else { return };
    for run in holder.runs.extract_if(own.., |it| !is_known(image, it)) {
        // Most are earlier runs of brokers that have restarted.
        if let Some((broker, epoch)) = parse(&run)
            && image.cluster.broker(broker).is_some_and(|it| it.epoch <= epoch)
        {
            let location = tiering.config.location();
            tracing::warn!(
                broker,
                "a copy of this cluster has started, and is kept from writing to {location}"
            );
        }
        holder.rejected.push(run);
    }
    holder.rejected.drain(..holder.rejected.len().saturating_sub(REJECTED_MAX));
}

/// Removes the oldest entries of runs that have probably ended.
pub(crate) fn forget_earlier(tiering: &Tiering, image: &MetadataImage, holder: &mut Holder) {
    let end = position(&*tiering.host, image, &holder.runs).unwrap_or(0);
    let unknown = holder.runs[..end].iter().filter(|it| !is_known(image, it)).count();
    let oldest = holder.runs.extract_if(..end, |it| !is_known(image, it));
    oldest.take(unknown.saturating_sub(EARLIER_MAX)).for_each(drop);
}
