//! Requests to other brokers that carry the items of many callers.
//!
//! Each broker gets one request at a time, because it processes the requests of a connection one after the other anyway. Items that arrive
//! meanwhile share the next request.

use std::cell::RefCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};

use millrace_config::BrokerConfig;
use millrace_config::cluster::ClusterConfig;
use millrace_engine::rpc::ShardClient;
use millrace_formats::types::NodeId;
use millrace_io::event::{Event, Slot};

use super::connection::{HostPort, NodeConnection, broker_address};
use crate::limits::QUEUED_REQUEST_ITEMS_MAX;
use crate::protocol::messages::Request;

/// A request that consists of independent items.
pub trait BatchedRequest: Request + Sized + 'static {
    /// What one caller sends.
    type Item;
    /// What that caller gets back.
    type ItemResult;
    /// What identifies an item in the response. A request has at most one item per key.
    type Key: Ord + Clone;

    /// The key of an item.
    fn key(item: &Self::Item) -> Self::Key;

    /// Whether an item can be in one request with these.
    fn can_join(_items: &[Self::Item], _item: &Self::Item) -> bool {
        true
    }

    /// The request with these items.
    fn with_items(items: Vec<Self::Item>) -> Self;

    /// The results in a response, or the reason why it has none.
    ///
    /// # Errors
    /// The error of the whole request.
    fn results(response: Self::Response) -> Result<ItemResults<Self>, String>;

    /// Adds what the keys of the results need and an older version of the response lacks.
    fn complete(&self, response: Self::Response) -> Self::Response {
        response
    }
}

/// The results in a response, with the keys of their items.
pub type ItemResults<R> = Vec<(<R as BatchedRequest>::Key, <R as BatchedRequest>::ItemResult)>;

/// Gets the result of an item, or `None` if the broker has not answered. It is gone if the caller has given up.
type ResultSlot<R> = Weak<Slot<Option<<R as BatchedRequest>::ItemResult>>>;
type ResultSlots<R> = BTreeMap<<R as BatchedRequest>::Key, ResultSlot<R>>;

struct Queue<R: BatchedRequest> {
    items: RefCell<VecDeque<(R::Item, ResultSlot<R>)>>,
    has_items: Event,
}

/// The queues of one shard for one API, by broker.
pub struct RequestQueues<R: BatchedRequest>(RefCell<BTreeMap<NodeId, Rc<Queue<R>>>>);

impl<R: BatchedRequest> Default for RequestQueues<R> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<R: BatchedRequest> RequestQueues<R> {
    /// Sends an item to another broker. `None` means that there was no answer, so the item may or may not have taken effect. If the future
    /// is dropped while the item is queued, it is not sent.
    pub async fn send(
        &self,
        client: &ShardClient,
        config: &BrokerConfig,
        node: NodeId,
        item: R::Item,
    ) -> Option<R::ItemResult> {
        let cluster = config.cluster.as_ref()?;
        let queue = Rc::clone(self.0.borrow_mut().entry(node).or_insert_with(|| {
            let queue = Rc::new(Queue { items: RefCell::default(), has_items: Event::default() });
            let sender = Sender {
                client: client.clone(),
                cluster: cluster.clone(),
                client_id: config.node_id.to_string(),
                node,
                connection: None,
            };
            client.env().spawn(sender.run(Rc::clone(&queue)));
            queue
        }));
        let slot = Rc::new(Slot::default());
        queue.items.borrow_mut().push_back((item, Rc::downgrade(&slot)));
        queue.has_items.raise();
        slot.take().await
    }
}

impl<R: BatchedRequest> Queue<R> {
    /// Removes the items of the next request.
    fn next_batch(&self) -> (Vec<R::Item>, ResultSlots<R>) {
        let (mut items, mut slots) = (Vec::new(), BTreeMap::new());
        for (item, slot) in self.items.take() {
            let has_room = items.len() < QUEUED_REQUEST_ITEMS_MAX && R::can_join(&items, &item);
            match slots.entry(R::key(&item)) {
                _ if slot.strong_count() == 0 => {}
                Entry::Vacant(entry) if has_room => {
                    entry.insert(slot);
                    items.push(item);
                }
                _ => self.items.borrow_mut().push_back((item, slot)),
            }
        }
        (items, slots)
    }
}

/// The task that serves the queue of one broker.
struct Sender {
    client: ShardClient,
    cluster: ClusterConfig,
    client_id: String,
    node: NodeId,
    connection: Option<(HostPort, NodeConnection)>,
}

impl Sender {
    async fn run<R: BatchedRequest>(mut self, queue: Rc<Queue<R>>) {
        let mut has_failed = false;
        loop {
            if queue.items.borrow().is_empty() {
                queue.has_items.wait().await;
                continue;
            }
            // Connecting can take long, so the items are chosen afterwards.
            let connected = self.connect().await;
            let (items, mut slots) = queue.next_batch();
            let results = match connected {
                Ok(_) if items.is_empty() => continue,
                Ok((connection, timeout_ms)) => {
                    let request = R::with_items(items);
                    let response = connection.call(&request, timeout_ms).await;
                    response
                        .map_err(|error| error.to_string())
                        .and_then(|it| R::results(request.complete(it)))
                }
                Err(error) => Err(error),
            };
            if let (Err(error), false) = (&results, has_failed) {
                tracing::warn!(broker = self.node, api = %R::API, %error,
                    "a request to another broker failed: transactions, share groups and tiered storage wait until it answers");
            }
            has_failed = results.is_err();
            for (key, result) in results.into_iter().flatten() {
                if let Some(slot) = slots.remove(&key).and_then(|slot| slot.upgrade()) {
                    slot.put(Some(result));
                }
            }
            slots.values().filter_map(Weak::upgrade).for_each(|slot| slot.put(None));
        }
    }

    /// A connection to the current address of the broker, and the timeout of requests.
    async fn connect(&mut self) -> Result<(&NodeConnection, u64), String> {
        let address = broker_address(&self.client.image(), &self.cluster, self.node)?;
        let usable = self.connection.take().filter(|(to, it)| *to == address && !it.is_closed());
        let connection = match usable {
            Some((_, connection)) => connection,
            None => {
                let (env, timeout_ms) = (self.client.env(), self.cluster.connect_timeout_ms);
                let (id, security) = (&self.client_id, &self.cluster.broker_security);
                let connected =
                    NodeConnection::connect_with(env, &address, id, timeout_ms, security);
                connected.await.map_err(|error| error.to_string())?
            }
        };
        let (_, connection) = self.connection.insert((address, connection));
        Ok((connection, self.cluster.request_timeout_ms))
    }
}
