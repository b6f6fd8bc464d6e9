//! The choice between the two protocols of consumer groups.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GroupProtocol {
    /// The leader of the group assigns the partitions
    #[default]
    Classic,
    /// The coordinator assigns the partitions (KIP-848)
    Consumer,
}
