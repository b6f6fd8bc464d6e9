//! An object store that fails, delays, and executes requests late or twice. Requests outlive the broker that has sent them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use millrace_io::event::Event;
use millrace_store::format::{Manifest, ObjectKeys};
use millrace_store::{
    Condition, ErrorKind, Listed, Object, Pending, Store, StoreError, Upload, Version,
};

use super::situations::Situation;
use super::topics::Policy;
use super::{KEY_PREFIX, TieredRun};

const LATENCY_MS_MAX: u64 = 4;
const SLOW_MS_MAX: u64 = 500;
/// Far less than the time after which brokers delete objects again.
const LATE_MS_MAX: u64 = 3_000;
const CORRUPT_PERCENT: u64 = 15;
pub const FAULTS: [Situation; 5] = [
    Situation::Refused,
    Situation::Slow,
    Situation::LostResponse,
    Situation::Late,
    Situation::Repeated,
];

#[derive(Default)]
pub struct Bucket {
    pub objects: RefCell<BTreeMap<String, Object>>,
    /// One of [`FAULTS`], and the percentage of requests that have it.
    pub fault: Cell<Option<(Situation, u64)>>,
    /// Requests with a fault that have yet to take effect.
    pub late_requests: Cell<u64>,
    deleted_keys: RefCell<BTreeSet<String>>,
    pub writes: Cell<u64>,
}

#[derive(Clone)]
pub(super) struct SimStore(pub Rc<TieredRun>);

struct SimUpload {
    store: SimStore,
    key: String,
    parts: Rc<RefCell<Vec<Option<Vec<u8>>>>>,
}

impl SimStore {
    fn request<T: 'static>(
        &self,
        execute: impl Fn(&TieredRun) -> Result<T, StoreError> + 'static,
    ) -> Pending<T> {
        let (run, response) = (Rc::clone(&self.0), Rc::new((Cell::new(None), Event::default())));
        let caller = Rc::downgrade(&response);
        self.0.clients.env.spawn(async move {
            let (clients, rng) = (&run.clients, &run.clients.context.rng);
            let fault = run.bucket.fault.get().filter(|(_, percent)| rng.chance_percent(*percent));
            let fault = fault.map(|(fault, _)| fault).inspect(|fault| run.count(*fault));
            let is_late = matches!(fault, Some(Situation::Late | Situation::Repeated));
            run.bucket.late_requests.update(|count| count + u64::from(is_late));
            let ms_max = if fault == Some(Situation::Slow) { SLOW_MS_MAX } else { LATENCY_MS_MAX };
            clients.pause(rng.below(ms_max)).await;
            let failure = StoreError::new(ErrorKind::Unavailable, "the simulated store has failed");
            let result = match fault {
                Some(Situation::Refused | Situation::Late) => Err(failure),
                Some(Situation::LostResponse) => execute(&run).and(Err(failure)),
                _ => execute(&run),
            };
            clients.pause(rng.below(ms_max)).await;
            if let Some(caller) = caller.upgrade() {
                caller.0.set(Some(result));
                caller.1.raise();
            }
            if is_late {
                clients.pause(rng.below(LATE_MS_MAX)).await;
                execute(&run).ok();
                run.bucket.late_requests.update(|count| count - 1);
            }
        });
        Box::pin(async move {
            response.1.wait().await;
            response.0.take().expect("the result precedes the notification")
        })
    }
}

impl TieredRun {
    fn object(&self, key: &str) -> Result<Object, StoreError> {
        let missing = || StoreError::new(ErrorKind::NotFound, format!("{key} does not exist"));
        self.bucket.objects.borrow().get(key).cloned().ok_or_else(missing)
    }

    pub fn write_object(&self, key: &str, bytes: Bytes) -> Version {
        self.trace(|| format!("the store writes {key}"));
        let bucket = &self.bucket;
        if is_of_segment(key) {
            if bucket.deleted_keys.borrow().contains(key) {
                self.count(Situation::Revived);
            }
            if self.object(key).is_ok_and(|old| old.bytes != bytes) {
                self.report("an object changes", key);
            }
        }
        if key.ends_with(ObjectKeys::MANIFEST_SUFFIX) {
            self.note_manifest(&Manifest::decode(&bytes).expect("brokers write valid manifests"));
        }
        bucket.writes.update(|count| count + 1);
        let version = Version(bucket.writes.get().to_string());
        bucket
            .objects
            .borrow_mut()
            .insert(key.to_owned(), Object { bytes, version: version.clone() });
        version
    }

