//! TLS streams on the simulated network.

use futures_lite::future::zip;
use millrace_io::Env;
use millrace_io::EnvStream;
use millrace_io::sim::Sim;

use super::*;
use crate::limits::HANDSHAKE_MEMORY_BYTES;
use crate::tls::test_certificates::Authority;

type Stream = TlsStream<EnvStream>;

async fn sockets(env: &Env) -> (EnvStream, EnvStream) {
    let listener = env.listen("127.0.0.1:0".parse().unwrap(), 1).await.unwrap();
    let (client, server) =
        zip(env.connect(listener.local_addr().unwrap()), listener.accept()).await;
    (client.unwrap(), server.unwrap())
}

async fn accept(
    env: &Env,
    socket: EnvStream,
    authority: &Authority,
) -> Result<Stream, HandshakeError> {
    let stores = authority.settings(Some(&authority.issue("localhost", &[])), &[]).load().unwrap();
    TlsStream::accept(env, socket, stores.server_config().unwrap(), &HandshakeBudget::default())
        .await
}

async fn streams(env: &Env, version: &str) -> (Stream, Stream) {
    let (authority, (client, server)) = (Authority::new("ca"), sockets(env).await);
    let stores = authority.settings(None, &[("ssl.enabled.protocols", version)]).load().unwrap();
    let client = TlsStream::connect(env, client, stores.client_config().unwrap(), "localhost");
    let (client, server) = zip(client, accept(env, server, &authority)).await;
    (client.unwrap(), server.unwrap())
}

fn simulate<F: Future<Output = ()> + 'static>(seed: u64, test: impl FnOnce(Env) -> F) {
    let sim = Sim::new(seed);
    sim.run(test(sim.env(0))).unwrap();
}

/// A size between 1 byte and 512 KiB, more often a small one.
fn random_size(env: &Env) -> usize {
    1 + (env.random() % (1 << (env.random() % 20))) as usize
}

/// Sends `data` in random parts, and expects it in random pieces without anything after it.
async fn transfer(env: &Env, from: &Stream, to: &Stream, data: &Bytes) {
    let send = async {
        let mut rest = data.clone();
        while !rest.is_empty() {
            let mut part = |_| rest.split_to((random_size(env) - 1).min(rest.len()));
            from.send([(); 5].map(&mut part).to_vec()).await.unwrap();
            from.session.borrow_mut().tls.refresh_traffic_keys().unwrap_or_default();
        }
    };
    let receive = async {
        let mut received = Vec::new();
        while received.len() < data.len() {
            let size = random_size(env).min(data.len() - received.len());
            let piece = if env.random().is_multiple_of(2) {
                to.recv_up_to(size as u32).await.unwrap()
            } else {
                let (piece, count) =
                    to.recv_into(BytesMut::with_capacity(size), size).await.unwrap();
                assert_eq!(count, size);
                piece
            };
            assert!((1..=size).contains(&piece.len()));
            received.extend_from_slice(&piece);
        }
        assert!(received == *data);
    };
    zip(send, receive).await;
}

#[test]
fn bytes_arrive_in_order_in_both_directions_and_idle_streams_hold_no_block() {
    let data: Bytes = (0..1_500_000_u32).map(|index| (index % 251) as u8).collect();
    for (seed, version) in (0..6).zip(["TLSv1.2", "TLSv1.3"].into_iter().cycle()) {
        let data = data.clone();
        simulate(seed, |env| async move {
            let (client, server) = streams(&env, version).await;
            zip(transfer(&env, &client, &server, &data), transfer(&env, &server, &client, &data))
                .await;
            let idle = async { panic!("unexpected {:?}", server.recv_up_to(1).await) };
            race(idle, env.sleep_until(env.now().plus_ms(1_000))).await;
            assert_eq!(server.session.borrow().ciphertext.capacity(), 0);
            client.shutdown(Shutdown::Both).unwrap();
            assert!(server.recv_up_to(1).await.unwrap().is_empty());
            assert!(
                server.session.borrow_mut().tls.process_new_packets().unwrap().peer_has_closed()
            );
        });
    }
}

