//! Control batches that a coordinator sends to the partitions of a transaction.

use bytes::Bytes;
use millrace_engine::shard::call::{Acks, Append, AppendItem, AppendOrigin};
use millrace_engine::shard::inventory::CountMarkers;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_io::sim::Sim;

use crate::broker::harness::{
    SimClient, create_topic, partition, read_part, start, stop, with_broker,
};

const PRODUCER_ID: i64 = 7;

async fn append(client: &SimClient, records: Bytes, origin: AppendOrigin) {
    let partition = partition(client, "orders");
    let items = vec![AppendItem { partition, records }];
    let append = Append { items: items.into(), acks: Acks::All, timeout_ms: 30_000, origin };
    let reply = client.call(client.owner(partition), append).await;
    assert!(reply.results.iter().all(Result::is_ok), "{:?}", reply.results);
}

async fn last_stable_offset(client: &SimClient) -> i64 {
    let part = read_part(client, "orders", 0).await;
    part.expect("the partition can be read").last_stable_offset
}

async fn known_markers(client: &SimClient) -> Vec<usize> {
    last_stable_offset(client).await;
    let partition = partition(client, "orders");
    client.call(client.owner(partition), CountMarkers(vec![(partition, 0..2)])).await
}

#[test]
fn marker_ends_the_transaction_when_it_is_committed() {
    let sim = Sim::new(60);
    with_broker(&sim, |client| async move {
        create_topic(&client, "orders").await;
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: PRODUCER_ID,
            producer_epoch: 0,
            base_sequence: 0,
            transactional: true,
            ..BatchOptions::default()
        });
        batch.push(0, None, Some(b"paid"), &[]).expect("it fits");
        append(&client, batch.finish(), AppendOrigin::Client { zstd_allowed: true }).await;
        assert_eq!(last_stable_offset(&client).await, 0);
        let end = EndTransactionMarker { commit: true, coordinator_epoch: 1 };
        let marker = end_transaction_batch(PRODUCER_ID, 0, 0, end).expect("it fits");
        append(&client, marker, AppendOrigin::Coordinator { transaction_version: 0 }).await;
        assert_eq!(last_stable_offset(&client).await, 2);
    });
    sim.power_cut();
    let ((), signals, ended) = start(&sim, |client| async move {
        assert_eq!(last_stable_offset(&client).await, 2);
        assert_eq!(known_markers(&client).await, [1]);
    });
    stop(&sim, &signals, &ended, 2);
    // After a clean shutdown, only the end of the log is read.
    assert_eq!(with_broker(&sim, |client| async move { known_markers(&client).await }), [1]);
}
