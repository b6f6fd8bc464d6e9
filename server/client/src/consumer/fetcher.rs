//! Fetches from all leaders at once. Each request has a thread, so an idle or stalled broker does not delay the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use millrace_protocol::messages::fetch::{
    FetchRequest, FetchRequestPartition, FetchRequestTopic, FetchResponse,
};

use super::{ConsumerError, ConsumerSettings};
use crate::blocking_client::BlockingClient;
use crate::cluster::Cluster;
use crate::offsets::Offsets;
use crate::partition::{NamedPartition, by_topic};
use crate::request_error::{RequestError, check_error_code};

/// The outcome of a Fetch request.
pub(super) struct FetchOutcome {
    address: String,
    /// The offsets in the request.
    pub(super) offsets: Offsets,
    pub(super) result: Result<(BlockingClient, FetchResponse), RequestError>,
}

pub(super) struct Fetcher {
    outcomes: (Sender<FetchOutcome>, Receiver<FetchOutcome>),
    /// The addresses of the brokers with a request in flight.
    busy: BTreeSet<String>,
    requests: usize,
}

impl Fetcher {
    pub(super) fn new() -> Self {
        Self { outcomes: channel(), busy: BTreeSet::new(), requests: 0 }
    }

    /// Sends a request to each leader of `positions` that has none in flight.
    pub(super) fn send<'a>(
        &mut self,
        cluster: &mut Cluster,
        settings: &ConsumerSettings,
        positions: impl Iterator<Item = (&'a NamedPartition, &'a i64)>,
    ) -> Result<(), ConsumerError> {
        let mut by_leader: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for (partition, offset) in positions {
            if let Ok((node, current_leader_epoch)) = cluster.last_metadata().leader(partition)
                && !self.busy.contains(&node.address)
            {
                let fetch = FetchRequestPartition {
                    partition: partition.index,
                    current_leader_epoch,
                    fetch_offset: *offset,
                    partition_max_bytes: settings.partition_bytes_max,
                    ..Default::default()
                };
                by_leader.entry(node.address.clone()).or_default().push((partition, fetch));
            }
        }
        for (address, fetches) in by_leader {
            let offsets = fetches
                .iter()
                .map(|(partition, fetch)| ((*partition).clone(), fetch.fetch_offset))
                .collect();
            let request = self.request(settings, fetches);
            let idle = cluster.take_idle(&address);
            let connection = cluster.settings.connection.clone();
            let timeout = connection.timeout + Duration::from_millis(settings.fetch_wait_ms as u64);
            let sender = self.outcomes.0.clone();
            self.busy.insert(address.clone());
            let fetch = move || {
                let client =
                    idle.map_or_else(|| BlockingClient::connect(&address, &connection), Ok);
                let result = client.and_then(|mut client| {
                    client.set_timeout(timeout)?;
                    let response = client.request(&request)?;
                    check_error_code("fetching", response.error_code, None)?;
                    Ok((client, response))
                });
                // The consumer may have been closed.
                sender.send(FetchOutcome { address, offsets, result }).ok();
            };
            std::thread::Builder::new().spawn(fetch).map_err(ConsumerError::Thread)?;
        }
        Ok(())
    }

    /// The broker fills the response in the order of the request, so the first partitions take turns.
    fn request(
        &mut self,
        settings: &ConsumerSettings,
        fetches: Vec<(&NamedPartition, FetchRequestPartition)>,
    ) -> FetchRequest {
        self.requests += 1;
        let mut topics = by_topic(fetches, |topic, partitions| FetchRequestTopic {
            topic,
            partitions,
            ..Default::default()
        });
        let (round, first) = (self.requests / topics.len(), self.requests % topics.len());
        topics.rotate_left(first);
        for topic in &mut topics {
            let first = round % topic.partitions.len();
            topic.partitions.rotate_left(first);
        }
        FetchRequest {
            max_wait_ms: settings.fetch_wait_ms,
            min_bytes: settings.fetch_bytes_min,
            max_bytes: settings.fetch_bytes_max,
            isolation_level: i8::from(settings.is_read_committed),
            topics,
            ..Default::default()
        }
    }

    /// Waits for the next response.
    pub(super) fn receive(&mut self, wait: Duration) -> Option<FetchOutcome> {
        let outcome = self.outcomes.1.recv_timeout(wait).ok()?;
        self.busy.remove(&outcome.address);
        Some(outcome)
    }
}
