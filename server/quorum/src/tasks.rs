//! The tasks that do a node's I/O: its clock, its disk, its snapshots and its connections.

use std::rc::Rc;

use futures_lite::future::or;
use millrace_engine::storage::is_full;
use millrace_formats::codec::Message;
use millrace_io::event::Event;
use millrace_metadata::snapshot;
use millrace_protocol::ApiKey;
use millrace_protocol::messages::{DescribeClusterRequest, MillraceQuorumRequest};

use crate::log::EncodedSnapshot;
use crate::node::{KraftRequest, Node};
use crate::peer_protocol::{PeerResponse, encode};
use crate::shared::Shared;
use crate::store::Store;
use crate::{Address, Connection, QuorumSettings, Transport};

/// How often all waiting tasks look at the node, which also drops the wakers of those that have ended.
const WAKE_INTERVAL_TICKS: u64 = 10;
const FULL_DISK_RETRY_MS: u64 = 200;
/// A node that has closed its connection is gone if it does not accept a new one within this many ticks.
const RECONNECT_TICKS: u64 = 3;
/// The slowest link on which large requests arrive in time.
const BYTES_PER_MS_MIN: u64 = 32;
/// A node whose machine vanishes during a request gets no other one for at most this long.
const TRANSFER_MS_MAX: u64 = 60_000;
/// DescribeCluster: describe the controllers.
const CONTROLLERS: i8 = 2;

#[derive(Clone)]
struct Tasks<T> {
    shared: Rc<Shared>,
    transport: T,
    settings: Rc<QuorumSettings>,
}

pub fn spawn(
    shared: &Rc<Shared>,
    store: Store,
    transport: impl Transport,
    settings: Rc<QuorumSettings>,
) {
    let (env, tasks) = (&shared.env, Tasks { shared: Rc::clone(shared), transport, settings });
    env.spawn(tasks.clone().write(store));
    env.spawn(tasks.clone().open_links());
    env.spawn(tasks.clone().tick());
    env.spawn(tasks.clone().take_snapshots());
    env.spawn(tasks.follow_kafka());
}

impl<T: Transport> Tasks<T> {
    /// Ticks that a pause has swallowed are not made up for: the others may have paused too.
    async fn tick(self) {
        for tick in 1_u64.. {
            self.shared.with(Node::tick);
            if tick.is_multiple_of(WAKE_INTERVAL_TICKS) {
                self.shared.wake_all();
            }
            self.shared.sleep(self.settings.tick_ms()).await;
        }
    }

