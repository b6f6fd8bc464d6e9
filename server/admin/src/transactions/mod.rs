//! Transactions and the producers of partitions.

pub mod hanging;
pub mod requests;
