//! Drives one connection.
//!
//! Two futures run side by side: one receives requests and starts them, the other one polls them and sends
//! their responses. Others watch for idle connections and for clients that stop reading or sending.
//!
//! Backpressure reaches the client through TCP: nothing is received while a request waits for memory or for
//! earlier requests, and requests are not polled while earlier responses cannot be sent.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::Shutdown;
use std::pin::pin;
use std::rc::Rc;

use bytes::BytesMut;
use millrace_formats::types::{Nanos, ShardId};
use millrace_io::event::{Event, race_woken};
use millrace_io::network::StreamSocket;

use super::disconnect::CloseReason;
use super::frame_memory::{FrameMemory, FrameNeed};
use super::placement::Placement;
use super::session::{NextStep, Session};
use super::slow_sender::SenderWatch;
use super::socket_memory::BufferGrants;
use crate::api::{self, Broker, Peer, Service, activity};
use crate::limits::{
    ACK_POLL_INTERVAL_MS, DIRECT_RECEIVE_BYTES, RESERVE_CONNECTION_MS, SEND_BYTES, SETTLED_MS,
    SILENT_RESERVE_CONNECTION_MS, STALL_CHECK_INTERVAL_MS, STALL_PROGRESS_BYTES_MIN,
    STALL_TIMEOUT_MS,
};
use crate::memory_budget::{MemoryBudget, Reservation, ResponseMemory};
use crate::metrics::AuthenticationResult;
use crate::protocol::ApiKey;
use crate::stages::phases::{OtherRequest, Sends};
use crate::stages::{CompletedRequest, QueueClock};

/// An established connection.
pub struct Connection<S> {
    pub(super) node: Service,
    pub(super) stream: S,
    pub(super) peer: Rc<Peer>,
    pub(super) session: RefCell<Session>,
    /// The memory of requests in progress.
    request_memory: RefCell<Reservation>,
    pub(super) buffers: BufferGrants,
    sender: SenderWatch,
    /// Raised when requests have completed, so that further ones may start.
    pub(super) progress: Event,
    /// When bytes were last received or sent.
    last_progress: Cell<Nanos>,
    last_response: Cell<Option<Nanos>>,
    queue_clock: QueueClock,
    /// Such a request is the only one in progress.
    other_request: Cell<Option<OtherRequest>>,
    is_sending: Cell<bool>,
    is_paused: Cell<bool>,
    /// The response with records that is being sent.
    in_flight: RefCell<Option<InFlightResponse>>,
    /// Raised when a response with records starts to be sent.
    send_started: Event,
    has_sent_records: Cell<bool>,
    /// `None` if the connection cannot move to another shard.
    placement: Option<RefCell<Placement>>,
}

/// What a connection without requests in progress takes to another shard.
#[derive(Default)]
pub(super) struct ConnectionState {
    pub buffers: BufferGrants,
    pub placement: Option<Placement>,
    /// Bytes of requests that have not started.
    pub received: BytesMut,
    pub has_omitted_responses: bool,
    pub has_sent_records: bool,
    pub last_response: Option<Nanos>,
    pub queue_clock: QueueClock,
}

/// A response whose records occupy memory that other clients may need.
struct InFlightResponse {
    started: Nanos,
    memory: Reservation,
}

/// The state of a response at a time when the client was making progress.
struct AckProgress {
    at: Nanos,
    acknowledged: u64,
    /// The counters of the memory budget, which show whether other clients have needed memory since.
    reserve_calls: u64,
    wait_count: u64,
}

impl<S: StreamSocket> Connection<S> {
    /// Creates the state of a new connection. `budget` limits the memory of its requests.
    #[must_use]
    pub fn new(node: Service, stream: S, peer: Rc<Peer>, budget: &MemoryBudget) -> Self {
        let session = RefCell::new(Session::new(node.request_bytes_max()));
        let now = node.client.env().now();
        Self {
            node,
            stream,
            peer,
            session,
            request_memory: RefCell::new(budget.reservation()),
            buffers: BufferGrants::default(),
            sender: SenderWatch::default(),
            progress: Event::default(),
            last_progress: Cell::new(now),
            last_response: Cell::new(None),
            queue_clock: QueueClock::default(),
            other_request: Cell::new(None),
            is_sending: Cell::new(false),
            is_paused: Cell::new(false),
            in_flight: RefCell::default(),
            send_started: Event::default(),
            has_sent_records: Cell::new(false),
            placement: None,
        }
    }

