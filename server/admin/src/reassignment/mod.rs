//! What the commands that move replicas share: the state of the cluster, the planner and the requests.

pub mod planner;
pub mod requests;
pub mod snapshot;
