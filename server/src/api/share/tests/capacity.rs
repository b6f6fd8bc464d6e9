//! Sessions and share partitions are bounded.

use std::sync::atomic::Ordering::Relaxed;

use super::super::capacity::partitions_max;
use super::*;

#[test]
fn partitions_beyond_the_limit_are_refused_until_an_idle_session_ends() {
    run(0, async |first| {
        let broker = &first.client.broker;
        let used = &broker.client.signals().share_session_partitions;
        used.store(partitions_max(broker) - 1, Relaxed);
        first.fetch().await;
        first.other("first").fetch().await;
        let second = first.other("second");
        let refused = second.client.send(&second.request(None)).await;
        assert_eq!(refused.error_code, ErrorCode::ShareSessionLimitReached.code());
        assert!(refused.error_message.unwrap().contains("millrace.memory.bytes"));
        first.client.sleep_ms(720_000).await;
        assert_eq!(broker.client.signals().share_sessions.load(Relaxed), 0);
        assert_eq!(first.other("second").fetch().await, []);
        assert_eq!(used.load(Relaxed), partitions_max(broker));
    });
}

#[test]
fn crowded_shard_unloads_the_partitions_of_ended_sessions() {
    run(0, async |first| {
        let broker = &first.client.broker;
        first.fetch().await;
        for round in 0..30 {
            join_all((0..100).map(async |number| {
                let mut worker = first.other(number);
                worker.key.group = format!("{round} {number}").into();
                state_store::initialize(broker, &worker.key, 1, 0).await.unwrap();
                worker
                    .client
                    .send(&ShareFetchRequest { max_wait_ms: 500, ..worker.request(None) })
                    .await;
                worker.disconnect();
            }))
            .await;
        }
        let second = first.other("second");
        second.fetch().await;
        second.disconnect();
        first.client.sleep_ms(1_000).await;
        assert!((1_000..=2_048).contains(&broker.share.partitions.count()));
        assert!(broker.share.partitions.get(&first.key.group, first.key.partition).is_some());
    });
}
