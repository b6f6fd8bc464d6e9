//! SCRAM credentials, as the metadata log stores them and SASL verifies them.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;

use crate::codec::Str;
use crate::message;
use crate::persistent_map::PersistentMap;

/// The numbers of iterations that Kafka accepts in a SCRAM credential.
pub const SCRAM_ITERATIONS: RangeInclusive<i32> = 4096..=16_384;

/// The number of a SCRAM mechanism and a user name.
pub type ScramKey = (i8, String);

/// The credentials of all users.
pub type ScramCredentials = PersistentMap<ScramKey, Arc<UserScramCredential>>;

message! {
    /// Sets the SCRAM credential of a user.
    pub struct UserScramCredential(0..=0, flexible 0..) {
        name: Str,
        /// 1 is SCRAM-SHA-256, 2 is SCRAM-SHA-512.
        mechanism: i8,
        salt: Bytes,
        stored_key: Bytes,
        server_key: Bytes,
        iterations: i32,
    }
}
