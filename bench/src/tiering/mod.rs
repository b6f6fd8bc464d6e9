//! The speed of tiered storage, against an S3 server on loopback.

pub mod plan;
pub mod reads;
pub mod remote_topic;
mod s3_server;
mod segment_records;
pub mod starts;
pub mod table;
pub mod uploads;
