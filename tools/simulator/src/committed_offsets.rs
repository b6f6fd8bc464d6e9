//! The model of committed offsets: which offset a group may find.

use std::collections::BTreeMap;

use millrace_formats::types::Offset;

use super::model::{PartitionKey, TopicIndex};

#[derive(Debug, Default, Clone)]
struct GroupOffset {
    /// The last offset that was acknowledged or fetched.
    acked: Option<Offset>,
    /// Offsets of later commits without an acknowledgement.
    requested: Vec<Offset>,
    /// The offsets of all commits, in their order.
    history: Vec<Offset>,
}

/// The expected offsets by group and partition.
#[derive(Debug, Default, Clone)]
pub struct CommittedOffsets {
    by_group_and_partition: BTreeMap<(String, PartitionKey), GroupOffset>,
}

impl CommittedOffsets {
    /// Records a commit before it is sent.
    pub fn record_request(&mut self, group: &str, key: PartitionKey, offset: Offset) {
        let commit = self.by_group_and_partition.entry((group.to_owned(), key)).or_default();
        commit.requested.push(offset);
        commit.history.push(offset);
    }

    /// Records the acknowledgement of a commit. There is one commit at a time for a group and partition.
    pub fn record_ack(&mut self, group: &str, key: PartitionKey, offset: Offset) {
        if let Some(commit) = self.by_group_and_partition.get_mut(&(group.to_owned(), key)) {
            (commit.acked, commit.requested) = (Some(offset), Vec::new());
        }
    }

    /// Records that any commits may have been lost that came after the state `safe`.
    pub fn record_loss(&mut self, safe: &Self) {
        for (key, commit) in &mut self.by_group_and_partition {
            let safe = safe.by_group_and_partition.get(key).cloned().unwrap_or_default();
            let later = commit.history.iter().skip(safe.history.len());
            commit.requested = safe.requested.iter().chain(later).copied().collect();
            commit.acked = safe.acked;
        }
    }

    /// Returns all groups and partitions that have commits.
    pub fn keys(&self) -> Vec<(String, PartitionKey)> {
        self.by_group_and_partition.keys().cloned().collect()
    }

    /// Checks a fetched offset, which is -1 if there is none. After a crash, it determines which pending commit has
    /// survived.
    ///
    /// # Errors
    /// If no commit explains the offset.
    pub fn check_fetched(
        &mut self,
        group: &str,
        key: PartitionKey,
        offset: Offset,
        is_after_crash: bool,
    ) -> Result<(), String> {
        let Some(commit) = self.by_group_and_partition.get_mut(&(group.to_owned(), key)) else {
            return Ok(());
        };
        let is_none = commit.acked.is_none() && offset == -1;
        let is_known = commit.acked == Some(offset) || commit.requested.contains(&offset);
        if !(is_none || is_known) {
            return Err(format!(
                "group {group} {key:?}: the committed offset is {offset}, expected {:?} or one of {:?}",
                commit.acked, commit.requested
            ));
        }
        if is_after_crash {
            (commit.acked, commit.requested) = ((offset != -1).then_some(offset), Vec::new());
        }
        Ok(())
    }

    /// Forgets the offsets of a deleted topic. A new topic of the same name must not inherit them.
    pub fn remove_topic(&mut self, topic: TopicIndex) {
        self.by_group_and_partition.retain(|(_, key), _| key.topic != topic);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_commit_is_detected() {
        let key = PartitionKey { topic: 0, partition: 0 };
        let mut commits = CommittedOffsets::default();
        commits.record_request("g", key, 5);
        commits.check_fetched("g", key, -1, true).unwrap();
        commits.record_request("g", key, 6);
        commits.record_ack("g", key, 6);
        commits.record_request("g", key, 7);
        commits.record_request("g", key, 8);
        commits.check_fetched("g", key, 7, true).unwrap();
        assert!(commits.check_fetched("g", key, 6, true).is_err());
        assert!(commits.check_fetched("g", key, -1, true).is_err());
    }

    #[test]
    fn only_commits_after_the_safe_state_may_be_lost() {
        let key = PartitionKey { topic: 0, partition: 0 };
        let mut commits = CommittedOffsets::default();
        let states = [5, 6, 7, 8].map(|offset| {
            commits.record_request("g", key, offset);
            commits.record_ack("g", key, offset);
            commits.clone()
        });
        commits.record_loss(&states[1]);
        let accepted = (-1..10).filter(|it| commits.check_fetched("g", key, *it, false).is_ok());
        assert_eq!(accepted.collect::<Vec<_>>(), [6, 7, 8]);
    }

    #[test]
    fn offsets_of_a_deleted_topic_are_not_inherited() {
        let (old, new) =
            (PartitionKey { topic: 0, partition: 0 }, PartitionKey { topic: 1, partition: 0 });
        let mut commits = CommittedOffsets::default();
        commits.record_request("g", old, 5);
        commits.record_ack("g", old, 5);
        commits.remove_topic(old.topic);
        commits.record_request("g", new, 6);
        assert!(commits.check_fetched("g", new, 5, false).is_err());
        assert!(commits.check_fetched("g", new, 5, true).is_err());
        commits.check_fetched("g", new, 6, true).unwrap();
    }
}
