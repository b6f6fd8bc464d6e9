//! Tells whether a shard commits for anybody but share groups.
//!
//! Cold reads give way to commits. A share group that works off a backlog causes a commit with each fetch, so it would give way to itself.

use millrace_formats::types::Nanos;
use millrace_metadata::controller::topic_name::SHARE_GROUP_STATE;

/// Long enough for the commit of an append on a slow disk.
const QUIET_MS: u64 = 200;

#[derive(Debug, Default)]
pub(super) struct Writers {
    last_share_state: Nanos,
    last_other: Nanos,
}

impl Writers {
    pub fn note_append(&mut self, now: Nanos, topic: &str) {
        match topic {
            SHARE_GROUP_STATE => self.last_share_state = now,
            _ => self.note_other(now),
        }
    }

    pub fn note_other(&mut self, now: Nanos) {
        self.last_other = now;
    }

    pub fn are_only_share_groups(&self) -> bool {
        self.last_share_state > self.last_other.plus_ms(QUIET_MS)
    }
}
