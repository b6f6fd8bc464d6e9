//! The memory of the frame that a connection is receiving.
//!
//! Produce requests hold their memory until followers have fetched and coordinators have verified their transactions. The requests of
//! other brokers therefore take memory from a reserve if they would have to wait.

use std::pin::pin;

use futures_lite::future::poll_once;
use millrace_engine::io::Env;
use millrace_engine::io::network::StreamSocket;

use super::connection::Connection;
use super::disconnect::CloseReason;
use crate::api::ResponseFuture;
use crate::config::quotas::protected_listener;
use crate::event::race;
use crate::limits::MEMORY_WAIT_MS;
use crate::memory_budget::Reservation;
use crate::protocol::ApiKey;

/// The requests between brokers that can be large, and that producers wait for.
const RESERVE_APIS: [ApiKey; 4] = [
    ApiKey::Fetch,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::AddPartitionsToTxn,
    ApiKey::WriteTxnMarkers,
];

/// The requests to a controller that can be large, and that elections and producers wait for.
const CONTROLLER_RESERVE_APIS: [ApiKey; 2] = [ApiKey::MillraceQuorum, ApiKey::AlterPartition];

pub(super) struct FrameMemory {
    /// The part from the memory for all requests.
    pub(super) shared: Reservation,
    /// The part from the reserve for other brokers.
    pub(super) reserve: Reservation,
}

impl FrameMemory {
    pub(super) const fn bytes(&self) -> usize {
        self.shared.bytes() + self.reserve.bytes()
    }

    /// Makes a request hold the part from the reserve until it has completed.
    pub(super) fn lend_reserve(&mut self, response: ResponseFuture) -> ResponseFuture {
        if self.reserve.bytes() == 0 {
            return response;
        }
        let mut memory = self.reserve.budget().reservation();
        self.reserve.transfer(&mut memory, usize::MAX);
        Box::pin(async move {
            let _memory = memory;
            response.await
        })
    }
}

impl<E: Env, S: StreamSocket> Connection<E, S> {
    /// Waits until a frame with this API key has at least `bytes`. The reserve gives all that is missing of `frame_bytes` at once,
    /// so that no frame waits for it while it holds some.
    pub(super) async fn reserve(
        &self,
        memory: &mut FrameMemory,
        bytes: usize,
        frame_bytes: usize,
        api_key: Option<[u8; 2]>,
    ) -> Result<(), CloseReason> {
        let missing = bytes.saturating_sub(memory.bytes());
        if missing == 0 {
            return Ok(());
        }
        let rest = frame_bytes.saturating_sub(memory.bytes());
        let mut shared = pin!(memory.shared.reserve(missing));
        // Memory is nearly always free, so the first attempt does without a timer.
        if poll_once(shared.as_mut()).await.is_some() {
            return Ok(());
        }
        let deadline = self.now().plus_ms(MEMORY_WAIT_MS);
        let reserved = async {
            if self.may_use_reserve(api_key) {
                race(shared, memory.reserve.reserve(rest)).await;
            } else {
                shared.await;
            }
            Ok(())
        };
        let timeout = async {
            self.broker.client.env().sleep_until(deadline).await;
            Err(CloseReason::MemoryTimeout)
        };
        race(reserved, timeout).await
    }

    /// Only the decoded request shows whether it comes from a broker, so the listener and the principal decide.
    fn may_use_reserve(&self, api_key: Option<[u8; 2]>) -> bool {
        let is_one_of =
            |apis: &[ApiKey]| apis.iter().any(|api| Some(api.code().to_be_bytes()) == api_key);
        let is_urgent = if self.broker.controller.is_some() {
            is_one_of(&CONTROLLER_RESERVE_APIS)
        } else {
            is_one_of(&RESERVE_APIS)
                && protected_listener(&self.broker.config)
                    .is_none_or(|it| it == &*self.peer.listener)
        };
        is_urgent && self.broker.may_act_as_broker(&self.peer)
    }
}