    /// Continues where a connection on another shard has stopped.
    pub(super) fn with_state(mut self, state: ConnectionState) -> Self {
        self.session.get_mut().resume(state.received, state.has_omitted_responses);
        Self {
            buffers: state.buffers,
            placement: state.placement.map(RefCell::new),
            has_sent_records: Cell::new(state.has_sent_records),
            last_response: Cell::new(state.last_response),
            queue_clock: state.queue_clock,
            ..self
        }
    }

    pub(super) fn into_parts(mut self) -> (S, ConnectionState) {
        let state = ConnectionState {
            buffers: self.buffers,
            placement: self.placement.map(RefCell::into_inner),
            received: self.session.get_mut().take_buffer(0).0,
            has_omitted_responses: self.session.get_mut().has_omitted_responses(),
            has_sent_records: self.has_sent_records.get(),
            last_response: self.last_response.get(),
            queue_clock: self.queue_clock,
        };
        (self.stream, state)
    }

    /// Serves the client until the connection ends. `frame_memory` is an empty reservation for the frame that
    /// is being received.
    pub async fn run(&self, frame_memory: Reservation) -> CloseReason {
        // The task is woken often, mostly for one of these futures only.
        let receive = pin!(self.receive(frame_memory));
        let send = pin!(self.send());
        let watch_idleness = pin!(self.watch_idleness());
        let watch_stalled = pin!(self.watch_stalled());
        let watch_sender = pin!(self.sender.run(self.node.client.env(), &self.stream));
        let mut all =
            pin!(race_woken([receive, send, watch_idleness, watch_stalled, watch_sender]));
        let reason = poll_fn(|cx| {
            let Some(placement) = &self.placement else { return all.as_mut().poll(cx) };
            let _of_other_tasks = self.node.client.take_used_shards();
            let poll = all.as_mut().poll(cx);
            placement.borrow_mut().count(self.node.client.take_used_shards());
            poll
        })
        .await;
        self.peer.names.take();
        if !matches!(reason, CloseReason::Relocated(_)) {
            self.node.close_sessions(&self.peer);
        }
        if reason.is_error() && !self.peer.is_authenticated() {
            self.node.metrics.count_authentication(AuthenticationResult::Failed);
        }
        // Shutting down fails if the client has already closed the connection.
        match reason {
            CloseReason::Io(_) | CloseReason::Relocated(_) => {}
            CloseReason::Stalled(_) => drop(self.stream.abort()),
            _ => drop(self.stream.shutdown(Shutdown::Both)),
        }
        reason
    }

    pub(super) fn now(&self) -> Nanos {
        self.node.client.env().now()
    }

    /// Receives and starts requests.
    async fn receive(&self, shared: Reservation) -> CloseReason {
        let mut frame_memory =
            FrameMemory::new(shared, self.node.frame_budgets.growing.reservation());
        loop {
            match self.receive_step(&mut frame_memory).await {
                Ok(()) => {}
                Err(CloseReason::ClosedByClient) => {
                    let is_truncated = self.session.borrow().has_partial_frame();
                    self.node.close_sessions(&self.peer);
                    // The client may still read the responses to earlier requests.
                    self.await_responses().await;
                    return if is_truncated {
                        CloseReason::Truncated
                    } else {
                        CloseReason::ClosedByClient
                    };
                }
                Err(reason) => return reason,
            }
        }
    }

    /// Whether the client knows the outcome of all requests that have started.
    pub(super) fn is_settled(&self) -> bool {
        let session = self.session.borrow();
        session.is_idle()
            && !session.has_omitted_responses()
            && !self.is_sending.get()
            && self.last_response.get().is_none_or(|sent| self.now().ms_since(sent) >= SETTLED_MS)
            && self.stream.is_all_acknowledged().unwrap_or(true)
    }

    /// Waits until the responses to all started requests have been sent.
    pub(super) async fn await_responses(&self) {
        while !self.session.borrow().is_idle() || self.is_sending.get() {
            self.progress.wait().await;
        }
    }

