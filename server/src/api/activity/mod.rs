//! What the clients of one shard do, for the console: the topics that they use, and how they are denied and throttled.
//!
//! A connection remembers the entry of its client, so a request costs a comparison of its client id and a search among topic IDs.
//! No client displaces another one. Instead, the clients of one principal and host get no more rows once they have three times as many
//! as are free, which leaves room for others. Rows expire, and sooner where they are scarce.

mod rows;
#[cfg(test)]
mod tests;
mod usage;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use millrace_console::report::Client;
use millrace_formats::types::{Nanos, ShardId, TopicId};
pub use rows::{Denied, Occurrences, Rows, Throttled};
pub use usage::{Batch, Role, Slowest, Usage};

use crate::api::{Peer, RequestContext};
use crate::metrics::SentRecords;
use crate::metrics::sockets::Census;
use crate::stages::{CompletedRequest, MainTopic};

/// Shards divide this number, unless that leaves one fewer than the minimum. A client takes one row, and one for each topic, denial and throttle.
const ROWS_MAX: usize = 32_768;
const SHARD_ROWS_MIN: usize = 4_096;
/// How many times as many rows as are free one principal and host may have.
const SHARE_OF_FREE: usize = 3;
/// Longer than the name of a topic.
const TEXT_BYTES_MAX: usize = 255;
const SOFTWARE_BYTES_MAX: usize = 64;
const KEPT_MS: u64 = 60 * 60 * 1000;
const KEPT_IF_SCARCE_MS: u64 = 60 * 1000;
/// How often rows expire, and how long a connection without an entry waits until it asks again.
const EXPIRY_INTERVAL_MS: u64 = 30 * 1000;
const SLICE_ROWS: usize = 512;

/// The part of a client's text that is kept.
pub fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

/// What a connection remembers.
#[derive(Debug, Default)]
pub struct ConnectionActivity {
    /// Its name and version.
    software: RefCell<[Box<str>; 2]>,
    /// Counts the connection in the metrics of its software.
    pub(super) software_census: RefCell<Option<Census>>,
    entry: RefCell<Weak<Entry>>,
    refused_until: Cell<Nanos>,
    main_topic: Cell<Option<MainTopic>>,
}

impl ConnectionActivity {
    /// Takes the main topic of the request that has just been counted.
    pub fn take_main_topic(&self) -> Option<MainTopic> {
        self.main_topic.take()
    }
}

/// A client, which can have several connections.
#[derive(Debug)]
pub struct Entry {
    client: Arc<Client>,
    /// The number of rows of all clients with this principal and host.
    owned: Rc<Cell<usize>>,
    rows: RefCell<Rows>,
}

/// The recording of one shard.
#[derive(Debug, Default)]
pub struct Activity {
    /// 0 if nothing is recorded.
    rows_max: usize,
    rows: Cell<usize>,
    entries: RefCell<BTreeMap<Arc<Client>, Rc<Entry>>>,
    /// Also by clients without an entry.
    produced: RefCell<BTreeMap<TopicId, SentRecords>>,
    requests: Cell<u64>,
    incomplete_until: Cell<Nanos>,
    next_expiry: Cell<Nanos>,
}

impl Activity {
    /// The recording of one of `shards`. The default records nothing.
    pub fn new(shards: ShardId) -> Self {
        let rows_max =
            ROWS_MAX.checked_div(shards.into()).map_or(0, |rows| rows.max(SHARD_ROWS_MIN));
        Self { rows_max, ..Self::default() }
    }

    /// Whether anything is recorded.
    pub const fn is_on(&self) -> bool {
        self.rows_max > 0
    }

    /// Whether a row was refused recently.
    pub fn is_incomplete(&self, now: Nanos) -> bool {
        now < self.incomplete_until.get()
    }

    /// Remembers the name and version of the software of a connection.
    pub fn set_software(&self, peer: &Peer, software: [&str; 2]) {
        if self.is_on() && !software[0].is_empty() {
            let kept =
                software.map(|text| text[..text.floor_char_boundary(SOFTWARE_BYTES_MAX)].into());
            peer.activity.software.replace(kept);
            peer.activity.entry.take();
        }
    }

