//! TCP sockets of a simulated machine.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::rc::Rc;
use std::task::{Poll, Waker};

use bytes::{Bytes, BytesMut};

use super::disk::os_error;
use super::oneshot::Oneshot;
use super::wire::{Delivery, Link, Wire};
use crate::network::{SocketOptions, StreamSocket};

/// A send completes when the peer has read all but this many bytes.
const WINDOW_BYTES: u64 = 256 * 1024;
/// One send in this many arrives in two parts.
const SPLIT_ONE_IN: u64 = 8;

/// The network interface of a machine, from one power failure to the next.
pub(super) struct Interface {
    wire: Rc<Wire>,
    address: IpAddr,
    has_power: Cell<bool>,
}

impl Interface {
    pub(super) fn new(wire: Rc<Wire>, address: IpAddr) -> Rc<Self> {
        Rc::new(Self { wire, address, has_power: Cell::new(true) })
    }

    /// Silences all connections, whose peers notice nothing. Returns the interface of the restarted machine.
    pub(super) fn cut_power(&self) -> Rc<Self> {
        self.has_power.set(false);
        Self::new(Rc::clone(&self.wire), self.address)
    }

    pub(super) fn listen(self: &Rc<Self>, address: SocketAddr) -> io::Result<SimListener> {
        if !address.ip().is_unspecified() && address.ip() != self.address {
            return Err(os_error(libc::EADDRNOTAVAIL));
        }
        let port = if address.port() == 0 { self.wire.choose_port() } else { address.port() };
        let backlog = Rc::new(Backlog {
            interface: Rc::clone(self),
            address: SocketAddr::new(self.address, port),
            streams: RefCell::default(),
            acceptor: Cell::default(),
        });
        self.wire.add_listener(backlog.address, &backlog);
        Ok(SimListener(backlog))
    }

    pub(super) async fn connect(self: Rc<Self>, to: SocketAddr) -> io::Result<SimStream> {
        let from = SocketAddr::new(self.address, self.wire.choose_port());
        let link = Link { from: self.address, to: to.ip() };
        let (wire, result) = (Rc::clone(&self.wire), Oneshot::new());
        let reply = Rc::clone(&result);
        wire.send(link, move |delivery| {
            if delivery == Delivery::Lost {
                return;
            }
            let stream =
                self.wire.choose_listener::<Backlog>(to).map(|backlog| backlog.add(&self, from));
            self.wire.send(link.reversed(), move |delivery| {
                if delivery == Delivery::Arrived {
                    reply.set(stream.ok_or_else(|| os_error(libc::ECONNREFUSED)));
                }
            });
        });
        poll_fn(|cx| result.poll(cx)).await
    }
}

fn wake(waker: &Cell<Option<Waker>>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

/// The connections that a listening socket has not accepted yet.
struct Backlog {
    interface: Rc<Interface>,
    address: SocketAddr,
    streams: RefCell<VecDeque<SimStream>>,
    acceptor: Cell<Option<Waker>>,
}

impl Backlog {
    /// Establishes a connection, and returns the end of the client.
    fn add(&self, client: &Rc<Interface>, from: SocketAddr) -> SimStream {
        let (up, down) = (Pipe::new(client, &self.interface), Pipe::new(&self.interface, client));
        let accepted =
            SimStream { peer: from, incoming: Rc::clone(&up), outgoing: Rc::clone(&down) };
        self.streams.borrow_mut().push_back(accepted);
        wake(&self.acceptor);
        SimStream { peer: self.address, incoming: down, outgoing: up }
    }
}

/// A listening socket of a simulated machine.
pub struct SimListener(Rc<Backlog>);

impl SimListener {
    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0.address)
    }

    pub(crate) async fn accept(&self) -> io::Result<SimStream> {
        poll_fn(|cx| {
            let next = self.0.streams.borrow_mut().pop_front();
            self.0.acceptor.set(next.is_none().then(|| cx.waker().clone()));
            next.map_or(Poll::Pending, |stream| Poll::Ready(Ok(stream)))
        })
        .await
    }
}

enum Segment {
    Data(Bytes),
    End,
    Reset,
}

