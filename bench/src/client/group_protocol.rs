//! The choice between the protocols of groups.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GroupProtocol {
    /// The leader of the group assigns the partitions
    #[default]
    Classic,
    /// The coordinator assigns the partitions (KIP-848)
    Consumer,
    /// The members share the partitions, and acknowledge each record (KIP-932)
    Share,
}