    /// The entry of the sender of a request, unless there is no room for it.
    pub fn sender(&self, context: &RequestContext, now: Nanos) -> Option<Rc<Entry>> {
        let (peer, own) = (&context.peer, &context.peer.activity);
        if !self.is_on() || now < own.refused_until.get() {
            return None;
        }
        let sent = context.header.client_id.as_ref().map_or(&[][..], |id| id.as_bytes());
        let is_same = |id: &str| id.as_bytes() == sent || id == truncated(context.client_id());
        if let Some(entry) = own.entry.borrow().upgrade().filter(|it| is_same(&it.client.client_id))
        {
            return Some(entry);
        }
        let [software_name, software_version] = own.software.borrow().clone().map(String::from);
        let client = Client {
            principal: format!("User:{}", truncated(&peer.principal().name)),
            host: peer.address.map(|it| it.ip().to_canonical().to_string()).unwrap_or_default(),
            client_id: truncated(context.client_id()).to_owned(),
            software_name,
            software_version,
        };
        let entry = self.entry(client, now);
        own.entry.replace(entry.as_ref().map(Rc::downgrade).unwrap_or_default());
        if entry.is_none() {
            own.refused_until.set(now.plus_ms(EXPIRY_INTERVAL_MS));
        }
        entry
    }

    /// The entry for connections that have sent nothing yet.
    pub fn host(&self, address: IpAddr, now: Nanos) -> Option<Rc<Entry>> {
        let host = self.is_on().then(|| address.to_string())?;
        self.entry(Client { host, ..Client::default() }, now)
    }

    fn entry(&self, client: Client, now: Nanos) -> Option<Rc<Entry>> {
        let mut entries = self.entries.borrow_mut();
        if let Some(entry) = entries.get(&client) {
            return Some(Rc::clone(entry));
        }
        let first = Client {
            principal: client.principal.clone(),
            host: client.host.clone(),
            ..Client::default()
        };
        let next = entries.range::<Client, _>((Bound::Included(&first), Bound::Unbounded)).next();
        let sibling =
            next.filter(|(it, _)| it.principal == first.principal && it.host == first.host);
        let owned = sibling.map(|(_, entry)| Rc::clone(&entry.owned)).unwrap_or_default();
        self.take_row(&owned, true, now)?;
        let entry = Rc::new(Entry { client: Arc::new(client), owned, rows: RefCell::default() });
        entries.insert(Arc::clone(&entry.client), Rc::clone(&entry));
        Some(entry)
    }

    fn rows_allowed(&self) -> usize {
        (self.rows_max - self.rows.get()) * SHARE_OF_FREE
    }

    fn take_row(&self, owned: &Cell<usize>, fits_entry: bool, now: Nanos) -> Option<()> {
        if !fits_entry || owned.get() >= self.rows_allowed() {
            self.incomplete_until.set(now.plus_ms(KEPT_IF_SCARCE_MS));
            return None;
        }
        owned.set(owned.get() + 1);
        self.rows.set(self.rows.get() + 1);
        Some(())
    }