/// One direction of a connection.
struct Pipe {
    sender: Rc<Interface>,
    receiver: Rc<Interface>,
    /// Each packet that arrives delivers the oldest segment, so they keep their order.
    in_flight: RefCell<VecDeque<Segment>>,
    unread: RefCell<VecDeque<Bytes>>,
    sent_bytes: Cell<u64>,
    arrived_bytes: Cell<u64>,
    read_bytes: Cell<u64>,
    /// Whether the sender has shut this direction down.
    is_shut_down: Cell<bool>,
    /// Whether the receiver gets nothing after the unread bytes.
    has_ended: Cell<bool>,
    /// Whether the receiver knows that the connection is reset.
    is_reset: Cell<bool>,
    /// Whether a packet was lost, so that nothing arrives any more.
    is_silent: Cell<bool>,
    reader: Cell<Option<Waker>>,
    writer: Cell<Option<Waker>>,
}

impl Pipe {
    fn new(sender: &Rc<Interface>, receiver: &Rc<Interface>) -> Rc<Self> {
        Rc::new(Self {
            sender: Rc::clone(sender),
            receiver: Rc::clone(receiver),
            in_flight: RefCell::default(),
            unread: RefCell::default(),
            sent_bytes: Cell::default(),
            arrived_bytes: Cell::default(),
            read_bytes: Cell::default(),
            is_shut_down: Cell::default(),
            has_ended: Cell::default(),
            is_reset: Cell::default(),
            is_silent: Cell::default(),
            reader: Cell::default(),
            writer: Cell::default(),
        })
    }

    /// Sends a segment. `back` is the other direction.
    fn transmit(self: &Rc<Self>, back: &Rc<Self>, segment: Segment) {
        self.in_flight.borrow_mut().push_back(segment);
        let link = Link { from: self.sender.address, to: self.receiver.address };
        let (pipe, back) = (Rc::clone(self), Rc::clone(back));
        self.sender.wire.send(link, move |delivery| pipe.deliver(&back, delivery));
    }

    fn deliver(self: &Rc<Self>, back: &Rc<Self>, delivery: Delivery) {
        let segment = self.in_flight.borrow_mut().pop_front().expect("one for each packet");
        let has_power = self.sender.has_power.get() && self.receiver.has_power.get();
        if self.is_silent.get() || delivery == Delivery::Lost || !has_power {
            return self.is_silent.set(true);
        }
        match segment {
            Segment::Data(_) if self.has_ended.get() => back.transmit(self, Segment::Reset),
            Segment::Data(bytes) => {
                self.arrived_bytes.set(self.arrived_bytes.get() + bytes.len() as u64);
                self.unread.borrow_mut().push_back(bytes);
            }
            Segment::End => self.has_ended.set(true),
            Segment::Reset => {
                self.is_reset.set(true);
                wake(&back.writer);
            }
        }
        wake(&self.reader);
    }
}

/// A connection of a simulated machine.
pub struct SimStream {
    peer: SocketAddr,
    incoming: Rc<Pipe>,
    outgoing: Rc<Pipe>,
}

impl SimStream {
    fn stop_sending(&self, last: Segment) {
        if !self.outgoing.is_shut_down.replace(true) {
            self.outgoing.transmit(&self.incoming, last);
        }
        wake(&self.outgoing.writer);
    }

    fn stop_receiving(&self) {
        self.incoming.has_ended.set(true);
        wake(&self.incoming.reader);
    }

    fn check_writable(&self) -> io::Result<()> {
        let is_closed = self.outgoing.is_shut_down.get() || self.incoming.is_reset.get();
        if is_closed { Err(os_error(libc::EPIPE)) } else { Ok(()) }
    }

    async fn receive(&self, len_max: usize) -> io::Result<Bytes> {
        let pipe = &self.incoming;
        poll_fn(|cx| {
            let mut unread = pipe.unread.borrow_mut();
            if let Some(first) = unread.front_mut() {
                let bytes = first.split_to(len_max.min(first.len()));
                if first.is_empty() {
                    unread.pop_front();
                }
                pipe.read_bytes.set(pipe.read_bytes.get() + bytes.len() as u64);
                wake(&pipe.writer);
                Poll::Ready(Ok(bytes))
            } else if pipe.has_ended.get() {
                Poll::Ready(Ok(Bytes::new()))
            } else if pipe.is_reset.get() {
                Poll::Ready(Err(os_error(libc::ECONNRESET)))
            } else {
                pipe.reader.set(Some(cx.waker().clone()));
                Poll::Pending
            }
        })
        .await
    }
}

