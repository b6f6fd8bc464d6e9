//! A controller of a millrace cluster: one node of the quorum that replicates the metadata log.
//!
//! ```text
//!  listener ──▶ Quorum ──▶ node: a state machine ──▶ consensus (the raft library)
//!                 │          │        │
//!               tasks ◀── links    disk queue ──▶ store: segments, snapshots, state
//! ```
//!
//! The decisions about topics and brokers are those of [`millrace_metadata::controller`]. This crate makes them durable on a
//! majority, serves them to brokers, and finds, admits and replaces the other controllers. It is internal, and may change in any release.

mod applied;
mod batch;
mod consensus;
mod fetched;
mod handle;
mod links;
mod log;
mod node;
mod peer_protocol;
mod settings;
mod shared;
mod state;
mod status;
mod store;
mod tasks;
mod transport;
mod voters;

pub use fetched::{fetched_records, snapshot_part};
pub use handle::{NotController, Quorum};
pub use peer_protocol::{hand_back_request, move_result, take_over_request};
pub use settings::{Address, QuorumSettings};
pub use status::{QuorumStatus, Role};
pub use store::{OpenError, STATE_FILE, belongs_to_quorum};
pub use transport::{Connection, Transport};
