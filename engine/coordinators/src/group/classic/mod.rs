//! The classic group protocol (`JoinGroup`, `SyncGroup`, `Heartbeat`, `LeaveGroup`): members join and vote for an
//! assignment protocol, the leader assigns partitions on the client side, and heartbeats keep sessions alive.

mod conversion;
mod group;
mod heartbeat;
mod join;
mod leave;
mod member;
mod memory;
mod rebalance;
mod returned;
mod sync;

pub(super) use group::ClassicGroup;
pub(super) use member::dedup_protocols;
pub(super) use memory::join_growth;
