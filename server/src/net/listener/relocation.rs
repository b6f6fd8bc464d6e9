//! Moves a connection to a shard that it uses, between two requests. The client notices nothing.

use std::io;
use std::rc::{Rc, Weak};

use millrace_formats::types::ShardId;
use millrace_io::EnvStream;

use super::{Acceptor, ConnectionPermit};
use crate::api::{Peer, tell_shard};
use crate::net::connection::ConnectionState;
use crate::net::disconnect::CloseReason;
use crate::tls_stream::{TlsSession, TlsStream};

/// What a connection has besides its stream.
pub(super) struct Established {
    pub peer: Rc<Peer>,
    pub permit: ConnectionPermit,
    pub connection: ConnectionState,
}

impl Acceptor {
    /// Serves a connection without TLS until it ends or moves.
    pub(super) async fn run_plain(&self, stream: EnvStream, mut state: Established) {
        if let Some((to, stream)) = self.run(stream, &mut state).await {
            self.relocate(to, Ok((stream, None)), state);
        }
    }

    /// The same with TLS.
    pub(super) async fn run_tls(&self, stream: TlsStream<EnvStream>, mut state: Established) {
        if let Some((to, stream)) = self.run(stream, &mut state).await {
            self.relocate(to, stream.into_parts().map(|(stream, tls)| (stream, Some(tls))), state);
        }
    }

    fn relocate(
        &self,
        to: ShardId,
        parts: io::Result<(EnvStream, Option<TlsSession>)>,
        state: Established,
    ) {
        let Established { peer, permit, connection } = state;
        let broker = self.node.broker().expect("only brokers move connections");
        let env = broker.client.env();
        let (socket, tls) = match parts.and_then(|(stream, tls)| Ok((env.detach(stream)?, tls))) {
            Ok(detached) => detached,
            Err(error) => {
                self.node.close_sessions(&peer);
                return self.record_end(&peer, &CloseReason::Io(error));
            }
        };
        broker.metrics.connection_left(&peer.listener);
        let identity = peer.identity();
        tell_shard(broker, to, move |broker| {
            let env = broker.client.env();
            let stream = env.attach(socket);
            let acceptor = broker.acceptor.get().and_then(Weak::upgrade);
            let Some(Ok(acceptor)) = acceptor.map(Rc::downcast::<Self>) else { return };
            let state =
                Established { peer: Rc::new(identity.into_peer(broker)), permit, connection };
            broker.metrics.connection_arrived(&state.peer.listener);
            match tls {
                None => env.spawn(async move { acceptor.run_plain(stream, state).await }),
                Some(tls) => {
                    let stream = TlsStream::from_parts(env, stream, tls);
                    env.spawn(async move { acceptor.run_tls(stream, state).await });
                }
            }
        });
    }
}
