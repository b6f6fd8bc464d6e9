//! A follower whose records have all expired still finds out that its log has diverged.

use super::*;

const END: Offset = 4;

/// How a follower comes to have an empty log that ends at [`END`].
#[derive(Debug, Clone, Copy)]
enum History {
    Copied,
    /// It has also led for an epoch, without records.
    Led,
    /// It was added after the records had expired.
    Added,
}

/// A follower of node 2, whose records of epoch 5 have expired. The current epoch is 7.
fn expired_follower(history: History) -> Node {
    let mut node = follower();
    if matches!(history, History::Added) {
        let range = Fetched::OutOfRange { log_start_offset: END, log_end_offset: END };
        node.replicate(5, range).unwrap();
    } else {
        for offset in [0, 2] {
            node.replicate(5, records(offset, stored_batch(&node.sim, offset, 5), 0)).unwrap();
        }
    }
    node.replicate(5, records(END, Bytes::new(), END)).unwrap();
    if matches!(history, History::Led) {
        node.apply(Leadership { leader: 1, epoch: 6 });
    }
    node.apply(Leadership { leader: 2, epoch: 7 });
    node.sim.run_until(node.sim.now().plus_ms(1_000));
    assert_eq!(node.position().log_start_offset, END);
    node
}

/// Node 2, which had the records before `end` when it was elected in epoch 7, and has written more since.
fn leader_from(end: Offset) -> Node {
    let mut node = Node::start(2, Sim::new(8), Leadership { leader: 1, epoch: 5 });
    for offset in (0..end).step_by(2) {
        node.replicate(5, records(offset, stored_batch(&node.sim, offset, 5), 0)).unwrap();
    }
    node.apply(Leadership { leader: 2, epoch: 7 });
    node.append(batch(&node.sim, 2, 100));
    node.append(batch(&node.sim, 3, 100));
    node.settle();
    node
}

#[test]
fn expired_log_gets_all_records_of_the_next_leader() {
    for history in [History::Copied, History::Led, History::Added] {
        // An unclean election has shortened the log, or a clean one has not.
        for (elected_at, restarts) in [(0, false), (2, false), (2, true), (END, false), (END, true)]
        {
            let (mut node, leader) = (expired_follower(history), leader_from(elected_at));
            if restarts {
                node = node.crash(true, Leadership { leader: 2, epoch: 7 });
            }
            node.catch_up(&leader, 10_000);
            let copy = node.crash(true, Leadership { leader: 1, epoch: 8 }).read_all();
            let mut expected = summary(&leader.read_all());
            expected.retain(|(_, epoch, _)| *epoch == 7);
            assert_eq!(summary(&copy), expected, "{history:?}, {elected_at}, {restarts}");
        }
    }
}

#[test]
fn epoch_that_the_leader_refuses_is_not_adopted_again() {
    let node = expired_follower(History::Added);
    for expected in [7, -1, -1] {
        let range = Fetched::OutOfRange { log_start_offset: END, log_end_offset: END };
        node.replicate(7, range).unwrap();
        let position = node.replicate(7, records(END, Bytes::new(), END)).unwrap();
        assert_eq!(position.last_epoch, expected);
    }
}
