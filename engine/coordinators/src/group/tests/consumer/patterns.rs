//! Subscriptions by regular expression.

use super::host::*;
use crate::group::call::*;
use crate::group::consumer::call::*;

fn subscriber(member_id: &str, pattern: &str) -> Consumer {
    let mut client = Consumer::new(member_id);
    (client.fields.topics, client.fields.pattern) = (Some(names(&[])), Some(pattern.into()));
    client
}

fn resolve(host: &mut Host, patterns: &[(&str, &[&str])]) {
    let patterns = patterns.iter().map(|(text, topics)| ((*text).into(), names(topics))).collect();
    let metadata_offset = host.image.provenance.offset;
    let call = ResolvePatternsCall { group_id: "g".into(), metadata_offset, patterns };
    host.call(GroupCall::ResolvePatterns(call)).unwrap();
}

#[test]
fn a_new_topic_is_matched_after_ten_seconds() {
    let mut host = Host::new();
    let mut a = subscriber("a", ".*");
    assert_eq!(host.poll(&mut a).patterns_to_resolve, [".*"]);
    assert_eq!((a.epoch(), a.count()), (1, 0));
    assert!(host.poll(&mut a).patterns_to_resolve.is_empty(), "one caller resolves at a time");
    host.advance(10_001);
    assert_eq!(host.poll(&mut a).patterns_to_resolve, [".*"], "that caller has not answered");
    resolve(&mut host, &[(".*", &["orders"]), ("unused", &["audit"])]);
    host.poll(&mut a);
    assert_eq!((a.epoch(), a.count()), (2, 6));
    host.grow_topic("audit", AUDIT, 1);
    host.advance(10_000);
    assert!(host.poll(&mut a).patterns_to_resolve.is_empty());
    host.advance(1);
    assert_eq!(host.poll(&mut a).patterns_to_resolve, [".*"]);
    resolve(&mut host, &[(".*", &["audit", "orders"])]);
    host.reload();
    host.advance(20_000);
    assert!(host.poll(&mut a).patterns_to_resolve.is_empty(), "nothing has changed");
    assert_eq!((a.epoch(), a.count()), (3, 7));
}

#[test]
fn expressions_are_matched_again_after_the_refresh_interval() {
    let mut host = Host::with(|config| config.regex_refresh_interval_ms = 20_000);
    let mut a = subscriber("a", ".*");
    host.poll(&mut a);
    resolve(&mut host, &[(".*", &["orders"])]);
    host.advance(20_001);
    assert_eq!(host.poll(&mut a).patterns_to_resolve, [".*"]);
    resolve(&mut host, &[(".*", &["orders"])]);
    assert_eq!(host.group().epoch, 2, "the same topics cause no rebalance");
}

#[test]
fn partitions_move_on_when_a_member_changes_to_an_expression_without_topics() {
    let mut host = Host::new();
    let (mut a, mut b) = (subscriber("a", ".*"), subscriber("b", ".*"));
    host.poll(&mut a);
    resolve(&mut host, &[(".*", &["orders"])]);
    host.settle([&mut a, &mut b]);
    b.fields.pattern = Some("none".into());
    host.poll(&mut b);
    resolve(&mut host, &[(".*", &["orders"]), ("none", &[])]);
    host.settle([&mut a, &mut b]);
    assert_eq!((a.count(), b.count()), (6, 0));
    for client in [a, b] {
        host.beat(client.call_in(LEAVE_EPOCH)).unwrap();
    }
    host.compact(false);
    assert_eq!(host.log.len(), 2, "only the two epochs remain");
}
