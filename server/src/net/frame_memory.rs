//! The memory of the frame that a connection is receiving.
//!
//! A frame takes all of its memory from the main budget at once, so no frame waits there while it holds some, and frames cannot block
//! each other. Three more budgets keep slow senders from blocking it:
//! * `growing` has the buffer of a large frame until a quarter has arrived. A frame that has to wait there also asks for all of its memory.
//! * `oversize` replaces the main budget for a frame that would take more than half of it.
//! * `arrived` is an alternative for frames that no longer depend on their senders. So is the slot of the shard for frames of a usual size.
//!
//! Produce requests hold their memory until followers have fetched and coordinators have verified their transactions. The requests of
//! other brokers therefore take memory from a reserve if they would have to wait.

use std::future::pending;

use millrace_formats::codec::names_budget;
use millrace_io::event::race;
use millrace_io::network::StreamSocket;

use super::connection::Connection;
use super::disconnect::CloseReason;
use crate::api::ResponseFuture;
use crate::limits::{ACK_POLL_INTERVAL_MS, MEMORY_WAIT_MS, SETTLED_MS};
use crate::memory_budget::{MemoryBudget, Reservation};
use crate::protocol::ApiKey;

/// The largest frame for the slot of a shard: the default request size of clients, with headers.
const USUAL_FRAME_BYTES_MAX: usize = (1024 + 64) * 1024;

/// These requests are large because of opaque bytes or partitions, and may wait for other requests or for a long time.
const WITHOUT_MANY_NAMES: [ApiKey; 7] = [
    ApiKey::Fetch,
    ApiKey::ShareFetch,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
    ApiKey::SaslAuthenticate,
    ApiKey::MillraceQuorum,
    ApiKey::MillraceConsole,
];

/// At most one of the reservations has memory.
pub(super) struct FrameMemory {
    main: Reservation,
    growing: Reservation,
    /// The whole frame, from another budget.
    other: Option<Reservation>,
}

/// A frame that needs memory.
#[derive(Clone, Copy)]
pub(super) struct FrameNeed {
    /// What its buffer needs now.
    pub(super) bytes: usize,
    pub(super) frame_bytes: usize,
    pub(super) received_bytes: usize,
    pub(super) api_key: Option<[u8; 2]>,
}

impl FrameMemory {
    pub(super) const fn new(main: Reservation, growing: Reservation) -> Self {
        Self { main, growing, other: None }
    }

    fn held(&self) -> &Reservation {
        let own = if self.growing.bytes() > 0 { &self.growing } else { &self.main };
        self.other.as_ref().unwrap_or(own)
    }

    pub(super) fn bytes(&self) -> usize {
        self.held().bytes()
    }

    pub(super) fn budget(&self) -> &MemoryBudget {
        self.held().budget()
    }

    pub(super) fn release(&mut self) {
        self.main.release(usize::MAX);
        self.growing.release(usize::MAX);
        self.other = None;
    }

    /// Moves up to `bytes` of the main budget to the requests in progress, and returns how many.
    pub(super) fn transfer(&mut self, requests: &mut Reservation, bytes: usize) -> usize {
        let bytes = bytes.min(self.main.bytes());
        self.main.transfer(requests, bytes);
        bytes
    }

    /// Makes a request hold the memory from another budget until it has completed, and releases the rest.
    pub(super) fn lend(&mut self, response: ResponseFuture) -> ResponseFuture {
        let other = self.other.take();
        self.release();
        let Some(other) = other else { return response };
        Box::pin(async move {
            let _memory = other;
            response.await
        })
    }
}

/// Waits for memory from a budget, or forever if the frame may not use it.
async fn reserve_if(is_allowed: bool, budget: &MemoryBudget, bytes: usize) -> Option<Reservation> {
    let mut memory = budget.reservation();
    grow_if(is_allowed, &mut memory, bytes).await;
    Some(memory)
}

async fn grow_if(is_allowed: bool, memory: &mut Reservation, bytes: usize) {
    if is_allowed { memory.reserve(bytes - memory.bytes()).await } else { pending().await }
}

impl<S: StreamSocket> Connection<S> {
    /// Waits until a frame has the memory that it needs now, or all of its memory.
    pub(super) async fn reserve(
        &self,
        memory: &mut FrameMemory,
        need: FrameNeed,
    ) -> Result<(), CloseReason> {
        let is_whole = need.bytes == need.frame_bytes;
        let is_oversize = need.frame_bytes > memory.main.budget().max() / 2;
        // A request may wait long for its followers, and must not keep the only place for an oversize frame meanwhile.
        if is_oversize
            && need.received_bytes == need.frame_bytes
            && need.bytes <= memory.main.budget().free()
            && memory.other.is_some()
            && memory.main.try_resize(need.bytes)
        {
            memory.other = None;
        }
        // A request must not keep memory that growing frames wait for.
        if need.bytes <= memory.bytes() && !(is_whole && memory.growing.bytes() > 0) {
            return Ok(());
        }
        if !(is_whole && !is_oversize && memory.main.try_resize(need.bytes)) {
            Box::pin(self.reserve_from_any(memory, need, is_oversize)).await?;
        }
        if is_whole || memory.growing.bytes() < need.bytes {
            memory.growing.release(usize::MAX);
        }
        Ok(())
    }