    async fn receive_step(&self, frame_memory: &mut FrameMemory) -> Result<(), CloseReason> {
        if !self.peer.is_authenticated() {
            self.sender.stop();
            frame_memory.release();
            return Box::pin(self.authenticate()).await;
        }
        // A frame that holds memory is completed first, because others may wait for that memory.
        if frame_memory.bytes() == 0
            && let Some(until) = self.peer.take_pause()
        {
            self.is_paused.set(true);
            self.node.client.env().sleep_until(until).await;
            self.is_paused.set(false);
            self.last_progress.set(self.now());
            return Ok(());
        }
        // The socket can move here, because no receive is in progress.
        if frame_memory.bytes() == 0
            && let Some(to) = self.better_shard()
        {
            self.await_responses().await;
            return if self.peer.may_move() { Err(CloseReason::Relocated(to)) } else { Ok(()) };
        }
        let api_key = self.session.borrow().announced_api_key();
        let next = self.session.borrow_mut().next_step()?;
        match next {
            NextStep::Begin { frame, is_pipelined } => {
                if self.node.client.is_stopping() {
                    return Err(CloseReason::BrokerStopping);
                }
                // Produce requests hold their memory until followers have fetched, so fetches and heartbeats must not wait
                // for it. A connection has at most one of those.
                let is_exempt = !is_pipelined && frame.len() < DIRECT_RECEIVE_BYTES;
                let bytes = if is_exempt { 0 } else { frame.len() };
                self.sender.stop();
                let need = FrameNeed { bytes, frame_bytes: bytes, received_bytes: bytes, api_key };
                if !is_exempt || frame_memory.bytes() > 0 {
                    self.reserve(frame_memory, need).await?;
                }
                let bytes = frame_memory.transfer(&mut self.request_memory.borrow_mut(), bytes);
                match self.node.broker() {
                    Some(broker) if is_pipelined => self.pace(broker, bytes),
                    Some(broker) => self.await_acknowledged(&broker.response_memory).await?,
                    None => {}
                }
                if !is_pipelined && !is_exempt {
                    self.peer
                        .names
                        .replace(Box::pin(self.reserve_names(frame.len(), api_key)).await);
                }
                let queued_since = self.queue_clock.queued_since();
                if !is_pipelined
                    && let Some(key) = api_key
                    && let Some(api) = ApiKey::from_code(i16::from_be_bytes(key))
                    && !matches!(api, ApiKey::Fetch | ApiKey::MillraceConsole)
                {
                    self.other_request.set(Some(OtherRequest {
                        api,
                        received: queued_since,
                        started: self.now(),
                    }));
                }
                let response = api::dispatch(&self.node, &self.peer, frame, queued_since)?;
                let response = frame_memory.lend(response);
                self.session.borrow_mut().push(response, bytes, is_pipelined);
            }
            NextStep::Wait => {
                self.sender.stop();
                self.progress.wait().await;
            }
            // The API key decides which memory the frame may use.
            NextStep::ReceiveDirect { frame_bytes } if api_key.is_some() => {
                self.receive_direct(frame_memory, frame_bytes).await?;
            }
            NextStep::Receive | NextStep::ReceiveDirect { .. } => self.receive_copy().await?,
        }
        Ok(())
    }

    #[inline]
    fn better_shard(&self) -> Option<ShardId> {
        let mut placement = self.placement.as_ref()?.borrow_mut();
        let client = &self.node.client;
        placement.better_shard(client.shard(), self.last_progress.get(), &client.signals().loads)
    }

    async fn receive_copy(&self) -> Result<(), CloseReason> {
        let bytes_max = self.session.borrow().receive_bytes_max(self.buffers.is_crowded());
        let received = self.stream.recv_up_to(bytes_max).await?;
        self.record_received(received.len())?;
        if received.len() >= DIRECT_RECEIVE_BYTES {
            self.buffers.on_large_receive(&self.stream);
        }
        self.session
            .borrow_mut()
            .receive_with(&received, |bytes| self.node.frame_buffers.take(bytes));
        Ok(())
    }

    /// Receives a part of a large frame into its own buffer.
    async fn receive_direct(
        &self,
        memory: &mut FrameMemory,
        frame_bytes: usize,
    ) -> Result<(), CloseReason> {
        self.buffers.on_large_receive(&self.stream);
        let received_bytes = self.session.borrow().received_bytes();
        let mut bytes = self.session.borrow().capacity_for(frame_bytes, 0);
        if bytes < frame_bytes {
            let unread = self.stream.unread_bytes()?;
            // A client that only announces a frame gets no memory.
            if received_bytes + unread < DIRECT_RECEIVE_BYTES {
                return self.receive_copy().await;
            }
            bytes = self.session.borrow().capacity_for(frame_bytes, unread);
        }
        if bytes > memory.bytes() {
            self.sender.stop();
            let api_key = self.session.borrow().announced_api_key();
            self.reserve(memory, FrameNeed { bytes, frame_bytes, received_bytes, api_key }).await?;
            self.sender.start(memory.budget().clone());
        }
        let (buffer, len_min) = self.session.borrow_mut().take_buffer(bytes);
        let (buffer, count) = self.stream.recv_into(buffer, len_min).await?;
        self.session.borrow_mut().return_buffer(buffer);
        self.record_received(count)
    }

