//! The counters of a shard.

use millrace_formats::types::Uuid;

use super::*;

#[test]
fn log_line_shows_cross_shard_calls_and_their_cost() {
    let counters = Counters::new(3);
    let metrics = Metrics::new(Arc::clone(&counters));
    let stats = ClientStats {
        local_calls: 3,
        cross_shard_calls_sent: 1,
        cross_shard_calls_received: 2,
        cross_shard_queue_ns: 3001,
        cross_shard_messages: 3,
    };
    for api in [ApiKey::Fetch, ApiKey::Produce, ApiKey::Fetch] {
        metrics.count_request(api, stats);
    }
    metrics.connection_opened("PLAINTEXT");
    metrics.count_received(10);
    assert_eq!(
        counters.to_string(),
        "shard=3 requests=3 Produce=1 Fetch=2 bytes_in=10 bytes_out=0 connections=1 accepted=1 \
         refused=0 failed=0 local_calls=3 cross_shard_calls_sent=1 cross_shard_share=25.0% \
         cross_shard_calls_received=2 cross_shard_queue_mean_ns=1500"
    );
    assert!(Counters::new(0).to_string().contains("cross_shard_share=0.0%"));
}

#[test]
fn errors_and_sent_records_are_counted_by_key() {
    let metrics = Metrics::new(Counters::new(0));
    for code in [0, 3, 3, 6] {
        metrics.count_error(ApiKey::Fetch, code);
    }
    let (kept, deleted) = (Uuid(1), Uuid(2));
    for topic in [kept, kept, deleted] {
        metrics.count_sent_records(topic, SentRecords { records: 2, bytes: 30 });
    }
    let keyed = metrics.keyed(|topic| topic == kept);
    assert_eq!(keyed.errors, [((ApiKey::Fetch, 3), 2), ((ApiKey::Fetch, 6), 1)].into());
    let sent = SentRecords { records: 4, bytes: 60 };
    assert_eq!(keyed.topics, [(kept, TopicCounters { sent, ..TopicCounters::default() })].into());
}

#[test]
fn every_api_has_a_counter() {
    let counters = Counters::new(0);
    let metrics = Metrics::new(Arc::clone(&counters));
    for api in ApiKey::ALL {
        metrics.count_request(*api, ClientStats::default());
    }
    assert!(counters.requests.iter().all(|counter| counter.get() == 1));
}
