//! Which thread of a broker process works on a client's regular expression.

use millrace::protocol::messages::{
    FindCoordinatorRequest, InitProducerIdRequest, ListTransactionsRequest,
};

use crate::broker::{Broker, wait_until};

/// The processor time of the threads with this name, in clock ticks.
fn ticks_of(broker: &Broker, name: &str) -> u64 {
    let threads = std::fs::read_dir(format!("/proc/{}/task", broker.process.id())).unwrap();
    let ticks = threads.filter_map(|thread| {
        let stat = std::fs::read_to_string(thread.ok()?.path().join("stat")).ok()?;
        let fields = stat.split_once(&format!("({name}) "))?.1.split(' ');
        Some(fields.skip(11).take(2).map(|it| it.parse::<u64>().unwrap()).sum::<u64>())
    });
    ticks.sum()
}

#[test]
fn the_shard_does_not_match_an_expensive_pattern() {
    let broker = Broker::start("expensive-pattern", &[]);
    let mut client = broker.connect();
    // Without a short period, no cache of states helps the matcher.
    let noise: String = (0..200).map(|it| format!("{it:b}")).collect();
    let long = format!("{noise}1{}", "0".repeat(20));
    let find = FindCoordinatorRequest { key: "short".into(), key_type: 1, ..Default::default() };
    wait_until(|| client.call(&find, 3).error_code == 0);
    for id in ["short", &long] {
        let init = InitProducerIdRequest {
            transactional_id: Some(id.to_owned().into()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        wait_until(|| client.call(&init, 5).error_code == 0);
    }
    wait_until(|| client.call(&ListTransactionsRequest::default(), 2).error_code == 0);

    let ticks = || ["shard-0", "compute"].map(|name| ticks_of(&broker, name));
    let before = ticks();
    let request = ListTransactionsRequest {
        transactional_id_pattern: Some("(?:[a-z0-9]*){1000}1[01]{20}".into()),
        ..Default::default()
    };
    let spent = || [0, 1].map(|thread| ticks()[thread] - before[thread]);
    while spent().iter().sum::<u64>() < 50 {
        let listed = client.call(&request, 2).transaction_states;
        assert_eq!(Vec::from_iter(listed.iter().map(|it| it.transactional_id.as_str())), [&long]);
    }
    let [shard, helper] = spent();
    assert!(shard < helper, "the shard took {shard} ticks, its helper {helper}");
}