    /// Counts a Produce request that is about to start, which may begin a pause.
    fn pace(&self, broker: &Broker, bytes: usize) {
        let (now, is_sent_ahead) = (self.last_progress.get(), !self.session.borrow().is_idle());
        let pause = broker.pacer.borrow_mut().record_produce(now, bytes, is_sent_ahead);
        if let Some(pause) = pause {
            self.node.client.env().defer_wake_ups(pause);
        }
    }

    pub(super) fn record_received(&self, count: usize) -> Result<(), CloseReason> {
        if count == 0 {
            return Err(CloseReason::ClosedByClient);
        }
        let now = self.now();
        self.queue_clock.record_received(now);
        self.last_progress.set(now);
        self.node.metrics.count_received(count);
        Ok(())
    }

    /// While memory for responses is scarce, delays the next request until the client has acknowledged all
    /// bytes sent to it. TCP does not report this, so the socket is polled.
    async fn await_acknowledged(&self, memory: &ResponseMemory) -> Result<(), CloseReason> {
        let is_scarce = || {
            !(memory.active_readers().is_mostly_free()
                && memory.unproven_readers().is_mostly_free())
        };
        while self.has_sent_records.get() && is_scarce() && !self.stream.is_all_acknowledged()? {
            if self.node.client.is_stopping() {
                return Err(CloseReason::BrokerStopping);
            }
            let next_poll = self.now().plus_ms(ACK_POLL_INTERVAL_MS);
            self.node.client.env().sleep_until(next_poll).await;
        }
        let is_reading = || {
            memory.active_readers().used() == 0
                || self.stream.is_all_acknowledged().unwrap_or(false)
        };
        self.peer.is_reading.set(self.has_sent_records.get() && is_reading());
        Ok(())
    }

    fn record_completed(&self, broker: &Broker, completed: &[CompletedRequest], now: Nanos) {
        let mut stages = broker.stages.borrow_mut();
        for request in completed {
            stages.record_response(request, now);
            activity::record_response(&self.peer, request, now);
            self.queue_clock.record_completed(request);
        }
    }

    fn record_sent(
        &self,
        completed: &[CompletedRequest],
        other: Option<OtherRequest>,
        sends: &Sends,
    ) {
        let Some(broker) = self.node.broker() else { return };
        let mut stages = broker.stages.borrow_mut();
        for request in completed {
            stages.record_sent(request, sends);
        }
        if let Some(request) = other {
            stages.phases.record_other(request, sends);
        }
    }

    /// Polls requests and sends their responses, several at once if they are ready.
    async fn send(&self) -> CloseReason {
        let mut sends = Sends::default();
        loop {
            let responses =
                poll_fn(|cx| self.session.borrow_mut().poll_responses(cx, SEND_BYTES)).await;
            self.request_memory.borrow_mut().release(responses.request_bytes);
            self.peer.names.take();
            self.is_sending.set(true);
            self.progress.raise();
            if !responses.parts.is_empty() {
                let now = self.now();
                self.last_progress.set(now);
                if let Some(broker) = self.node.broker() {
                    self.record_completed(broker, &responses.completed, now);
                    broker.pacer.borrow_mut().record_responses(responses.bytes);
                }
                if let Some(memory) = responses.memory {
                    self.has_sent_records.set(true);
                    self.in_flight.replace(Some(InFlightResponse { started: now, memory }));
                    self.send_started.raise();
                }
                if responses.bytes >= DIRECT_RECEIVE_BYTES {
                    self.buffers.on_large_send(&self.stream);
                }
                let (other, _sending) =
                    (self.other_request.take(), self.node.metrics.sockets.sending.clone());
                match self.stream.send(responses.parts).await {
                    Ok(list) => self.node.frame_buffers.keep_list(list),
                    Err(error) => return CloseReason::Io(error),
                }
                self.in_flight.take();
                sends = Sends { previous: sends.current, current: now..self.now() };
                self.last_progress.set(sends.current.end);
                self.last_response.set(Some(sends.current.end));
                self.node.metrics.count_sent(responses.bytes);
                self.record_sent(&responses.completed, other, &sends);
            }
            self.is_sending.set(false);
            self.progress.raise();
            if let Some(error) =
                responses.fatal_error.or_else(|| self.peer.authentication_failure())
            {
                return CloseReason::RequestError(error);
            }
        }
    }

