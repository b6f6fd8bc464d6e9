//! The queues from one shard to the others. Messages are sent at once, but a receiver is woken only once for all of them.

use std::collections::VecDeque;

use millrace_formats::types::ShardId;
use millrace_io::shard_queue::ShardQueueSender;

struct Queue<T> {
    sender: ShardQueueSender<T>,
    /// Messages that did not fit into the queue, in order.
    overflow: VecDeque<T>,
    /// Whether it is listed in [`Outbox::dirty`].
    is_dirty: bool,
}

pub(super) struct Outbox<T> {
    queues: Vec<Option<Queue<T>>>,
    /// The shards that have not been woken for all of their messages yet.
    dirty: Vec<ShardId>,
}

impl<T> Outbox<T> {
    /// `senders` has the queue to each shard, and `None` for this one.
    pub fn new(senders: Vec<Option<ShardQueueSender<T>>>) -> Self {
        let queue = |sender| Queue { sender, overflow: VecDeque::new(), is_dirty: false };
        let queues = senders.into_iter().map(|sender| sender.map(queue)).collect();
        Self { queues, dirty: Vec::new() }
    }

    /// Sends a message. Once it is in the queue, `needs_wake_up` decides whether the next [`Outbox::flush`] wakes the receiver.
    pub fn send(&mut self, shard: ShardId, message: T, needs_wake_up: impl FnOnce() -> bool) {
        let queue = self.queues.get_mut(usize::from(shard)).and_then(Option::as_mut);
        let queue = queue.expect("there is a queue to every other shard");
        if !queue.overflow.is_empty() {
            queue.overflow.push_back(message);
        } else if let Err(message) = queue.sender.push(message) {
            queue.overflow.push_back(message);
        }
        if (needs_wake_up() || !queue.overflow.is_empty())
            && !std::mem::replace(&mut queue.is_dirty, true)
        {
            self.dirty.push(shard);
        }
    }

    /// Wakes the shards that have new messages. Returns whether a queue is full.
    #[inline]
    pub fn flush(&mut self) -> bool {
        !self.dirty.is_empty() && self.flush_dirty()
    }

    #[inline(never)]
    fn flush_dirty(&mut self) -> bool {
        self.dirty.retain(|shard| {
            let Some(Some(queue)) = self.queues.get_mut(usize::from(*shard)) else { return false };
            while let Some(message) = queue.overflow.pop_front() {
                if let Err(message) = queue.sender.push(message) {
                    queue.overflow.push_front(message);
                    break;
                }
            }
            queue.sender.wake_receiver();
            queue.is_dirty = !queue.overflow.is_empty();
            queue.is_dirty
        });
        !self.dirty.is_empty()
    }
}
