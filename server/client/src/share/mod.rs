//! Share groups (KIP-932), whose members take single records from the same partitions and acknowledge each of them.

mod acquired;
mod admin;
mod consumer;
mod member;
mod session;
mod settings;

pub use self::acquired::AcquiredRecords;
pub use self::admin::{ShareOffset, ShareOffsets};
pub use self::consumer::{Delivery, ShareConsumer};
pub use self::member::ShareMember;
pub use self::session::{AcknowledgeType, Acknowledgement, ShareSession};
pub use self::settings::{ShareConsumerSettings, ShareFetchLimits};
