//! The real store. Its requests run on a thread of their own, and callers only wait for the results.

mod bucket;
mod check;
mod clouds;
mod credentials;
mod directory;
mod explain;
mod http;
mod listing;
#[cfg(test)]
mod tests;
mod worker;

use std::future::{pending, poll_fn, ready};
use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;

use crate::config::Backend;
use crate::{
    Condition, ErrorKind, Listed, Object, Pending, Store, StoreConfig, StoreError, Upload, Version,
};
use bucket::Bucket;
use directory::Directory;
use worker::Worker;

/// The configured store. Its thread ends with the last clone and the last request.
#[derive(Clone)]
pub struct StoreClient<W = fn(&Waker) -> Waker> {
    backend: Arc<dyn Store + Send + Sync>,
    config: Arc<StoreConfig>,
    worker: Worker,
    convert_waker: W,
}

struct ClientUpload<W> {
    client: StoreClient<W>,
    key: String,
    upload: Box<dyn Upload>,
}

impl StoreClient {
    /// Reads certificates and credentials from their files, which blocks, and starts the thread. It sends no request.
    pub fn start(config: &StoreConfig) -> Result<Self, StoreError> {
        let start = || -> Result<_, String> {
            let worker = Worker::start(config).map_err(|error| error.to_string())?;
            let bucket = |cloud| Arc::new(Bucket::new(cloud, config, worker.clone()));
            let backend: Arc<dyn Store + Send + Sync> = match config.backend {
                Backend::S3 => bucket(clouds::s3(config)?),
                Backend::Gcs => bucket(clouds::gcs(config)?),
                Backend::Azure => bucket(clouds::azure(config)?),
                Backend::Directory => Arc::new(Directory::new(&config.bucket, worker.clone())),
            };
            Ok(Self {
                backend,
                config: Arc::new(config.clone()),
                worker,
                convert_waker: Waker::clone,
            })
        };
        start().map_err(|why| misconfigured(format!("cannot use {}: {why}", config.location())))
    }

    /// Waits, for callers that have no timer.
    pub async fn pause(&self, time: Duration) {
        drop(self.worker.run_within::<()>(time, pending()).await);
    }

    /// For executors whose wakers work only on their own thread. `convert_waker` turns the waker of a task into one for any thread.
    pub fn with_waker<W: Fn(&Waker) -> Waker>(self, convert_waker: W) -> StoreClient<W> {
        StoreClient {
            backend: self.backend,
            config: self.config,
            worker: self.worker,
            convert_waker,
        }
    }
}

impl<W: Fn(&Waker) -> Waker + Clone + 'static> StoreClient<W> {
    /// Waits for a request, and names it in its error.
    fn wait<T: 'static>(
        &self,
        verb: &'static str,
        key: &str,
        mut request: Pending<T>,
    ) -> Pending<T> {
        let (client, key) = (self.clone(), key.to_owned());
        Box::pin(poll_fn(move |context| {
            let waker = (client.convert_waker)(context.waker());
            request.as_mut().poll(&mut Context::from_waker(&waker)).map_err(|error| {
                let object = client.config.describe(&key);
                StoreError::new(error.kind, format!("cannot {verb} {object}: {error}"))
            })
        }))
    }
}

impl<W: Fn(&Waker) -> Waker + Clone + 'static> Store for StoreClient<W> {
    fn get(&self, key: &str, bytes_max: u64) -> Pending<Object> {
        self.wait("read", key, self.backend.get(key, bytes_max))
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Pending<Bytes> {
        if range.is_empty() {
            return Box::pin(ready(Ok(Bytes::new())));
        }
        self.wait("read", key, self.backend.get_range(key, range))
    }

    fn put(&self, key: &str, pieces: Vec<Bytes>) -> Pending<()> {
        self.wait("write", key, self.backend.put(key, pieces))
    }

    fn put_if(&self, key: &str, bytes: Bytes, condition: Condition) -> Pending<Version> {
        let written = self.backend.put_if(key, bytes.clone(), condition);
        let (backend, own_key) = (Arc::clone(&self.backend), key.to_owned());
        let request = async move {
            let conflict = match written.await {
                Err(error) if error.kind == ErrorKind::Conflict => error,
                result => return result,
            };
            match backend.get(&own_key, bytes.len() as u64).await {
                Ok(object) if object.bytes == bytes => Ok(object.version),
                Ok(_) | Err(StoreError { kind: ErrorKind::NotFound | ErrorKind::Corrupt, .. }) => {
                    Err(conflict)
                }
                Err(unknown) => Err(unknown),
            }
        };
        self.wait("write", key, Box::pin(request))
    }

    fn start_upload(&self, key: &str) -> Pending<Box<dyn Upload>> {
        let started = self.wait("write", key, self.backend.start_upload(key));
        let (client, key) = (self.clone(), key.to_owned());
        Box::pin(async move {
            Ok(Box::new(ClientUpload { client, key, upload: started.await? }) as Box<dyn Upload>)
        })
    }

    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        let first = keys.first().cloned().unwrap_or_default();
        self.wait("delete", &first, self.backend.delete(keys))
    }

    fn list(&self, folder: &str, after: Option<&str>, count_max: usize) -> Pending<Vec<Listed>> {
        self.wait("list", folder, self.backend.list(folder, after, count_max))
    }
}

impl<W: Fn(&Waker) -> Waker + Clone + 'static> Upload for ClientUpload<W> {
    fn put_part(&mut self, pieces: Vec<Bytes>) -> Pending<()> {
        self.client.wait("write", &self.key, self.upload.put_part(pieces))
    }

    fn complete(self: Box<Self>) -> Pending<()> {
        self.client.wait("write", &self.key, self.upload.complete())
    }
}

/// Accepts only keys that reach the store unchanged, and that cannot leave a directory. `Path::from` would escape some characters,
/// and so miss the plugin's objects.
pub(crate) fn object_path(key: &str) -> Result<Path, StoreError> {
    let path = Path::parse(key).ok().filter(|path| !key.is_empty() && path.as_ref() == key);
    path.ok_or_else(|| StoreError::corrupt("the key is not a plain relative path"))
}

/// The path of a folder, or none for the whole bucket.
fn folder_path(folder: &str) -> Result<Option<Path>, StoreError> {
    (!folder.is_empty())
        .then(|| object_path(folder.strip_suffix('/').unwrap_or(folder)))
        .transpose()
}

fn total_bytes(pieces: &[Bytes]) -> u64 {
    pieces.iter().map(|piece| piece.len() as u64).sum()
}

fn misconfigured(message: impl Into<String>) -> StoreError {
    StoreError::new(ErrorKind::Misconfigured, message)
}

fn unavailable(message: impl Into<String>) -> StoreError {
    StoreError::new(ErrorKind::Unavailable, message)
}

/// Fails unless an object of `size` bytes has between `min` and `max`.
fn check_size(size: u64, min: u64, max: u64) -> Result<(), StoreError> {
    if size < min {
        return Err(StoreError::corrupt(format!(
            "it is truncated: it has {size} of at least {min} bytes"
        )));
    }
    if size > max {
        return Err(StoreError::corrupt(format!("it has {size} bytes, and the limit is {max}")));
    }
    Ok(())
}
