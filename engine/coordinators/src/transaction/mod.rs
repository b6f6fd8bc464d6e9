//! The transaction coordinator: producer epochs and the outcomes of transactions (KIP-98, KIP-890).
//!
//! One [`TransactionCoordinator`] manages the transactional ids whose records are in one partition of `__transaction_state`. It runs
//! on the [`crate::coordinator::CoordinatorRuntime`].

pub mod call;
mod config;
mod coordinator;
pub mod record;
mod state;
mod store;
mod transitions;

#[cfg(test)]
mod tests;

pub use call::{TransactionCall, TransactionError, TransactionReply};
pub use config::TransactionConfig;
pub use coordinator::TransactionCoordinator;
pub use state::{EPOCH_PER_TRANSACTION, Transaction, TransactionState};
pub use store::TransactionStats;