#[test]
fn corrupt_record_is_an_error() {
    simulate(1, |env| async move {
        let (client, server) = streams(&env, "TLSv1.3").await;
        let mut record =
            client.session.borrow_mut().encrypt(&mut [Bytes::from("text")].into(), 4).unwrap();
        record[6] ^= 1;
        client.inner.send(vec![record.into()]).await.unwrap();
        assert_eq!(server.recv_up_to(4).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    });
}

#[test]
fn large_handshakes_share_a_budget_that_stalled_ones_cannot_keep() {
    simulate(1, |env| async move {
        let (authority, budget) = (Authority::new("ca"), Rc::new(HandshakeBudget::default()));
        let own = authority.issue("localhost", &[]);
        let stores = authority.settings(Some(&own), &[("ssl.client.auth", "required")]);
        let config = stores.load().unwrap().server_config().unwrap();
        let connect = async |hosts: usize| {
            let names: Vec<_> = (0..hosts).map(|index| format!("host-{index}.example")).collect();
            let own = authority.issue("alice", &names.iter().map(|it| &**it).collect::<Vec<_>>());
            let stores = authority.settings(Some(&own), &[]).load().unwrap();
            let (client, server) = sockets(&env).await;
            let client =
                TlsStream::connect(&env, client, stores.client_config().unwrap(), "localhost");
            zip(client, TlsStream::accept(&env, server, config.clone(), &budget)).await.1.unwrap();
        };
        let (deadline, mut stalled) = (env.now().plus_ms(600_000), Vec::new());
        for _ in 0..100 {
            let (client, server) = sockets(&env).await;
            let (env2, config, budget) = (env.clone(), config.clone(), Rc::clone(&budget));
            env.spawn(async move {
                let accepted =
                    async { drop(TlsStream::accept(&env2, server, config, &budget).await) };
                race(accepted, env2.sleep_until(deadline)).await;
            });
            // A record that lacks its last byte.
            let record = [22, 3, 1, 0x40, 0].into_iter().chain(std::iter::repeat_n(0, 0x3fff));
            client.send(vec![record.collect()]).await.unwrap();
            stalled.push(client);
        }
        env.sleep_until(env.now().plus_ms(1_000)).await;
        let start = env.now();
        assert!(budget.memory.has_waiters() && budget.memory.used() <= HANDSHAKE_MEMORY_BYTES);
        connect(1).await;
        assert!(budget.memory.has_waiters());
        connect(1_000).await;
        assert!(env.now().ms_since(start) < 10_000);
        env.sleep_until(deadline.plus_ms(1)).await;
        assert_eq!(budget.memory.used(), 0);
    });
}

#[test]
fn failed_handshakes_have_a_cause() {
    // A ClientHello of 60,000 bytes, in records of one byte.
    let hello = [1, 0, 0xea, 0x60].into_iter().chain(std::iter::repeat_n(0, 17_000));
    let fragments: Vec<u8> = hello.flat_map(|byte| [22, 3, 1, 0, 1, byte]).collect();
    for (input, cause) in [
        (Vec::new(), "the client closed the connection"),
        (vec![0, 0, 0, 10], "the client does not use TLS"),
        (vec![22, 3, 1, 2, 0, 1], "the peer closed the connection"),
        (vec![22, 3, 1, 0xff, 0xff], "corrupt message"),
        (fragments, ""),
    ] {
        simulate(1, |env| async move {
            let (client, server) = sockets(&env).await;
            let send = async {
                drop(client.send(vec![input.into()]).await);
                drop(client.shutdown(Shutdown::Write));
            };
            let error =
                zip(accept(&env, server, &Authority::new("ca")), send).await.0.err().unwrap();
            assert!(error.to_string().contains(cause), "{error}");
            // Too many bytes end a handshake before the peer does.
            assert!(!cause.is_empty() || !matches!(error, HandshakeError::Closed), "{error}");
        });
    }
}
