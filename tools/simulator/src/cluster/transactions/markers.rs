//! Sends transaction markers to their partition again, like a request of the coordinator that arrives after its repetition.
//!
//! Only version 2 of the protocol survives that: its markers have a newer epoch than the records that they end (KIP-1228).

use std::collections::BTreeSet;
use std::rc::Rc;

use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::types::TopicPartition;
use millrace_protocol::messages::WriteTxnMarkersRequest;
use millrace_protocol::messages::write_txn_markers::{
    WriteTxnMarkersRequestMarker, WriteTxnMarkersRequestTopic,
};

use super::super::clients::Route;
use super::super::coverage::FailureKind;
use super::TransactionClients;

const DUPLICATED_PERCENT: u64 = 40;
const DELAY_MS_MAX: u64 = 200;
const READ_INTERVAL_MS: u64 = 40;

impl TransactionClients {
    /// Reads a partition until the clients stop, and repeats some of its markers.
    pub(super) async fn duplicate_markers(self: Rc<Self>, topic: &'static str, id: TopicPartition) {
        let clients = &self.clients;
        let (mut route, mut offset, mut known) = (Route::default(), 0, BTreeSet::new());
        while !clients.is_ending.get() {
            clients.pause(READ_INTERVAL_MS + clients.extra_pause_ms.get()).await;
            let leader = clients.find_leader(&mut route, id).await;
            let Some(part) = clients.fetch(&mut route, leader, id, offset).await else {
                route.leader = None;
                continue;
            };
            let records = part.records.unwrap_or_default().into_bytes();
            let mut rest = &records[..];
            while let Ok(header) = BatchHeader::parse_stored(rest)
                && let Some(batch) = rest.split_off(..header.size_bytes())
            {
                offset = header.next_offset();
                if let Some(marker) = EndTransactionMarker::from_batch(&header, batch)
                    && known.insert((header.producer_id, header.producer_epoch))
                    && clients.context.rng.chance_percent(DUPLICATED_PERCENT)
                {
                    let (name, partition_indexes) = (topic.into(), vec![id.partition]);
                    let marker = WriteTxnMarkersRequestMarker {
                        producer_id: header.producer_id,
                        producer_epoch: header.producer_epoch,
                        transaction_result: marker.commit,
                        topics: vec![WriteTxnMarkersRequestTopic { name, partition_indexes }],
                        coordinator_epoch: marker.coordinator_epoch,
                        transaction_version: 2,
                    };
                    clients.env.spawn(Rc::clone(&self).send_marker(id, marker));
                }
            }
        }
    }

    async fn send_marker(self: Rc<Self>, id: TopicPartition, marker: WriteTxnMarkersRequestMarker) {
        let (clients, mut route) = (&self.clients, Route::default());
        clients.pause(clients.context.rng.log_uniform(DELAY_MS_MAX)).await;
        let Some(leader) = clients.find_leader(&mut route, id).await else { return };
        self.note(FailureKind::DuplicatedMarker, || format!("{marker:?}"));
        clients.call(&mut route, leader, &WriteTxnMarkersRequest { markers: vec![marker] }).await;
    }
}