    /// Returns when no byte has been received or sent for `connections.max.idle.ms`. Time during which the
    /// client waits for a response or is paused does not count. A connection from the reserve ends sooner.
    async fn watch_idleness(&self) -> CloseReason {
        if self.peer.is_on_reserve.get() && Box::pin(self.outlasts_reserve()).await {
            return api::RequestError::TooManyConnections.into();
        }
        let Some(idle_ms) = self.node.config.network.idle_ms_max else {
            return std::future::pending().await;
        };
        loop {
            let deadline = self.last_progress.get().plus_ms(idle_ms);
            self.node.client.env().sleep_until(deadline).await;
            let is_processing = !self.session.borrow().is_idle() && !self.is_sending.get();
            if is_processing || self.is_paused.get() {
                self.last_progress.set(self.now());
            } else if self.now().ms_since(self.last_progress.get()) >= idle_ms {
                return CloseReason::Idle(idle_ms);
            }
        }
    }

    /// Waits until a connection from the reserve has to end, or has turned out to be that of a broker. It cuts no request short.
    async fn outlasts_reserve(&self) -> bool {
        let (env, accepted) = (self.node.client.env(), self.last_progress.get());
        env.sleep_until(accepted.plus_ms(SILENT_RESERVE_CONNECTION_MS)).await;
        if self.last_progress.get() != accepted {
            env.sleep_until(accepted.plus_ms(RESERVE_CONNECTION_MS)).await;
        }
        while self.peer.is_on_reserve.get()
            && (!self.session.borrow().is_idle() || self.is_sending.get())
        {
            env.sleep_until(self.now().plus_ms(STALL_CHECK_INTERVAL_MS)).await;
        }
        self.peer.is_on_reserve.get()
    }

    /// Returns when the client has stopped reading a response while other clients need its memory.
    async fn watch_stalled(&self) -> CloseReason {
        let started = || self.in_flight.borrow().as_ref().map(|response| response.started);
        loop {
            self.send_started.wait().await;
            while let Some(started) = started() {
                if let Some(stalled_ms) = self.stalled_ms(started).await {
                    return CloseReason::Stalled(stalled_ms);
                }
            }
        }
    }

    /// Periodically checks how much of a response the client has acknowledged. Returns `None` when the response
    /// has been sent, or for how long the client has stalled if the connection must be closed.
    async fn stalled_ms(&self, started: Nanos) -> Option<u64> {
        let mut last: Option<AckProgress> = None;
        loop {
            let next_check = self.now().plus_ms(STALL_CHECK_INTERVAL_MS);
            self.node.client.env().sleep_until(next_check).await;
            let mut response = self.in_flight.borrow_mut();
            let response = response.as_mut().filter(|response| response.started == started)?;
            let budget = response.memory.budget();
            let now = AckProgress {
                at: self.now(),
                // If the socket fails, sending will report it.
                acknowledged: self.stream.acknowledged_bytes().unwrap_or(u64::MAX),
                reserve_calls: budget.reserve_calls(),
                wait_count: budget.wait_count(),
            };
            match &last {
                Some(last)
                    if now.acknowledged
                        < last.acknowledged.saturating_add(STALL_PROGRESS_BYTES_MIN) =>
                {
                    // A very long list fills its budget alone, and its reader would have to begin again after each hiccup.
                    let lists = self.node.broker().map(|it| &it.list_memory.responses);
                    let is_patient = lists.is_some_and(|it| it.is_large(&response.memory));
                    response.memory.set_stalled(!is_patient);
                    if must_disconnect(last, &now, response.memory.budget()) {
                        return Some(now.at.ms_since(last.at));
                    }
                }
                _ => {
                    response.memory.set_stalled(false);
                    last = Some(now);
                }
            }
        }
    }
}

/// Whether other clients need the memory of a response that has stalled since `last`.
fn must_disconnect(last: &AckProgress, now: &AckProgress, budget: &MemoryBudget) -> bool {
    if budget.exceeds_stalled_limit() {
        return budget.has_waiters() || now.reserve_calls != last.reserve_calls;
    }
    let is_needed = budget.has_waiters() || now.wait_count != last.wait_count;
    is_needed && now.at.ms_since(last.at) >= STALL_TIMEOUT_MS
}
