//! Documentation that is generated from the code.

pub mod compatibility;
pub mod deprecated;
pub mod kafka_data;
