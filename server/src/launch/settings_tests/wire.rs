//! A client of a simulated broker that uses the simulated network, so that its connection has stages, limits and timers.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use millrace_formats::codec::{Message, Reader};
use millrace_io::Env;
use millrace_io::EnvStream;
use millrace_io::network::StreamSocket;

use crate::api::simulated_broker::Client;
use crate::memory_budget::{MemoryBudget, Reservation};
use crate::net::listener::{Acceptor, ConnectionLimits, ConnectionQuotas};
use crate::protocol::frame::{request_frame, split_frame};
use crate::protocol::header::get_response_header;
use crate::protocol::messages::Request;

pub(super) const ADDRESS: &str = "127.0.0.1:9092";

fn address() -> SocketAddr {
    ADDRESS.parse().unwrap()
}

impl Client {
    /// Opens the first listener of the configuration at [`ADDRESS`]. Returns the memory of its requests.
    pub(super) async fn listen(&self) -> MemoryBudget {
        let config = Arc::clone(&self.broker.config);
        let limits = Arc::new(ConnectionLimits::resolve(&config.network));
        let request_memory = MemoryBudget::new(1 << 20);
        let acceptor = Rc::new(Acceptor {
            node: self.service(),
            request_memory: request_memory.clone(),
            quotas: Arc::new(ConnectionQuotas::new(u32::MAX)),
            limits: RefCell::new((Arc::clone(&config), limits)),
        });
        acceptor.listen(&config.listeners[0].name, address()).await.unwrap();
        request_memory
    }

    /// Like [`Self::listen`], but takes all memory for the requests of clients.
    pub(super) async fn listen_without_memory(&self) -> [Reservation; 4] {
        let others = &self.broker.frame_budgets;
        [&self.listen().await, &others.growing, &others.arrived, &others.oversize].map(|budget| {
            let mut all = budget.reservation();
            assert!(all.try_resize(budget.max() + 1));
            all
        })
    }

    pub(super) async fn connect(&self) -> Wire {
        Wire::connect(self.broker.client.env()).await
    }
}

/// A connection. Its methods return `None` if the broker has closed it.
pub(super) struct Wire {
    pub(super) stream: EnvStream,
    received: BytesMut,
}

impl Wire {
    pub(super) async fn connect(env: &Env) -> Self {
        Self { stream: env.connect(address()).await.unwrap(), received: BytesMut::new() }
    }

    pub(super) async fn send(&self, bytes: impl Into<Bytes>) {
        drop(self.stream.send(vec![bytes.into()]).await);
    }

    pub(super) async fn receive(&mut self) -> Option<Bytes> {
        loop {
            if let Some(frame) = split_frame(&mut self.received, usize::MAX).unwrap() {
                return Some(frame);
            }
            let more = self.stream.recv_up_to(u32::MAX).await.ok().filter(|it| !it.is_empty())?;
            self.received.extend_from_slice(&more);
        }
    }

    pub(super) async fn call<R: Request>(&mut self, request: &R) -> Option<R::Response> {
        self.call_version(request, R::API.spec().max).await
    }

    pub(super) async fn call_version<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        self.send(request_frame(request, version, 7, None).unwrap().into_bytes()).await;
        let mut reader = Reader::trusted(self.receive().await?);
        assert_eq!(get_response_header(R::API, version, &mut reader), Ok(7));
        Some(R::Response::decode(version, &mut reader).unwrap())
    }
}
