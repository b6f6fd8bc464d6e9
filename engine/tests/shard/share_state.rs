//! A share coordinator whose log has a follower.

use millrace_coordinators::share::coordinator::{StateCall, StateOperation};
use millrace_coordinators::share::state::ShareKey;
use millrace_engine::shard::call::{CallShare, CoordinatorError, Reply};
use millrace_engine::shard::event::Event;
use millrace_metadata::record::{self, MetadataRecord};

use crate::shard::harness::{TestShard, partition, partition_record};

#[test]
fn share_state_waits_for_followers_until_its_own_timeout() {
    let (mut shard, partition) = (TestShard::new(0), partition(0));
    let topic = record::Topic { name: "__share_group_state".into(), topic_id: partition.topic_id };
    let MetadataRecord::Partition(mut replicas) = partition_record(0, 2, 0) else { unreachable!() };
    (replicas.leader, replicas.isr) = (1, vec![1, 2]);
    shard.apply_metadata([topic.into(), MetadataRecord::Partition(replicas)]);
    shard.open(0, 0);
    shard.event(0, Event::CoordinatorLogRead { partition, result: Ok(None) });
    let operation = StateOperation::Initialize { state_epoch: 0, start_offset: 0 };
    let call = StateCall { key: ShareKey { group: "g".into(), partition }, operation };
    shard.call(0, 1, CallShare { partition, call });
    shard.commit_all(0);
    shard.event(699_000_000, Event::Tick);
    assert!(!shard.replies.contains_key(&1));
    shard.event(700_000_000, Event::Tick);
    assert!(matches!(shard.replies[&1], Reply::Share(Err(CoordinatorError::NotReplicated))));
}
