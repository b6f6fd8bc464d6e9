//! Bounded queues of messages between shards. A sender wakes the receiving shard only if it sleeps.

use std::sync::Arc;

use crossbeam_queue::ArrayQueue;

use crate::wake::Wake;

struct Shared<T> {
    queue: ArrayQueue<T>,
    waker: Arc<dyn Wake>,
}

/// The sending end. It may be cloned.
pub struct ShardQueueSender<T>(Arc<Shared<T>>);

/// The receiving end.
pub struct ShardQueueReceiver<T>(Arc<Shared<T>>);

/// Creates a queue for up to `messages_max` messages to the shard that `waker` wakes.
#[must_use]
pub fn shard_queue<T: Send>(
    messages_max: usize,
    waker: Arc<dyn Wake>,
) -> (ShardQueueSender<T>, ShardQueueReceiver<T>) {
    assert!(messages_max > 0);
    let shared = Arc::new(Shared { queue: ArrayQueue::new(messages_max), waker });
    (ShardQueueSender(Arc::clone(&shared)), ShardQueueReceiver(shared))
}

impl<T> ShardQueueSender<T> {
    /// Sends a message and wakes the receiver.
    ///
    /// # Errors
    /// Returns the message if the queue is full.
    pub fn try_send(&self, message: T) -> Result<(), T> {
        self.push(message)?;
        self.wake_receiver();
        Ok(())
    }

    /// Sends a message without waking the receiver. The caller must call
    /// [`ShardQueueSender::wake_receiver`] after the last message of a batch.
    ///
    /// # Errors
    /// Returns the message if the queue is full.
    pub fn push(&self, message: T) -> Result<(), T> {
        self.0.queue.push(message)
    }

    /// Makes the receiver read the queue.
    pub fn wake_receiver(&self) {
        self.0.waker.wake();
    }
}

impl<T> Clone for ShardQueueSender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> ShardQueueReceiver<T> {
    /// Removes the oldest message.
    #[must_use]
    pub fn pop(&self) -> Option<T> {
        self.0.queue.pop()
    }

    /// Removes up to `count_max` messages, in the order in which each sender sent them. The receiver is not
    /// woken again for messages that it leaves in the queue.
    pub fn drain(&self, count_max: usize) -> impl Iterator<Item = T> {
        std::iter::from_fn(|| self.0.queue.pop()).take(count_max)
    }

    /// Whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.queue.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[derive(Default)]
    struct WakeCounter(AtomicU64);

    impl Wake for WakeCounter {
        fn wake(&self) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn full_queue_returns_the_message() {
        let wakes = Arc::new(WakeCounter::default());
        let (sender, receiver) = shard_queue(2, Arc::clone(&wakes) as Arc<dyn Wake>);
        assert_eq!(sender.try_send(1), Ok(()));
        assert_eq!(sender.push(2), Ok(()));
        assert_eq!(sender.try_send(3), Err(3));
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
        assert_eq!(receiver.drain(1).collect::<Vec<_>>(), [1]);
        assert!(!receiver.is_empty());
        assert_eq!(receiver.drain(9).collect::<Vec<_>>(), [2]);
        assert_eq!(receiver.pop(), None);
    }
}
