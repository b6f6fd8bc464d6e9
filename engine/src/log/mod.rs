//! The format of a partition's log and of the files around it, and the part of a log that is in memory. Nothing here does
//! I/O.

pub mod clean_shutdown;
pub mod corruption;
pub mod end_mark;
pub mod file_names;
pub mod first_segment;
pub mod found_files;
pub mod index;
pub mod index_check;
pub mod meta_properties;
pub mod missing_partitions;
pub mod offset_checkpoint;
pub mod offset_gaps;
pub mod partition_metadata;
pub mod quarantine_note;
pub mod scan;
pub mod segment;
pub mod tail;
pub mod text_file;
pub mod transaction_index;
pub mod wal_identity;
