//! Elects partition leaders on request.

use super::Controller;
use super::call::{ElectLeaders, ElectionResult};
use super::cluster::partition_change::Election;
use super::error::ControllerError;
use super::write_batch::WriteBatch;
use crate::topics::NO_LEADER;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

impl Controller {
    pub(super) fn elect_leaders(
        &self,
        batch: &mut WriteBatch,
        ElectLeaders { election_type, partitions }: ElectLeaders,
    ) -> Result<Vec<ElectionResult>, ControllerError> {
        if ![PREFERRED, UNCLEAN].contains(&election_type) {
            let message = format!("Unknown election type {election_type}");
            return Err(ControllerError::InvalidRequest(message));
        }
        let all = partitions.is_none();
        let partitions = partitions.unwrap_or_else(|| {
            let topics = batch.image().topics.iter();
            topics
                .map(|topic| {
                    let indexes = topic.partitions.iter().map(|partition| partition.index);
                    (topic.name.to_string(), indexes.collect())
                })
                .collect()
        });
        let mut results = Vec::new();
        for (topic, indexes) in partitions {
            for partition in indexes {
                let result = self.elect_one(batch, &topic, partition, election_type);
                if !(all && matches!(result, Err(ControllerError::ElectionNotNeeded(_)))) {
                    results.push(ElectionResult { topic: topic.clone(), partition, result });
                }
            }
        }
        Ok(results)
    }

    fn elect_one(
        &self,
        batch: &mut WriteBatch,
        topic: &str,
        index: i32,
        election_type: i8,
    ) -> Result<(), ControllerError> {
        let unknown =
            |what: String| ControllerError::UnknownTopicOrPartition(format!("No such {what}"));
        let found = batch.image().topics.by_name(topic);
        let found = found.ok_or_else(|| unknown(format!("topic as {topic}")))?;
        let partition = found.partition(index);
        let partition =
            partition.ok_or_else(|| unknown(format!("partition as {topic}-{index}")))?;
        let preferred = partition.replicas.first().copied();
        let not_needed = match election_type {
            PREFERRED => Some(partition.leader) == preferred,
            _ => partition.leader != NO_LEADER,
        };
        if not_needed {
            let message = "Leader election not needed for topic partition.";
            return Err(ControllerError::ElectionNotNeeded(message.to_owned()));
        }
        let rules = self.topic_rules(batch.image(), found);
        let mut target = self.target(batch.image(), rules, partition);
        target.election =
            if election_type == PREFERRED { Election::Preferred } else { Election::Unclean };
        if election_type == UNCLEAN && target.awaits_reports() {
            return Err(ControllerError::LogsNotReported);
        }
        let change = target.into_record().filter(|change| change.leader >= 0);
        batch.push(vec![change.ok_or_else(|| election_error(election_type))?.into()])
    }
}

fn election_error(election_type: i8) -> ControllerError {
    if election_type == PREFERRED {
        let message = "The preferred leader was not available.";
        ControllerError::PreferredLeaderNotAvailable(message.to_owned())
    } else {
        let message = "Eligible topic partition leaders are not available.";
        ControllerError::EligibleLeadersNotAvailable(message.to_owned())
    }
}