    /// Begins to count the partitions of a request, if anything is recorded.
    pub fn request<'a>(
        &'a self,
        context: &'a RequestContext,
        role: Role,
        now: impl FnOnce() -> Nanos,
    ) -> Option<Tally<'a>> {
        let now = self.is_on().then(now)?;
        self.requests.set(self.requests.get() + 1);
        let connection = &context.peer.activity;
        connection.main_topic.set(None);
        Some(Tally { activity: self, connection, entry: self.sender(context, now), role, now })
    }

    /// What clients have written since the start. Forgets topics that do not exist any more.
    pub fn produced(&self, exists: &dyn Fn(TopicId) -> bool) -> BTreeMap<TopicId, SentRecords> {
        let mut produced = self.produced.borrow_mut();
        produced.retain(|topic, _| exists(*topic));
        produced.clone()
    }

    /// Whether it is time to call [`Self::visit_slice`] for all entries. The caller then has to.
    pub fn begin_expiry(&self, now: Nanos) -> bool {
        let is_due = now >= self.next_expiry.get();
        if is_due {
            self.next_expiry.set(now.plus_ms(EXPIRY_INTERVAL_MS));
        }
        is_due
    }

    /// Drops the expired rows of some clients after `after`, and visits their other rows. Returns where the next slice continues.
    pub fn visit_slice(
        &self,
        after: Option<&Client>,
        now: Nanos,
        visit: &mut dyn FnMut(&Arc<Client>, &Rows),
    ) -> Option<Arc<Client>> {
        let mut entries = self.entries.borrow_mut();
        let (mut visited, mut emptied, mut next) = (0, Vec::new(), None);
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        for (client, entry) in entries.range::<Client, _>((start, Bound::Unbounded)) {
            let mut rows = entry.rows.borrow_mut();
            let before = 1 + rows.count();
            let is_scarce = entry.owned.get() * 2 >= self.rows_allowed();
            rows.expire(now, if is_scarce { KEPT_IF_SCARCE_MS } else { KEPT_MS });
            let left = if rows.count() == 0 { 0 } else { 1 + rows.count() };
            entry.owned.set(entry.owned.get() - (before - left));
            self.rows.set(self.rows.get() - (before - left));
            match left {
                0 => emptied.push(Arc::clone(client)),
                _ => visit(client, &rows),
            }
            visited += before;
            if visited >= SLICE_ROWS {
                next = Some(Arc::clone(client));
                break;
            }
        }
        for client in emptied {
            entries.remove(&*client);
        }
        next
    }
}

/// Keeps a request whose response was just passed to the socket, if it is the slowest of its client and main topic.
pub fn record_response(peer: &Peer, request: &CompletedRequest, now: Nanos) {
    let (topic, role) = match request {
        CompletedRequest::Produce(trace) => (trace.topic, Role::Producer),
        CompletedRequest::Fetch(trace) => (trace.topic, Role::Consumer),
    };
    let Some(topic) = topic else { return };
    let Some(entry) = peer.activity.entry.borrow().upgrade() else { return };
    let mut rows = entry.rows.borrow_mut();
    if let Ok(at) = rows.position(topic.id, role) {
        let stages = request.stage_durations(now);
        rows.topics[at].keep_if_slowest(Slowest { responded: now, stages, bytes: topic.bytes });
    }
}

/// Counts the partitions of one request. It must not be held while the shard does other work.
pub struct Tally<'a> {
    activity: &'a Activity,
    connection: &'a ConnectionActivity,
    entry: Option<Rc<Entry>>,
    role: Role,
    now: Nanos,
}

impl Tally<'_> {
    /// Counts a batch of a producer, with the error code of its partition.
    pub fn add_batch(&self, topic: TopicId, batch: Batch, acks: i16, error: i16) {
        let written = if error == 0 { batch.size() } else { SentRecords::default() };
        let mut produced = self.activity.produced.borrow_mut();
        produced.entry(topic).or_default().add(written);
        self.count(topic, written, error, Some((batch, acks)));
    }

    /// Counts what a consumer gets from a partition.
    pub fn add(&self, topic: TopicId, sent: SentRecords, error: i16) {
        self.count(topic, sent, error, None);
    }

    fn count(&self, topic: TopicId, size: SentRecords, error: i16, batch: Option<(Batch, i16)>) {
        let Some(entry) = &self.entry else { return };
        let mut rows = entry.rows.borrow_mut();
        let take_row = |fits| self.activity.take_row(&entry.owned, fits, self.now);
        let Some(usage) = rows.usage(topic, self.role, self.now, &take_row) else { return };
        let bytes = usage.add(self.activity.requests.get(), size, error, self.now);
        if let Some((batch, acks)) = batch {
            usage.add_batch(batch, acks, error == 0);
        }
        if self.connection.main_topic.get().is_none_or(|main| main.bytes < bytes) {
            self.connection.main_topic.set(Some(MainTopic { id: topic, bytes }));
        }
    }
}
