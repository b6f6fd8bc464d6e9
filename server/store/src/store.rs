//! The operations of an object store.

use std::ops::Range;
use std::pin::Pin;

use bytes::Bytes;

/// The result of a request that has already started. It needs no runtime, and completes in bounded time.
///
/// Dropping it abandons the request. A write that failed or was abandoned may still take effect, even much later.
pub type Pending<T> = Pin<Box<dyn Future<Output = Result<T, StoreError>>>>;

/// A bucket. Keys are complete: they include `key.prefix`.
pub trait Store {
    /// Reads a whole object. One of more than `bytes_max` bytes is [`ErrorKind::Corrupt`].
    fn get(&self, key: &str, bytes_max: u64) -> Pending<Object>;

    /// Reads exactly `range`. An object that ends earlier is [`ErrorKind::Corrupt`]. An empty range needs no request.
    fn get_range(&self, key: &str, range: Range<u64>) -> Pending<Bytes>;

    /// Creates or replaces an object, atomically and durably. Its content is the concatenation of `pieces`.
    fn put(&self, key: &str, pieces: Vec<Bytes>) -> Pending<()>;

    /// Writes a small object if `condition` holds, and fails with [`ErrorKind::Conflict`] otherwise.
    ///
    /// A request can conflict with its own retry, so it also succeeds if the object already equals `bytes`.
    /// Writers that must be distinguished have to write different bytes.
    fn put_if(&self, key: &str, bytes: Bytes, condition: Condition) -> Pending<Version>;

    /// Starts a multipart upload. [`ObjectWriter`](crate::ObjectWriter) follows its rules.
    fn start_upload(&self, key: &str) -> Pending<Box<dyn Upload>>;

    /// Deletes objects, in any order. Missing objects are no error.
    fn delete(&self, keys: Vec<String>) -> Pending<()>;

    /// Lists the first `count_max` objects at any depth below `folder` whose keys are greater than `after`, ordered by key.
    ///
    /// `folder` is empty or ends with a slash. A shorter result is the end of the listing. Stores differ in the order of
    /// folders, so `after` should be the last key of the previous result.
    fn list(&self, folder: &str, after: Option<&str>, count_max: usize) -> Pending<Vec<Listed>>;
}

/// A multipart upload. Dropping it discards the parts.
pub trait Upload {
    /// Sends the next part. All parts but the last must have the same size, and several may be in flight.
    fn put_part(&mut self, pieces: Vec<Bytes>) -> Pending<()>;

    /// Makes the object visible. All parts must have succeeded.
    fn complete(self: Box<Self>) -> Pending<()>;
}

/// A whole object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Its content.
    pub bytes: Bytes,
    /// For [`Condition::Matches`].
    pub version: Version,
}

/// The entity tag or generation of an object. Equal contents may have equal versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version(pub String);

/// The state in which a conditional write expects its object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The object does not exist.
    Absent,
    /// The object exists in this version.
    Matches(Version),
}

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The complete key.
    pub key: String,
    /// The size in bytes.
    pub size: u64,
}

/// Why a request failed, or why an object is unusable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    /// The class of the cause.
    pub kind: ErrorKind,
    /// One line for operators, without secrets.
    pub message: String,
}

/// The classes of [`StoreError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The object does not exist.
    NotFound,
    /// The condition of a write does not hold.
    Conflict,
    /// The object is truncated, malformed, too large or encrypted.
    Corrupt,
    /// An operator has to act: the credentials are refused, the bucket is missing, or a setting is wrong.
    Misconfigured,
    /// The store is down, slow or throttling.
    Unavailable,
}

impl StoreError {
    /// The cause in the message of a request that the store has throttled.
    pub const THROTTLING: &str = "the store is throttling requests";

    /// Creates an error. `message` must not contain secrets.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// Creates an error of the kind [`ErrorKind::Corrupt`].
    pub fn corrupt(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Corrupt, message)
    }

    /// Whether the store works, but the object is missing or corrupt.
    pub const fn is_object_lost(&self) -> bool {
        matches!(self.kind, ErrorKind::NotFound | ErrorKind::Corrupt)
    }
}
