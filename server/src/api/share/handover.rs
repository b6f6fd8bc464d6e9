//! Lets share partitions move to another shard with their logs, so that members keep the records that they hold.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use millrace_engine::rpc::AttachedState;
use millrace_formats::types::TopicPartition;
use millrace_io::event::Slot;

use super::hosted::{self, MovingSharePartition};
use crate::api::Broker;

/// The logs that are about to move, each with the acknowledgements that wait for that. None of their records is acquired.
#[derive(Default)]
pub(super) struct Holds(RefCell<BTreeMap<TopicPartition, Vec<Rc<Slot<()>>>>>);

impl Holds {
    pub fn contains(&self, id: TopicPartition) -> bool {
        self.0.borrow().contains_key(&id)
    }

    /// Waits until a log has moved, or stays.
    pub async fn ended(&self, id: TopicPartition) {
        let ended = Rc::new(Slot::default());
        if self.0.borrow_mut().get_mut(&id).map(|all| all.push(Rc::clone(&ended))).is_some() {
            ended.take().await;
        }
    }

    fn end(&self, id: TopicPartition) {
        self.0.borrow_mut().remove(&id).into_iter().flatten().for_each(|ended| ended.put(()));
    }
}

struct SharePartitions(Weak<Broker>);

/// Makes the share partitions of this shard follow their logs.
pub(crate) fn attach_share_state(broker: &Rc<Broker>) {
    broker.client.attach_state(Rc::new(SharePartitions(Rc::downgrade(broker))));
}

impl AttachedState for SharePartitions {
    fn hold(&self, id: TopicPartition, is_held: bool) {
        let Some(broker) = self.0.upgrade() else { return };
        if is_held {
            broker.share.holds.0.borrow_mut().insert(id, Vec::new());
        } else {
            broker.share.holds.end(id);
            broker.share.partitions.of_log(id).iter().for_each(|it| hosted::settle(&broker, it));
        }
    }

    fn is_at_rest(&self, id: TopicPartition) -> bool {
        self.0.upgrade().is_none_or(|broker| {
            broker.share.partitions.of_log(id).iter().all(|it| it.is_at_rest())
        })
    }

    fn take(&self, id: TopicPartition) -> Box<dyn Any + Send> {
        let mut all = Vec::new();
        if let Some(broker) = self.0.upgrade() {
            all.extend(
                broker.share.partitions.of_log(id).iter().map(|it| hosted::take(&broker, it)),
            );
            broker.share.holds.end(id);
        }
        Box::new(all)
    }

    fn adopt(&self, state: Box<dyn Any + Send>) {
        let all = state.downcast::<Vec<MovingSharePartition>>().expect("`take` has made it");
        if let Some(broker) = self.0.upgrade() {
            all.into_iter().for_each(|moving| hosted::adopt(&broker, moving));
        }
    }
}