    /// Waits for the memory that the names in a frame may take once they are decoded. Other brokers do not wait, because the
    /// requests that hold this memory may depend on them.
    pub(super) async fn reserve_names(
        &self,
        frame_bytes: usize,
        api_key: Option<[u8; 2]>,
    ) -> Option<Reservation> {
        let api = ApiKey::from_code(i16::from_be_bytes(api_key?))?;
        if WITHOUT_MANY_NAMES.contains(&api) || self.node.may_use_reserve(&self.peer, api_key) {
            return None;
        }
        let bytes = names_budget(frame_bytes);
        reserve_if(true, self.node.frame_budgets.names.of(bytes), bytes).await
    }

    /// Takes the memory from the first budget that has it.
    async fn reserve_from_any(
        &self,
        memory: &mut FrameMemory,
        FrameNeed { bytes, frame_bytes, received_bytes, api_key }: FrameNeed,
        is_oversize: bool,
    ) -> Result<(), CloseReason> {
        let _waiting = self.node.metrics.sockets.waiting.clone();
        let (budgets, main) = (&self.node.frame_budgets, memory.main.budget().clone());
        let usual = async {
            let may_grow = bytes < frame_bytes && bytes <= budgets.growing.max();
            let step = grow_if(may_grow, &mut memory.growing, bytes);
            race(step, grow_if(!is_oversize, &mut memory.main, frame_bytes)).await;
            None
        };
        let oversize = reserve_if(is_oversize, &budgets.oversize, frame_bytes);
        // These are only evaluated if the frame has to wait.
        let alternatives = async {
            let reserve = &self.node.request_reserve;
            let is_urgent = self.node.may_use_reserve(&self.peer, api_key);
            let reserve = reserve_if(is_urgent, reserve, frame_bytes);
            race(reserve, self.bypass(&main, frame_bytes, received_bytes)).await
        };
        let reserved = async { Ok(race(usual, race(oversize, alternatives)).await) };
        let timeout = async {
            self.await_standstill(if is_oversize { &budgets.oversize } else { &main }).await;
            CloseReason::MemoryTimeout
        };
        let failure = async { Err(race(timeout, self.keep_place(api_key)).await) };
        memory.other = race(reserved, failure).await?;
        Ok(())
    }

    /// Finds other memory for a frame that waits for `main`. A connection gets it for one request at a time, because its requests may
    /// wait for a stalled disk.
    async fn bypass(
        &self,
        main: &MemoryBudget,
        frame_bytes: usize,
        received_bytes: usize,
    ) -> Option<Reservation> {
        while !self.session.borrow().is_idle() {
            self.progress.wait().await;
        }
        let arrived = async {
            let budget = &self.node.frame_budgets.arrived;
            let fits = frame_bytes <= budget.max();
            while fits && received_bytes + self.stream.unread_bytes().unwrap_or(0) < frame_bytes {
                self.node.client.env().sleep_until(self.now().plus_ms(ACK_POLL_INTERVAL_MS)).await;
            }
            reserve_if(fits, budget, frame_bytes).await
        };
        let Some(slot) = main.own_slot(frame_bytes) else { return arrived.await };
        race(arrived, reserve_if(frame_bytes <= USUAL_FRAME_BYTES_MAX, slot, frame_bytes)).await
    }

    /// Holds a place among the waiting connections. Returns if there is none, once a disconnect is harmless: a client sends again what it
    /// has no response for, so it must have had time to read all of them.
    async fn keep_place(&self, api_key: Option<[u8; 2]>) -> CloseReason {
        while !self.node.may_use_reserve(&self.peer, api_key) {
            match self.buffers.begin_wait() {
                Ok(_place) => pending().await,
                Err(reason) if self.is_settled() => return reason,
                Err(_) => self.node.client.env().sleep_until(self.now().plus_ms(SETTLED_MS)).await,
            }
        }
        pending().await
    }

    /// Returns when the queue of a budget has stopped moving.
    async fn await_standstill(&self, budget: &MemoryBudget) {
        loop {
            let served = budget.served_count();
            self.node.client.env().sleep_until(self.now().plus_ms(MEMORY_WAIT_MS)).await;
            if budget.served_count() == served {
                return;
            }
        }
    }
}