    /// Flips a bit in some downloads of one topic.
    fn corrupt(&self, key: &str, bytes: &mut [u8]) {
        let rng = &self.clients.context.rng;
        if key.starts_with(&format!("{KEY_PREFIX}{:?}-", Policy::Kept))
            && !self.clients.is_ending.get()
            && !bytes.is_empty()
            && rng.chance_percent(CORRUPT_PERCENT)
        {
            let position = rng.below(bytes.len() as u64) as usize;
            self.trace(|| format!("the store corrupts byte {position} of a download of {key}"));
            bytes[position] ^= 1 << rng.below(8);
        }
    }
}

/// Whether this is neither the owner of the bucket nor a checkpoint.
fn is_of_segment(key: &str) -> bool {
    !key.contains("/millrace/")
}

impl Store for SimStore {
    fn get(&self, key: &str, bytes_max: u64) -> Pending<Object> {
        let key = key.to_owned();
        self.request(move |run| {
            let object = Some(run.object(&key)?).filter(|it| it.bytes.len() as u64 <= bytes_max);
            object.ok_or_else(|| StoreError::corrupt("the object is too large"))
        })
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Pending<Bytes> {
        let key = key.to_owned();
        self.request(move |run| {
            let object = run.object(&key)?;
            let part = object.bytes.get(range.start as usize..range.end as usize);
            let mut part =
                part.ok_or_else(|| StoreError::corrupt("the object is too short"))?.to_vec();
            run.corrupt(&key, &mut part);
            Ok(part.into())
        })
    }

    fn put(&self, key: &str, pieces: Vec<Bytes>) -> Pending<()> {
        let (key, bytes) = (key.to_owned(), Bytes::from(pieces.concat()));
        self.request(move |run| {
            run.write_object(&key, bytes.clone());
            Ok(())
        })
    }

    fn put_if(&self, key: &str, bytes: Bytes, condition: Condition) -> Pending<Version> {
        let key = key.to_owned();
        self.request(move |run| match (run.object(&key), &condition) {
            (Ok(old), _) if old.bytes == bytes => Ok(old.version),
            (Ok(old), Condition::Matches(version)) if old.version == *version => {
                Ok(run.write_object(&key, bytes.clone()))
            }
            (Err(_), Condition::Absent) => Ok(run.write_object(&key, bytes.clone())),
            _ => Err(StoreError::new(ErrorKind::Conflict, "the condition does not hold")),
        })
    }

    fn start_upload(&self, key: &str) -> Pending<Box<dyn Upload>> {
        let upload = SimUpload { store: self.clone(), key: key.to_owned(), parts: Rc::default() };
        let started = self.request(|_| Ok(()));
        Box::pin(async { started.await.map(|()| Box::new(upload) as Box<dyn Upload>) })
    }

    /// It takes two requests, so that it can fail in part.
    fn delete(&self, mut keys: Vec<String>) -> Pending<()> {
        let rest = keys.split_off(self.0.clients.context.rng.below(keys.len() as u64 + 1) as usize);
        let [first, second] = [keys, rest].map(|keys| {
            self.request(move |run| {
                for key in &keys {
                    run.trace(|| format!("the store deletes {key}"));
                    run.bucket.objects.borrow_mut().remove(key);
                    run.bucket.deleted_keys.borrow_mut().insert(key.clone());
                }
                Ok(())
            })
        });
        Box::pin(async { first.await.and(second.await) })
    }

    fn list(&self, folder: &str, after: Option<&str>, count_max: usize) -> Pending<Vec<Listed>> {
        let (folder, after) = (folder.to_owned(), after.unwrap_or_default().to_owned());
        self.request(move |run| {
            let objects = run.bucket.objects.borrow();
            let found = objects.iter().filter(|(key, _)| key.starts_with(&folder) && **key > after);
            let listed =
                found.map(|(key, it)| Listed { key: key.clone(), size: it.bytes.len() as u64 });
            Ok(listed.take(count_max).collect())
        })
    }
}

impl Upload for SimUpload {
    fn put_part(&mut self, pieces: Vec<Bytes>) -> Pending<()> {
        let (parts, bytes) = (Rc::clone(&self.parts), pieces.concat());
        let number = parts.borrow().len();
        parts.borrow_mut().push(None);
        self.store.request(move |_| {
            parts.borrow_mut()[number] = Some(bytes.clone());
            Ok(())
        })
    }

    fn complete(self: Box<Self>) -> Pending<()> {
        let parts: Option<Vec<_>> = self.parts.borrow().iter().cloned().collect();
        let bytes = parts.expect("an upload is completed after all of its parts").concat();
        self.store.0.count(Situation::Multipart);
        self.store.put(&self.key, vec![bytes.into()])
    }
}
