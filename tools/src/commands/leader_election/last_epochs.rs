//! Finds the leader epoch of the last record of a replica that does not lead.
//!
//! Such a replica answers no request for it. But a fetch at the end of its log diverges if it names an earlier epoch, which allows a
//! binary search. No records are read.

use std::collections::BTreeMap;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::partition::{NamedPartition, by_topic};
use millrace_client::request_error::RequestError;
use millrace_formats::types::{LeaderEpoch, Offset};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{
    FetchRequest, FetchRequestPartition, FetchRequestTopic, FetchResponsePartition,
};

/// The first version of Fetch that reports a divergence, and the last that has the names of topics.
const FETCH_VERSION: i16 = 12;

/// A log whose last record has an epoch from `lowest` to `highest`.
pub(super) struct Search {
    pub end_offset: Offset,
    pub lowest: LeaderEpoch,
    pub highest: LeaderEpoch,
}

impl Search {
    const fn middle(&self) -> LeaderEpoch {
        self.lowest + (self.highest - self.lowest) / 2
    }

    /// Returns false if the response says nothing about the epoch.
    fn narrow(&mut self, response: &FetchResponsePartition) -> bool {
        let diverging = &response.diverging_epoch;
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) if (0..self.end_offset).contains(&diverging.end_offset) => {
                self.lowest = self.middle() + 1;
            }
            Some(ErrorCode::None | ErrorCode::OffsetOutOfRange | ErrorCode::OffsetNotAvailable) => {
                self.highest = self.middle();
            }
            _ => return false,
        }
        true
    }
}

/// Raises `lowest` to the last epoch of each log. Returns false if the broker has refused to tell for some of them.
pub(super) fn find(
    client: &mut BlockingClient,
    searches: &mut BTreeMap<NamedPartition, Search>,
) -> Result<bool, RequestError> {
    let mut is_exact = true;
    loop {
        let open = searches.iter().filter(|(_, search)| search.lowest < search.highest);
        let probes = open.map(|(partition, search)| {
            let probe = FetchRequestPartition {
                partition: partition.index,
                fetch_offset: search.end_offset,
                last_fetched_epoch: search.middle(),
                ..Default::default()
            };
            (partition, probe)
        });
        let topics = by_topic(probes, |topic, partitions| FetchRequestTopic {
            topic,
            partitions,
            ..Default::default()
        });
        if topics.is_empty() {
            return Ok(is_exact);
        }
        client.send(FETCH_VERSION, &FetchRequest { topics, ..Default::default() })?;
        let mut responses = BTreeMap::new();
        for topic in client.receive::<FetchRequest>(FETCH_VERSION)?.responses {
            let key =
                |it: &FetchResponsePartition| NamedPartition::new(&topic.topic, it.partition_index);
            responses.extend(topic.partitions.iter().map(|it| (key(it), it.clone())));
        }
        for (partition, search) in searches.iter_mut().filter(|(_, it)| it.lowest < it.highest) {
            if !responses.get(partition).is_some_and(|response| search.narrow(response)) {
                (search.highest, is_exact) = (search.lowest, false);
            }
        }
    }
}
