//! Repeats requests while the store throttles or is down. A broker tries again in its next round, but a restore has only this one.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use millrace_store::{
    Condition, ErrorKind, Listed, Object, Pending, Store, StoreClient, StoreError, Upload, Version,
};

use super::progress::Progress;
use crate::directory::random_uuid;

/// The pauses of a request double between these, as all clouds recommend. No new requests start while the current ones pause.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(32);
/// S3 needs minutes to adapt to a higher rate.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Until the store has answered once, a wrong endpoint is more likely than an outage.
const FIRST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct RetryingStore {
    client: StoreClient,
    pub progress: Rc<Progress>,
    has_answered: Rc<Cell<bool>>,
}

impl RetryingStore {
    pub fn new(client: StoreClient, progress: Progress) -> Self {
        Self { client, progress: Rc::new(progress), has_answered: Rc::default() }
    }

    pub fn check(&self) -> Pending<()> {
        self.request(StoreClient::check)
    }

    /// Repeats work that does no harm if an earlier attempt has taken effect.
    pub async fn repeat<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, StoreError> {
        let (mut pause, mut first_failure) = (PAUSE_MIN, None);
        loop {
            let error = match attempt().await {
                Err(error) if error.kind == ErrorKind::Unavailable => error,
                answer => {
                    self.has_answered.set(true);
                    return answer;
                }
            };
            if error.message.contains(StoreError::THROTTLING) {
                self.has_answered.set(true);
            }
            let now = self.progress.elapsed();
            let waited = now - *first_failure.get_or_insert(now);
            if waited >= if self.has_answered.get() { TIMEOUT } else { FIRST_TIMEOUT } {
                let seconds = waited.as_secs();
                let text =
                    format!("{error}; gave up after {seconds} s (repeat the command to continue)");
                return Err(StoreError::new(error.kind, text));
            }
            self.progress.show(|| format!("Waiting for the store: {error}"));
            // Requests that have failed together must not return together.
            self.client.pause(pause / 2 + pause / 512 * u32::from(random_uuid().0 as u8)).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    fn request<T: 'static>(
        &self,
        send: impl Fn(&StoreClient) -> Pending<T> + 'static,
    ) -> Pending<T> {
        let (store, mut first) = (self.clone(), Some(send(&self.client)));
        Box::pin(async move {
            store.repeat(|| first.take().unwrap_or_else(|| send(&store.client))).await
        })
    }
}

impl Store for RetryingStore {
    fn get(&self, key: &str, bytes_max: u64) -> Pending<Object> {
        let key = key.to_owned();
        self.request(move |it| it.get(&key, bytes_max))
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Pending<Bytes> {
        let key = key.to_owned();
        self.request(move |it| it.get_range(&key, range.clone()))
    }

    fn put(&self, key: &str, pieces: Vec<Bytes>) -> Pending<()> {
        let key = key.to_owned();
        self.request(move |it| it.put(&key, pieces.clone()))
    }

    fn put_if(&self, key: &str, bytes: Bytes, condition: Condition) -> Pending<Version> {
        let key = key.to_owned();
        self.request(move |it| it.put_if(&key, bytes.clone(), condition.clone()))
    }

    /// A part cannot be sent again, so callers repeat the whole upload.
    fn start_upload(&self, key: &str) -> Pending<Box<dyn Upload>> {
        self.client.start_upload(key)
    }

    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        self.request(move |it| it.delete(keys.clone()))
    }

    fn list(&self, folder: &str, after: Option<&str>, count_max: usize) -> Pending<Vec<Listed>> {
        let (folder, after) = (folder.to_owned(), after.map(str::to_owned));
        self.request(move |it| it.list(&folder, after.as_deref(), count_max))
    }
}
