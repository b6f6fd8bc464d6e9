//! What a node has to send to each address, and what it has found there.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use millrace_base::limits::QUORUM_REQUEST_BYTES;
use millrace_formats::types::Nanos;
use millrace_io::event::Event;

use crate::Address;
use crate::log::EncodedSnapshot;
use crate::peer_protocol::{PeerRequest, RaftMessage, SnapshotPart};
use crate::voters::PeerId;

/// The consensus protocol repeats what is dropped beyond this.
const MESSAGES_MAX: usize = 1024;
const LINKS_MAX: usize = 256;
const IDLE_MS: u64 = 30_000;

/// What was last found at an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// No usable answer, with the reason.
    Nothing(String),
    Kafka,
    Millrace(PeerId),
}

#[derive(Debug)]
struct Transfer {
    message: RaftMessage,
    snapshot: EncodedSnapshot,
    position: usize,
}

#[derive(Debug)]
pub struct Link {
    messages: VecDeque<RaftMessage>,
    transfer: Option<Transfer>,
    wants_poll: bool,
    last_used: Nanos,
    pub found: Found,
    /// When the first of the requests failed that have all failed since.
    pub failing_since: Option<Nanos>,
    /// When the last request was sent.
    pub sent: Nanos,
    wake: Rc<Event>,
}

impl Link {
    pub fn has_work(&self) -> bool {
        self.wants_poll || !self.messages.is_empty() || self.transfer.is_some()
    }

    /// Sends at least the node's status.
    pub fn poll(&mut self) {
        self.wants_poll = true;
        self.wake.raise();
    }

    pub fn send(&mut self, message: RaftMessage) {
        if self.messages.len() < MESSAGES_MAX {
            self.messages.push_back(message);
        }
        self.wake.raise();
    }

    /// Returns the receiver of a snapshot that this one replaces.
    pub fn send_snapshot(
        &mut self,
        message: RaftMessage,
        snapshot: EncodedSnapshot,
    ) -> Option<PeerId> {
        self.wake.raise();
        let old = self.transfer.replace(Transfer { message, snapshot, position: 0 });
        old.map(|old| old.message.receiver())
    }

    /// Drops what was to be sent. Returns the receiver of a snapshot among it.
    pub fn discard(&mut self) -> Option<PeerId> {
        self.wants_poll = false;
        self.messages.clear();
        self.transfer.take().map(|transfer| transfer.message.receiver())
    }

    /// The next request, without its sender.
    pub fn take_request(&mut self, now: Nanos) -> PeerRequest {
        (self.wants_poll, self.sent) = (false, now);
        let (mut request, mut bytes) = (PeerRequest::default(), 0);
        while bytes < QUORUM_REQUEST_BYTES.get()
            && let Some(message) = self.messages.pop_front()
        {
            bytes += message.batches.iter().map(|batch| batch.len()).sum::<usize>();
            request.messages.push(message);
        }
        if let Some(Transfer { message, snapshot, position }) = &mut self.transfer {
            let end = snapshot.bytes.len().min(*position + QUORUM_REQUEST_BYTES.get());
            request.snapshot = Some(SnapshotPart {
                message: message.clone(),
                end: snapshot.position.into(),
                size: snapshot.bytes.len() as i64,
                position: *position as i64,
                bytes: snapshot.bytes.slice(*position..end),
            });
            *position = end;
        }
        request
    }

    /// The last request has arrived. Returns the receiver of a snapshot that it has completed.
    pub fn on_delivered(&mut self) -> Option<PeerId> {
        let done = self.transfer.take_if(|it| it.position == it.snapshot.bytes.len());
        done.map(|transfer| transfer.message.receiver())
    }
}

#[derive(Debug, Default)]
pub struct Links {
    all: BTreeMap<Address, Link>,
    /// Links that have no task yet.
    pub unserved: Vec<(Address, Rc<Event>)>,
}

impl Links {
    /// The link to an address, unless there are too many.
    pub fn open(&mut self, address: &Address, now: Nanos) -> Option<&mut Link> {
        if !self.all.contains_key(address) && self.all.len() < LINKS_MAX {
            let wake = Rc::new(Event::default());
            self.unserved.push((address.clone(), wake.clone()));
            let link = Link {
                messages: VecDeque::new(),
                transfer: None,
                wants_poll: false,
                last_used: now,
                found: Found::Nothing("it has not answered yet".to_owned()),
                failing_since: None,
                sent: now,
                wake,
            };
            self.all.insert(address.clone(), link);
        }
        let link = self.all.get_mut(address)?;
        link.last_used = now;
        Some(link)
    }

    pub fn get(&mut self, address: &Address) -> Option<&mut Link> {
        self.all.get_mut(address)
    }

    pub fn found(&self, address: &Address) -> Option<&Found> {
        self.all.get(address).map(|link| &link.found)
    }

    /// Whether a request to this address has been answered or has failed.
    pub fn has_tried(&self, address: &Address) -> bool {
        let is_new =
            |it: &Link| matches!(it.found, Found::Nothing(_)) && it.failing_since.is_none();
        self.all.get(address).is_some_and(|link| !is_new(link))
    }

    pub fn of_kafka(&self) -> Vec<&Address> {
        self.all.iter().filter(|(_, link)| link.found == Found::Kafka).map(|(at, _)| at).collect()
    }

    /// Wakes the tasks of links that have not been used for long.
    pub fn wake_unused(&self, now: Nanos) {
        let unused = self.all.values().filter(|link| now.ms_since(link.last_used) >= IDLE_MS);
        unused.for_each(|link| link.wake.raise());
    }

    /// Removes a link if it has not been used for long. Only its task does this, and then ends.
    pub fn close_if_unused(&mut self, address: &Address, now: Nanos) -> bool {
        let is_unused = |link: &Link| !link.has_work() && now.ms_since(link.last_used) >= IDLE_MS;
        self.all.get(address).is_some_and(is_unused) && self.all.remove(address).is_some()
    }
}
