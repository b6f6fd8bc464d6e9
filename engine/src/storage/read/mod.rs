//! Jobs that read segments: fetches, searches by timestamp, coordinator logs.

pub(crate) mod cold_read;
pub(crate) mod index_cache;
pub(crate) mod read_ahead;
pub(crate) mod read_cache;
pub(crate) mod read_log;
pub(crate) mod read_queue;
pub(crate) mod segment_reader;
pub(crate) mod timestamp_search;
