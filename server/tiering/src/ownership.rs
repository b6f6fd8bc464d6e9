//! The object that names the only cluster that may write below `key.prefix`.
//!
//! A broker that has read its own cluster id there may write for the duration of a lease. A restore replaces the object, and then
//! waits for that long. Every write and every deletion, also that of a local segment, begins with [`ensure`].

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use millrace_base::inject_fault;
use millrace_formats::types::Nanos;
use millrace_store::{Condition, ErrorKind, Store, StoreError, Version};
use serde::{Deserialize, Serialize};

use crate::checkpoint::identity;
use crate::holder::{self, Holder};
use crate::settings::TieringSettings;
use crate::slots::Slots;
use crate::{Tiering, TieringError, foreign_prefix, rivals, wrong_place};

#[cfg(test)]
#[path = "ownership_tests.rs"]
mod tests;

/// The key of the object, after the prefix.
pub const NAME: &str = "millrace/owner.json";
const LEASE_MS_MIN: u64 = 3_000;
/// No lease lasts longer.
pub const LEASE_MS_MAX: u64 = 30_000;
/// For this long after a failed renewal, callers get its error without another request.
const RETRY_MS: u64 = 1_000;
/// A copy that starts waits for one lease, within which this broker has to notice and reject it.
const LOOKS_PER_LEASE: u64 = 3;
const OBJECT_BYTES_MAX: u64 = 4_096;

/// The content of the object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The cluster that may write.
    pub cluster_id: String,
    /// The cluster from which a restore has taken the prefix.
    pub restored_from: Option<String>,
    /// Whether no broker has had a lease since that restore, so that all objects of the old cluster are unchanged.
    #[serde(default)]
    pub is_unused: bool,
    /// A broker starts no write later than this after it began to read the object.
    pub lease_ms: u64,
}

impl Owner {
    /// The first owner of a prefix.
    #[must_use]
    pub fn new(cluster_id: &str, settings: &TieringSettings) -> Self {
        let (cluster_id, lease_ms) = (cluster_id.to_owned(), lease_ms(settings));
        Self { cluster_id, restored_from: None, is_unused: false, lease_ms }
    }

    /// The cluster whose checkpoints describe the objects.
    #[must_use]
    pub fn last_writer(&self) -> &str {
        self.restored_from.as_deref().filter(|_| self.is_unused).unwrap_or(&self.cluster_id)
    }

    /// Reads the owner of `prefix`, if it has one.
    ///
    /// # Errors
    /// The store has failed, or the object is malformed.
    pub async fn read(
        store: &dyn Store,
        prefix: &str,
    ) -> Result<Option<(Self, Version)>, StoreError> {
        let key = key(prefix);
        let object = match store.get(&key, OBJECT_BYTES_MAX).await {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
            other => other?,
        };
        let mut owner: Self = serde_json::from_slice(&object.bytes).map_err(|error| {
            StoreError::corrupt(format!(
                "{NAME} is malformed: {error} (delete it if no other cluster uses this prefix)"
            ))
        })?;
        owner.lease_ms = owner.lease_ms.clamp(LEASE_MS_MIN, LEASE_MS_MAX);
        Ok(Some((owner, object.version)))
    }

    /// Makes this the owner of `prefix`. The previous owner may write until its lease has passed.
    ///
    /// # Errors
    /// The store has failed, or `condition` does not hold.
    pub async fn write(
        &self,
        store: &dyn Store,
        prefix: &str,
        condition: Condition,
    ) -> Result<(), StoreError> {
        let json = serde_json::to_vec(self).expect("strings and numbers are valid JSON");
        store.put_if(&key(prefix), Bytes::from(json), condition).await.map(drop)
    }
}

/// The lease of this broker.
#[derive(Default)]
pub(crate) struct Ownership {
    /// Why the last renewal has failed.
    problem: RefCell<Option<TieringError>>,
    /// Until then, the result of the last renewal holds.
    valid_until: Cell<Nanos>,
    renewals: Slots,
    is_claimed: Cell<bool>,
    /// The duration that the owner object prescribes, or 0 before it has been read.
    lease_ms: Cell<u64>,
    has_current_image: Cell<bool>,
}

/// Checks that this broker may write to the store now, and claims a prefix that has no owner.
///
/// # Errors
/// The owner cannot be read, the place is not provably that of this cluster, or it belongs to another one. The last of these lasts until the
/// broker restarts.
pub(crate) async fn ensure(tiering: &Tiering) -> Result<(), TieringError> {
    let (host, lease) = (&tiering.host, &tiering.ownership);
    let _slot = lease.renewals.take_one_of(1).await;
    if host.now() >= lease.valid_until.get() {
        let renewed = renew(tiering).await;
        lease.valid_until.set(match &renewed {
            Ok(end) => *end,
            Err(TieringError::NotOwner(reason)) => {
                tracing::error!("this broker uploads and deletes no remote segments: {reason}");
                Nanos::NEVER
            }
            Err(TieringError::NotAdmitted(reason)) => {
                if !matches!(*lease.problem.borrow(), Some(TieringError::NotAdmitted(_))) {
                    tracing::error!(
                        "this broker uploads and deletes no segments of tiered topics: {reason}"
                    );
                }
                host.now().plus_ms(lease_ms(&host.settings()))
            }
            Err(_) => host.now().plus_ms(RETRY_MS),
        });
        let problem = renewed.err();
        tiering.stats.borrow_mut().store_problem = problem.as_ref().map(ToString::to_string);
        lease.problem.replace(problem);
    }
    lease.problem.borrow().clone().map_or(Ok(()), Err)
}