    async fn write(self, mut store: Store) {
        loop {
            let Some((job, count)) = self.shared.with(|node| node.jobs.pop()) else {
                self.shared.has_jobs.wait().await;
                continue;
            };
            let mut is_logged = false;
            while let Err(error) = store.run(&job).await {
                let dir = store.dir().display();
                if !is_full(&error) {
                    let reason = format!(
                        "cannot write the metadata log in {dir}: {error}; repair the disk, and start the node again"
                    );
                    return self.shared.with(|node| node.fail(reason));
                }
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::error!(%dir, %error, "the disk of the metadata log is full, and its reserve is used up: free some space");
                }
                self.shared.with(Node::resign);
                self.shared.sleep(FULL_DISK_RETRY_MS).await;
            }
            self.shared.with(|node| node.on_jobs_completed(count));
        }
    }

    async fn take_snapshots(self) {
        loop {
            let (position, image, quorum) = self.shared.until(Node::take_due_snapshot).await;
            let now_ms = self.shared.env.wall_ms();
            let encoded = self
                .shared
                .env
                .compute_for_client(move || snapshot::write(&image, &quorum, now_ms))
                .await;
            match encoded
                .map_err(|error| error.to_string())
                .and_then(|it| it.map_err(|error| error.to_string()))
            {
                Ok(bytes) => self
                    .shared
                    .with(|node| node.on_snapshot_encoded(EncodedSnapshot { position, bytes })),
                Err(error) => tracing::error!(error, "cannot encode a snapshot of the metadata"),
            }
        }
    }

    async fn open_links(self) {
        loop {
            for (address, wake) in self.shared.with(|node| std::mem::take(&mut node.links.unserved))
            {
                self.shared.env.spawn(self.clone().serve_link(address, wake));
            }
            self.shared.has_links.wait().await;
        }
    }

    /// Sends the requests for one address, one after the other.
    async fn serve_link(self, address: Address, wake: Rc<Event>) {
        let (shared, timeout_ms) = (&self.shared, self.settings.request_timeout_ms);
        let (mut connection, mut has_closed) = (None::<T::Connection>, false);
        loop {
            if !has_closed
                && !shared.with(|node| node.links.get(&address).is_some_and(|link| link.has_work()))
            {
                if shared.with(|node| node.links.close_if_unused(&address, node.clock.monotonic)) {
                    return;
                }
                let closed = async {
                    match &connection {
                        Some(open) => open.closed().await,
                        None => std::future::pending().await,
                    }
                    true
                };
                let woken = async {
                    wake.wait().await;
                    false
                };
                has_closed = or(closed, woken).await;
                continue;
            }
            let is_retry = std::mem::take(&mut has_closed);
            let (started, kept) = (shared.env.now(), connection.take().filter(|_| !is_retry));
            let was_open = kept.is_some();
            let connect_ms =
                if is_retry { RECONNECT_TICKS * self.settings.tick_ms() } else { timeout_ms };
            let exchange = async {
                let open = match kept {
                    Some(open) => open,
                    None => self.transport.connect(&address, connect_ms).await?,
                };
                self.exchange(&address, &open).await.map(|()| open)
            };
            match exchange.await {
                Ok(open) => connection = Some(open),
                // A timeout says nothing about the process.
                Err(_) if was_open && shared.env.now().ms_since(started) < timeout_ms / 2 => {
                    has_closed = true
                }
                Err(reason) => shared.with(|node| node.on_unreachable(&address, reason, is_retry)),
            }
        }
    }

    async fn exchange(&self, address: &Address, connection: &T::Connection) -> Result<(), String> {
        let timeout_ms = self.settings.request_timeout_ms;
        match connection.offered_versions(ApiKey::MillraceQuorum) {
            Some((0, _)) => {
                let payload = encode(&self.shared.with(|node| node.next_request(address)));
                let transfer_ms = (payload.len() as u64 / BYTES_PER_MS_MIN).min(TRANSFER_MS_MAX);
                let timeout_ms = timeout_ms + transfer_ms;
                let response =
                    connection.call(&MillraceQuorumRequest { payload }, timeout_ms).await?;
                let response = PeerResponse::from_bytes(0, response.payload);
                let response = response.map_err(|error| format!("it does not accept this node, which needs ClusterAction: {error}"))?;
                self.shared.with(|node| node.check_responder(address, &response))?;
                self.shared.with(|node| node.on_response(address, response));
                Ok(())
            }
            Some(_) => Err("it runs a newer release of millrace, which cannot form a quorum with this one: upgrade this node".to_owned()),
            None if connection.offered_versions(ApiKey::Vote).is_none() => Err("it is a broker's listener, not a controller's".to_owned()),
            None => match self.shared.with(|node| node.on_kafka(address)) {
                Some(announcement) => connection.call(&announcement, timeout_ms).await.map(drop),
                None => Ok(()),
            },
        }
    }

    async fn follow_kafka(self) {
        let mut connection = None;
        loop {
            self.shared.flushed().await;
            let next = self.shared.with(Node::next_kraft_request);
            connection.take_if(|_| next.is_none());
            let (address, round, request) = match next {
                Some(next) => next,
                None => self.shared.until(Node::next_kraft_request).await,
            };
            let fetched = self.fetch(&mut connection, (&address, round), request).await;
            if let Err(reason) = &fetched {
                self.shared.with(|node| node.on_kraft_failure(&address, reason));
            }
            if fetched != Ok(true) {
                self.shared.sleep(self.settings.tick_ms()).await;
            }
        }
    }

    /// Returns whether the next request should follow at once.
    async fn fetch(
        &self,
        kept: &mut Option<(Address, T::Connection)>,
        source: (&Address, u64),
        request: KraftRequest,
    ) -> Result<bool, String> {
        let (address, timeout_ms) =
            (source.0, self.settings.request_timeout_ms.max(self.settings.leader_timeout_ms));
        let connection = match kept.take().filter(|(at, _)| at == address) {
            Some((_, connection)) => connection,
            None => self.transport.connect(address, timeout_ms).await?,
        };
        let continues = match request {
            KraftRequest::ClusterId => {
                let request =
                    DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
                let response = connection.call(&request, timeout_ms).await?;
                let is_valid =
                    self.shared.with(|node| node.check_kraft_error(address, response.error_code));
                self.shared.with(|node| {
                    node.on_kraft_cluster_id(if is_valid { &response.cluster_id } else { "" })
                });
                false
            }
            KraftRequest::Log(request) => {
                let response = connection.call(&request, timeout_ms).await?;
                self.shared.with(|node| node.on_kraft_records(source, response))
            }
            KraftRequest::Snapshot(request) => {
                let response = connection.call(&request, timeout_ms).await?;
                self.shared.with(|node| node.on_kraft_snapshot(source, response))
            }
        };
        *kept = Some((address.clone(), connection));
        Ok(continues)
    }
}
