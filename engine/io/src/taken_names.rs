//! The directories of removed partitions that still have their names.
//!
//! The metadata do not wait for a disk that hangs or is full. They may give the name to a partition of another shard meanwhile, which must
//! not open the old directory.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, MutexGuard, PoisonError};

use millrace_formats::types::Nanos;

use crate::env::Env;

/// How often a partition looks whether its name is free. The delay doubles. Milliseconds.
const POLL_MS_MIN: u64 = 10;
const POLL_MS_MAX: u64 = 1_000;

/// The taken names of one log directory. Clones share them.
#[derive(Debug, Clone, Default)]
#[expect(clippy::disallowed_types, reason = "locked only to open or remove a partition")]
pub struct TakenNames(Arc<std::sync::Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    names: BTreeSet<(Arc<Path>, u64)>,
    next_ticket: u64,
    /// When the table was last empty.
    busy_since: Nanos,
}

/// One removal of a directory.
#[derive(Debug)]
pub struct Removal {
    names: TakenNames,
    key: (Arc<Path>, u64),
}

/// Keeps a name taken until it is dropped.
#[derive(Debug)]
pub struct TakenName(Removal);

impl TakenNames {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the removal of a directory begins.
    pub fn take(&self, path: &Arc<Path>, now: Nanos) -> TakenName {
        let mut table = self.lock();
        if table.names.is_empty() {
            table.busy_since = now;
        }
        let key = (Arc::clone(path), table.next_ticket);
        table.next_ticket += 1;
        table.names.insert(key.clone());
        TakenName(Removal { names: self.clone(), key })
    }

    /// Since when some name has been taken all the time.
    pub fn busy_since(&self) -> Nanos {
        self.lock().busy_since
    }

    /// The removals that have begun, and keep this name taken.
    pub fn removals_of(&self, path: &Arc<Path>) -> Vec<Removal> {
        let table = self.lock();
        let keys = table.names.range((Arc::clone(path), 0)..=(Arc::clone(path), u64::MAX));
        keys.map(|key| Removal { names: self.clone(), key: key.clone() }).collect()
    }
}

/// Waits until these removals have released their names.
pub async fn wait_for_removals(env: &Env, removals: Vec<Removal>) {
    let mut delay_ms = POLL_MS_MIN;
    while removals.iter().any(|it| it.names.lock().names.contains(&it.key)) {
        env.sleep_until(env.now().plus_ms(delay_ms)).await;
        delay_ms = POLL_MS_MAX.min(delay_ms * 2);
    }
}

impl Drop for TakenName {
    fn drop(&mut self) {
        self.0.names.lock().names.remove(&self.0.key);
    }
}
