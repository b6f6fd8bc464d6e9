//! The connections of one shard, by listener and by what they wait for.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Clients choose the names of their software, so only this many are counted, and only short ones.
const SOFTWARE_MAX: usize = 64;
const SOFTWARE_BYTES_MAX: usize = 128;

/// Counts its clones, so a connection that ends in any way leaves the count.
#[derive(Debug, Clone, Default)]
pub struct Census(Rc<()>);

impl Census {
    fn count(&self) -> usize {
        Rc::strong_count(&self.0) - 1
    }
}

/// The connections of one listener.
#[derive(Debug, Clone, Copy, Default)]
pub struct ListenerCounts {
    /// Connections that the shard serves now.
    pub open: u64,
    /// Connections accepted.
    pub created: u64,
    /// Connections that have ended.
    pub closed: u64,
    /// How long a connection limit has stopped the listener.
    pub blocked_ms: u64,
}

/// The name and the version of a client's software, and its listener.
type Software = [String; 3];

/// A copy of [`Sockets`] for another thread.
#[derive(Debug, Default)]
pub struct SocketCounts {
    /// By name.
    pub listeners: BTreeMap<String, ListenerCounts>,
    /// Open connections.
    pub software: Vec<(Software, usize)>,
    /// Connections whose next request waits for memory.
    pub waiting: usize,
    /// Connections whose socket has not taken their responses yet.
    pub sending: usize,
}

/// The writing side, on the shard's thread.
#[derive(Debug, Default)]
pub struct Sockets {
    listeners: RefCell<BTreeMap<String, ListenerCounts>>,
    software: RefCell<BTreeMap<Software, Census>>,
    /// See [`SocketCounts::waiting`].
    pub waiting: Census,
    /// See [`SocketCounts::sending`].
    pub sending: Census,
}

impl Sockets {
    /// Changes the counts of a listener.
    pub fn update(&self, listener: &str, change: impl FnOnce(&mut ListenerCounts)) {
        change(self.listeners.borrow_mut().entry(listener.to_owned()).or_default());
    }

    /// Counts a connection for as long as it keeps the result.
    pub fn count_software(&self, [name, version]: [&str; 2], listener: &str) -> Option<Census> {
        if name.len() + version.len() > SOFTWARE_BYTES_MAX {
            return None;
        }
        let key = [name, version, listener]
            .map(|it| if it.is_empty() { "unknown" } else { it }.to_owned());
        let mut all = self.software.borrow_mut();
        if all.len() >= SOFTWARE_MAX {
            all.retain(|_, census| census.count() > 0);
        }
        (all.len() < SOFTWARE_MAX || all.contains_key(&key))
            .then(|| all.entry(key).or_default().clone())
    }

    /// The current values.
    pub fn counts(&self) -> SocketCounts {
        SocketCounts {
            listeners: self.listeners.borrow().clone(),
            software: self
                .software
                .borrow()
                .iter()
                .map(|(key, it)| (key.clone(), it.count()))
                .collect(),
            waiting: self.waiting.count(),
            sending: self.sending.count(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_cannot_create_unlimited_series() {
        let sockets = Sockets::default();
        let connect = |version: usize| sockets.count_software(["a", &version.to_string()], "L");
        let mut open: Vec<_> = (0..1_000).chain([0]).filter_map(connect).collect();
        assert_eq!((open.len(), sockets.counts().software[0].1), (SOFTWARE_MAX + 1, 2));
        open.clear();
        assert!(connect(999).is_some());
        assert_eq!(sockets.counts().software, [(["a", "999", "L"].map(String::from), 0)]);
    }
}