/// Renews the lease early when an unknown broker has started, until this one stops.
pub(crate) async fn watch(tiering: Rc<Tiering>) {
    let Tiering { host, store, config, ownership: lease, .. } = &*tiering;
    let is_holder = || {
        let problem = lease.problem.borrow();
        lease.is_claimed.get()
            && !matches!(*problem, Some(TieringError::NotOwner(_) | TieringError::NotAdmitted(_)))
    };
    while !host.is_stopping() {
        host.sleep_ms(lease.lease_ms.get().max(LEASE_MS_MIN) / LOOKS_PER_LEASE).await;
        if is_holder()
            && let Ok((Some(holder), _)) =
                Holder::read(&**store, &config.key_prefix, host.cluster_id()).await
            && rivals::is_contested(&**host, &holder)
            && is_holder()
        {
            lease.valid_until.set(Nanos::default());
            // The renewal reports its own problems.
            drop(ensure(&tiering).await);
        }
    }
}

/// Returns the end of a new lease.
async fn renew(tiering: &Tiering) -> Result<Nanos, TieringError> {
    let (host, store, prefix) = (&tiering.host, &*tiering.store, &tiering.config.key_prefix);
    // The metadata on the disk of a copy are those of the original.
    if !host.is_single_node() && !tiering.ownership.has_current_image.get() {
        host.barrier().await?;
        tiering.ownership.has_current_image.set(true);
    }
    let mut began = host.now();
    let mut found = Owner::read(store, prefix).await?;
    if found.as_ref().is_none_or(|(owner, _)| {
        owner.cluster_id == host.cluster_id() && !tiering.ownership.is_claimed.get()
    }) {
        claim(tiering, found).await?;
        began = host.now();
        found = Owner::read(store, prefix).await?;
    }
    if let Some((owner, _)) = &found
        && owner.cluster_id == host.cluster_id()
        && !(owner.is_unused || inject_fault!(ShareBucketWithCopy))
        && let Some(later) = holder::keep(tiering, false, owner.lease_ms).await?
    {
        (began, found) = (later, Owner::read(store, prefix).await?);
    }
    match found.map(|(owner, _)| owner) {
        Some(owner) if owner.cluster_id != host.cluster_id() => {
            Err(refusal(&owner, host.cluster_id(), &tiering.config.location()))
        }
        Some(owner) if !owner.is_unused && host.now() < began.plus_ms(owner.lease_ms) => {
            tiering.ownership.is_claimed.set(true);
            tiering.ownership.lease_ms.set(owner.lease_ms);
            Ok(began.plus_ms(owner.lease_ms))
        }
        _ => {
            let message = format!("the store did not return {NAME} in time");
            Err(StoreError::new(ErrorKind::Unavailable, message).into())
        }
    }
}

/// Takes a prefix without an owner, or one that has the id of this cluster. Another broker or a restore may be faster.
async fn claim(tiering: &Tiering, found: Option<(Owner, Version)>) -> Result<(), TieringError> {
    let Tiering { host, store, config, .. } = tiering;
    identity::check(tiering, found.as_ref().map_or(host.cluster_id(), |(it, _)| it.last_writer()))
        .await?;
    let (owner, condition) = match found {
        Some((owner, _)) if !owner.is_unused => {
            let (holder, _) = Holder::read(&**store, &config.key_prefix, host.cluster_id()).await?;
            if !holder.is_some_and(|it| it.is_taken_over) {
                wrong_place::check(tiering, true).await?;
            }
            return Ok(());
        }
        Some((owner, version)) => {
            (Owner { is_unused: false, ..owner }, Condition::Matches(version))
        }
        None => {
            foreign_prefix::check(tiering).await?;
            wrong_place::check(tiering, false).await?;
            if !tiering.ownership.is_claimed.get() {
                foreign_prefix::check_later_uploads(tiering).await?;
            }
            (Owner::new(host.cluster_id(), &host.settings()), Condition::Absent)
        }
    };
    holder::keep(tiering, true, owner.lease_ms).await?;
    match owner.write(&**store, &config.key_prefix, condition).await {
        Err(error) if error.kind != ErrorKind::Conflict => Err(error.into()),
        _ => Ok(()),
    }
}

fn lease_ms(settings: &TieringSettings) -> u64 {
    settings.task_interval_ms.clamp(LEASE_MS_MIN, LEASE_MS_MAX)
}

fn refusal(owner: &Owner, own_id: &str, location: &str) -> TieringError {
    let remedy = if owner.restored_from.as_deref() == Some(own_id) {
        "it was restored from this one, so move the clients there"
    } else {
        "if you have lost that cluster, run `millrace-tools storage restore`; otherwise use another bucket or rsm.config.key.prefix"
    };
    TieringError::NotOwner(format!(
        "{location} belongs to another cluster, {}, and not to {own_id} ({remedy})",
        owner.cluster_id.escape_debug()
    ))
}

fn key(prefix: &str) -> String {
    format!("{prefix}{NAME}")
}
