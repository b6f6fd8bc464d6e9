//! The configured store, which has to pass a check before a broker can claim it.

use std::cell::Cell;
use std::future::ready;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use millrace_store::{
    Condition, ErrorKind, Listed, Object, Pending, Store, StoreError, Upload, Version,
};

/// If the client could not start, every request fails with the cause.
pub(super) struct CheckedStore<S> {
    store: Result<S, StoreError>,
    check: fn(&S) -> Pending<()>,
    has_passed: Rc<Cell<bool>>,
}

impl<S> CheckedStore<S> {
    pub fn new(store: Result<S, StoreError>, check: fn(&S) -> Pending<()>) -> Self {
        Self { store, check, has_passed: Rc::default() }
    }

    /// Checks the store, and logs the result.
    pub async fn report(self: Rc<Self>, location: String) {
        match self.checked().await {
            Ok(()) => tracing::info!("tiered storage uses {location}"),
            Err(error) if error.kind == ErrorKind::Unavailable => {
                tracing::warn!("records stay on local disks for now: {error}");
            }
            Err(error) => tracing::error!("tiered storage does not work: {error}"),
        }
    }

    fn checked(&self) -> Pending<()> {
        if self.has_passed.get() {
            return Box::pin(ready(Ok(())));
        }
        let (check, has_passed) = (self.with(self.check), Rc::clone(&self.has_passed));
        Box::pin(async move { check.await.map(|()| has_passed.set(true)) })
    }

    fn with<T: 'static>(&self, request: impl FnOnce(&S) -> Pending<T>) -> Pending<T> {
        match &self.store {
            Ok(store) => request(store),
            Err(error) => Box::pin(ready(Err(error.clone()))),
        }
    }
}

impl<S: Store + Clone + 'static> Store for CheckedStore<S> {
    fn get(&self, key: &str, bytes_max: u64) -> Pending<Object> {
        self.with(|it| it.get(key, bytes_max))
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Pending<Bytes> {
        self.with(|it| it.get_range(key, range))
    }

    fn put(&self, key: &str, pieces: Vec<Bytes>) -> Pending<()> {
        self.with(|it| it.put(key, pieces))
    }

    /// Some stores ignore the condition, and would let two clusters own one prefix.
    fn put_if(&self, key: &str, bytes: Bytes, condition: Condition) -> Pending<Version> {
        let (checked, store, key) = (self.checked(), self.store.clone(), key.to_owned());
        Box::pin(async move { checked.await.and(store)?.put_if(&key, bytes, condition).await })
    }

    fn start_upload(&self, key: &str) -> Pending<Box<dyn Upload>> {
        self.with(|it| it.start_upload(key))
    }

    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        self.with(|it| it.delete(keys))
    }

    fn list(&self, folder: &str, after: Option<&str>, count_max: usize) -> Pending<Vec<Listed>> {
        self.with(|it| it.list(folder, after, count_max))
    }
}
