//! Finds and tracks corrupt records: after a failed read, during the scrub, and offline. Repairs them from other replicas.

pub(crate) mod copied_batches;
pub(crate) mod corrupt_ranges;
pub mod offline_check;
pub(crate) mod repair_segment;
pub(crate) mod scrub;
pub(crate) mod verify_segment;