impl StreamSocket for SimStream {
    type Received = Bytes;

    fn peer_addr(&self) -> Option<SocketAddr> {
        Some(self.peer)
    }

    fn configure(&self, _: SocketOptions) -> io::Result<()> {
        Ok(())
    }

    fn acknowledged_bytes(&self) -> io::Result<u64> {
        let pipe = &self.outgoing;
        Ok(pipe.arrived_bytes.get().min(pipe.read_bytes.get() + WINDOW_BYTES))
    }

    fn arrived_bytes(&self) -> io::Result<u64> {
        Ok(self.incoming.arrived_bytes.get())
    }

    fn is_all_acknowledged(&self) -> io::Result<bool> {
        Ok(self.acknowledged_bytes()? == self.outgoing.sent_bytes.get())
    }

    fn unread_bytes(&self) -> io::Result<usize> {
        Ok(self.incoming.unread.borrow().iter().map(Bytes::len).sum())
    }

    fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        if how != Shutdown::Write {
            self.stop_receiving();
        }
        if how != Shutdown::Read {
            self.stop_sending(Segment::End);
        }
        Ok(())
    }

    fn abort(&self) -> io::Result<()> {
        self.outgoing.in_flight.borrow_mut().iter_mut().for_each(|it| *it = Segment::Reset);
        self.stop_receiving();
        self.stop_sending(Segment::Reset);
        Ok(())
    }

    async fn recv_up_to(&self, len_max: u32) -> io::Result<Bytes> {
        self.receive(len_max as usize).await
    }

    async fn recv_into(
        &self,
        mut bytes: BytesMut,
        len_min: usize,
    ) -> io::Result<(BytesMut, usize)> {
        let spare = bytes.capacity() - bytes.len();
        assert!(spare >= len_min.max(1), "not enough spare capacity");
        let (len_max, mut count) = (if len_min == 0 { spare } else { len_min }, 0);
        while count < len_min.max(1) {
            let received = self.receive(len_max - count).await?;
            if received.is_empty() {
                break;
            }
            bytes.extend_from_slice(&received);
            count += received.len();
        }
        Ok((bytes, count))
    }

    async fn send(&self, parts: Vec<Bytes>) -> io::Result<Vec<Bytes>> {
        self.check_writable()?;
        // The kernel copies the data, too, so the wire holds none of the sender's memory.
        let (pipe, mut bytes) = (&self.outgoing, Bytes::from(parts.concat()));
        pipe.sent_bytes.set(pipe.sent_bytes.get() + bytes.len() as u64);
        let first = {
            let mut prng = pipe.sender.wire.prng.borrow_mut();
            let is_split = prng.one_in(SPLIT_ONE_IN);
            bytes.split_to(if is_split { prng.index(bytes.len() + 1) } else { 0 })
        };
        for part in [first, bytes].into_iter().filter(|part| !part.is_empty()) {
            pipe.transmit(&self.incoming, Segment::Data(part));
        }
        poll_fn(|cx| {
            if pipe.sent_bytes.get() <= pipe.read_bytes.get() + WINDOW_BYTES {
                return Poll::Ready(Ok(Vec::new()));
            }
            self.check_writable()?;
            pipe.writer.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        self.stop_receiving();
        // As in TCP, the peer learns that its data was not read.
        let has_unread = !self.incoming.unread.take().is_empty();
        if has_unread {
            self.outgoing.is_shut_down.set(false);
        }
        self.stop_sending(if has_unread { Segment::Reset } else { Segment::End });
    }
}

thread_local! {
    /// Streams are not `Send`, so they wait here while their number is passed between the simulated threads.
    static DETACHED: RefCell<BTreeMap<u64, SimStream>> = RefCell::default();
}

/// A connection on its way to another shard. Dropping it closes it.
#[derive(Debug)]
pub struct DetachedStream(u64);

impl DetachedStream {
    pub(crate) fn new(stream: SimStream) -> Self {
        DETACHED.with_borrow_mut(|all| {
            let number = all.last_key_value().map_or(0, |(last, _)| last + 1);
            all.insert(number, stream);
            Self(number)
        })
    }

    pub(crate) fn take(&self) -> Option<SimStream> {
        DETACHED.try_with(|all| all.borrow_mut().remove(&self.0)).ok()?
    }
}

impl Drop for DetachedStream {
    fn drop(&mut self) {
        drop(self.take());
    }
}
