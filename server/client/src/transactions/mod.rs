//! Transactions: a [producer](producer::TransactionalProducer), and [reads](reads) of committed records and stable offsets.
//!
//! The code is `async` and reaches brokers through a [`Transport`](transport::Transport), so that the simulator runs it too. With a
//! [`Cluster`](crate::cluster::Cluster) as the transport it blocks, and [`complete`](transport::complete) runs it.

pub mod producer;
pub mod reads;
pub mod router;
pub mod transport;
