//! TCP connections over the loopback interface.

use std::cell::{Cell, RefCell};
use std::io::Write;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use futures_lite::future::{self, poll_once};

use super::{
    RingOptions, TIMEOUT_MS, is_idle, latch, on_backend, on_shard, pause, small_ring, submit_all,
    wait_until,
};
use crate::backend::Backend;
use crate::network::{SocketOptions, StreamSocket};
use crate::ring::{Listener, Stream};
use crate::{Env, Pause};

async fn echo(stream: Stream) {
    loop {
        let received = match stream.recv().await {
            Ok(received) if !received.is_empty() => received,
            _ => return,
        };
        let bytes = Bytes::copy_from_slice(&received);
        drop(received);
        if stream.send(vec![bytes]).await.is_err() {
            return;
        }
    }
}

async fn echo_server(env: &Env) -> SocketAddr {
    let any = "127.0.0.1:0".parse().unwrap();
    let listener = Listener::bind(env.ring(), any, 128).await.unwrap();
    let address = listener.local_addr().unwrap();
    let spawner = env.clone();
    env.spawn(async move {
        loop {
            let stream = listener.accept().await.unwrap();
            spawner.spawn(echo(stream));
        }
    });
    address
}

/// Returns the client's and the server's end of a connection.
pub(super) async fn connected_pair(env: &Env) -> (Stream, Stream) {
    let any = "127.0.0.1:0".parse().unwrap();
    let listener = Listener::bind(env.ring(), any, 16).await.unwrap();
    let client = Stream::connect(env.ring(), listener.local_addr().unwrap()).await.unwrap();
    (client, listener.accept().await.unwrap())
}

#[test]
fn receives_start_after_a_pause_even_if_the_shard_never_sleeps() {
    on_shard(small_ring(), async |env| {
        let (client, server) = connected_pair(&env).await;
        client.send(vec![Bytes::from_static(b"request")]).await.unwrap();
        env.defer_wake_ups(Pause { until: env.now().plus_ms(5), is_fixed: true });
        let stay_busy = async {
            loop {
                env.defer_wake_ups(Pause { until: env.now().plus_ms(5), is_fixed: true });
                future::yield_now().await;
            }
        };
        assert_eq!(&*future::or(server.recv(), stay_busy).await.unwrap(), b"request");
    });
}

#[test]
fn pause_that_is_not_fixed_ends_with_a_completion_but_not_with_a_send() {
    on_backend(Backend::IoUring, small_ring(), async |env| {
        let (client, server) = connected_pair(&env).await;
        let until = env.now().plus_ms(TIMEOUT_MS);
        env.defer_wake_ups(Pause { until, is_fixed: false });
        client.send(vec![Bytes::from_static(b"request")]).await.unwrap();
        assert!(env.ring().pause().is_some());
        let wait = || std::thread::park_timeout(std::time::Duration::from_millis(200));
        let (received, _) = future::zip(server.recv(), env.run_blocking(wait)).await;
        assert_eq!(&*received.unwrap(), b"request");
        assert!(env.now() < until);
    });
}

#[test]
fn connection_is_closed_although_its_receive_waits_for_a_pause() {
    on_shard(small_ring(), async |env| {
        let (client, server) = connected_pair(&env).await;
        env.defer_wake_ups(Pause { until: env.now().plus_ms(50), is_fixed: true });
        assert!(poll_once(server.recv()).await.is_none());
        drop(server);
        assert!(client.recv().await.unwrap().is_empty());
        wait_until(&env, || is_idle(&env)).await;
    });
}

/// Sends `total` bytes in several parts and checks that they come back.
async fn check_echo(env: &Env, address: SocketAddr, seed: usize, total: usize) {
    let stream = Stream::connect(env.ring(), address).await.unwrap();
    stream.configure(SocketOptions::default()).unwrap();
    let data: Bytes = (0..total).map(|i| ((i * 31 + seed) >> 3) as u8).collect::<Vec<_>>().into();
    let parts: Vec<Bytes> = data.chunks(total / 5 + 1).map(|part| data.slice_ref(part)).collect();
    let sender = stream.clone();
    env.spawn(async move { assert!(sender.send(parts).await.unwrap().is_empty()) });
    let mut echoed = BytesMut::with_capacity(total);
    while echoed.len() < total {
        // Uses both ways of receiving.
        if echoed.len().is_multiple_of(2) {
            let received = stream.recv().await.unwrap();
            assert!(!received.is_empty());
            echoed.extend_from_slice(&received);
        } else {
            let want = (total - echoed.len()).min(10_001);
            let (bytes, count) = stream.recv_into(echoed, want).await.unwrap();
            assert!(count >= want);
            echoed = bytes;
        }
    }
    assert_eq!(echoed, data);
}

#[test]
fn concurrent_connections_echo() {
    for options in [RingOptions::default(), small_ring()] {
        on_shard(options, async |env| {
            let address = echo_server(&env).await;
            let (finish, all) = latch(&env, 64);
            for i in 0..64 {
                let (env, finish) = (env.clone(), finish.clone());
                env.clone().spawn(async move {
                    check_echo(&env, address, i, 100 + i * 4001).await;
                    finish();
                });
            }
            all.await;
            check_echo(&env, address, 1, 16 << 20).await;
            assert_eq!(env.ring().buffers().in_use(), 0);
        });
    }
}

#[test]
fn established_connection_is_served_before_many_new_ones() {
    const NEW_CONNECTIONS: usize = 200;
    let options = RingOptions { receive_buffers: 256, ..RingOptions::default() };
    on_shard(options, async |env| {
        // Only accepted connections count as new.
        let acceptor = TcpListener::bind("127.0.0.1:0").unwrap();
        let established =
            Stream::connect(env.ring(), acceptor.local_addr().unwrap()).await.unwrap();
        let (mut established_peer, _) = acceptor.accept().unwrap();
        let listener =
            Listener::bind(env.ring(), "127.0.0.1:0".parse().unwrap(), 16).await.unwrap();
        let mut peers = Vec::new();
        let mut streams = vec![(true, established)];
        for _ in 0..NEW_CONNECTIONS {
            peers.push(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
            let stream = listener.accept().await.unwrap();
            stream.stay_new();
            streams.push((false, stream));
        }
        let order = Rc::new(RefCell::new(Vec::new()));
        let (finish, all) = latch(&env, NEW_CONNECTIONS + 1);
        for (is_established, stream) in streams {
            let (order, finish) = (Rc::clone(&order), finish.clone());
            env.spawn(async move {
                assert_eq!(&*stream.recv().await.unwrap(), b"?");
                order.borrow_mut().push(is_established);
                finish();
            });
        }
        submit_all(&env).await;
        // All receives complete before the shard looks at the completion queue again, that of the
        // established connection last.
        for peer in peers.iter_mut().chain([&mut established_peer]) {
            peer.write_all(b"?").unwrap();
        }
        all.await;
        let order = order.take();
        let position = order.iter().position(|is_established| *is_established).unwrap();
        assert!(position < NEW_CONNECTIONS / 2, "served as number {position} of {}", order.len());
    });
}

#[test]
fn send_of_more_parts_than_one_operation_takes() {
    on_shard(RingOptions::default(), async |env| {
        let address = echo_server(&env).await;
        let stream = Stream::connect(env.ring(), address).await.unwrap();
        let parts: Vec<Bytes> = (0..5000).map(|i| Bytes::from(vec![i as u8; i % 7])).collect();
        let all: Vec<u8> = parts.iter().flatten().copied().collect();
        stream.send(parts).await.unwrap();
        let bytes = BytesMut::with_capacity(all.len() + 10);
        let (bytes, count) = stream.recv_into(bytes, all.len()).await.unwrap();
        assert_eq!(count, all.len());
        assert_eq!(bytes, all);
        stream.send(Vec::new()).await.unwrap();
    });
}

#[test]
fn unread_bytes_counts_what_a_receive_left_behind() {
    let options = RingOptions::default();
    let bytes = options.receive_buffer_bytes as usize;
    on_shard(options, async move |env| {
        let (client, server) = connected_pair(&env).await;
        assert_eq!(server.unread_bytes().unwrap(), 0);
        client.send(vec![Bytes::from(vec![7; bytes + 1000])]).await.unwrap();
        wait_until(&env, || client.is_all_acknowledged().unwrap()).await;
        assert_eq!(server.unread_bytes().unwrap(), bytes + 1000);
        assert_eq!(server.recv().await.unwrap().len(), bytes);
        assert_eq!(server.unread_bytes().unwrap(), 1000);
        assert_eq!(server.recv_up_to(10).await.unwrap().len(), 10);
        assert_eq!(server.unread_bytes().unwrap(), 990);
        assert_eq!(server.recv().await.unwrap().len(), 990);
        assert_eq!(server.unread_bytes().unwrap(), 0);
    });
}

#[test]
fn dropped_accept_loses_no_connection() {
    on_shard(small_ring(), async |env| {
        let any = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::bind(env.ring(), any, 16).await.unwrap();
        assert!(poll_once(listener.accept()).await.is_none());
        let client = Stream::connect(env.ring(), listener.local_addr().unwrap()).await.unwrap();
        let server = listener.accept().await.unwrap();
        assert_eq!(server.peer_addr(), Some(client.local_addr()));
    });
}

#[test]
fn dropped_receive_loses_no_data() {
    on_shard(small_ring(), async |env| {
        let (client, server) = connected_pair(&env).await;
        let buffers_in_use = || env.ring().buffers().in_use();
        assert!(poll_once(server.recv()).await.is_none());
        client.send(vec![Bytes::from_static(b"hello")]).await.unwrap();
        wait_until(&env, || buffers_in_use() == 1).await;
        assert_eq!(&*server.recv().await.unwrap(), b"hello");

        assert!(poll_once(server.recv()).await.is_none());
        client.send(vec![Bytes::from_static(b"more"), Bytes::from_static(b"data")]).await.unwrap();
        wait_until(&env, || buffers_in_use() == 1).await;
        let (bytes, count) = server.recv_into(BytesMut::with_capacity(100), 8).await.unwrap();
        assert_eq!((&bytes[..], count), (&b"moredata"[..], 8));
    });
}

#[test]
fn concurrent_receives_are_rejected() {
    on_shard(small_ring(), async |env| {
        let (_client, server) = connected_pair(&env).await;
        let mut first = Box::pin(server.recv());
        assert!(poll_once(&mut first).await.is_none());
        assert!(server.recv().await.is_err());
    });
}

#[test]
fn epoll_sends_at_once_but_a_task_that_keeps_sending_yields() {
    on_backend(Backend::Epoll, small_ring(), async |env| {
        let (client, server) = connected_pair(&env).await;
        poll_once(client.send(vec![Bytes::from_static(b"one")])).await.unwrap().unwrap();
        let mut second = Box::pin(client.send(vec![Bytes::from_static(b"two")]));
        assert!(poll_once(&mut second).await.is_none());
        second.await.unwrap();
        let (received, _) = server.recv_into(BytesMut::with_capacity(6), 6).await.unwrap();
        assert_eq!(&*received, b"onetwo");
    });
}

#[test]
fn connection_cannot_send_after_a_dropped_send() {
    on_shard(small_ring(), async |env| {
        let (_client, server) = connected_pair(&env).await;
        let huge = vec![Bytes::from(vec![0; 32 << 20])];
        assert!(poll_once(server.send(huge)).await.is_none());
        assert!(server.send(vec![Bytes::from_static(b"x")]).await.is_err());
    });
}

#[test]
fn dropped_send_does_not_wait_for_its_peer() {
    on_shard(small_ring(), async |env| {
        let (_client, server) = connected_pair(&env).await;
        let mut send = Box::pin(server.send(vec![Bytes::from(vec![0; 32 << 20])]));
        for _ in 0..10 {
            assert!(poll_once(&mut send).await.is_none());
            submit_all(&env).await;
        }
        drop(send);
        wait_until(&env, || is_idle(&env)).await;
    });
}

/// A receive stops before either, although epoll has reported everything that has arrived.
#[test]
fn receives_continue_after_urgent_data_and_up_to_the_end_of_the_stream() {
    on_shard(small_ring(), async |env| {
        let listener =
            Listener::bind(env.ring(), "127.0.0.1:0".parse().unwrap(), 16).await.unwrap();
        for is_urgent in [false, true] {
            let mut peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            peer.write_all(b"ab").unwrap();
            if is_urgent {
                rustix::net::send(&peer, b"!", rustix::net::SendFlags::OOB).unwrap();
                peer.write_all(b"cd").unwrap();
            } else {
                peer.shutdown(Shutdown::Write).unwrap();
            }
            let server = listener.accept().await.unwrap();
            let (bytes, _) = server.recv_into(BytesMut::with_capacity(4), 4).await.unwrap();
            assert_eq!(bytes, if is_urgent { "abcd" } else { "ab" });
        }
    });
}

#[test]
fn dropped_connection_releases_its_receive_buffer() {
    on_shard(small_ring(), async |env| {
        let (client, server) = connected_pair(&env).await;
        assert!(poll_once(server.recv()).await.is_none());
        client.send(vec![Bytes::from_static(b"unread")]).await.unwrap();
        wait_until(&env, || env.ring().buffers().in_use() == 1).await;
        drop(server);
        wait_until(&env, || env.ring().buffers().in_use() == 0).await;
        // The peer sees the end of the connection.
        assert!(client.recv().await.map_or(true, |rest| rest.is_empty()));
    });
}

#[test]
fn connections_receive_while_all_provided_buffers_are_in_use() {
    on_shard(small_ring(), async |env| {
        let any = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::bind(env.ring(), any, 16).await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut held = Vec::new();
        for _ in 0..8 {
            let client = Stream::connect(env.ring(), address).await.unwrap();
            let server = listener.accept().await.unwrap();
            client.send(vec![Bytes::from_static(b"hello")]).await.unwrap();
            let received = server.recv().await.unwrap();
            assert_eq!(&*received, b"hello");
            held.push((client, server, received));
        }
        assert_eq!(env.ring().buffers().in_use(), 4);
        drop(held);
        assert_eq!(env.ring().buffers().in_use(), 0);
    });
}

#[test]
fn shutdown_ends_a_waiting_receive() {
    on_shard(small_ring(), async |env| {
        let address = echo_server(&env).await;
        let stream = Stream::connect(env.ring(), address).await.unwrap();
        let closer = stream.clone();
        let waiting = async { stream.recv().await.map(|rest| rest.len()) };
        let closing = async {
            submit_all(&env).await;
            closer.shutdown(Shutdown::Both).unwrap();
        };
        let (received, ()) = future::zip(waiting, closing).await;
        assert_eq!(received.unwrap(), 0);
    });
}

#[test]
fn received_data_is_acknowledged() {
    on_shard(small_ring(), async |env| {
        let (client, server) = connected_pair(&env).await;
        server.send(vec![Bytes::from_static(b"one")]).await.unwrap();
        assert_eq!(client.recv().await.unwrap().len(), 3);
        client.send(vec![Bytes::from_static(b"two")]).await.unwrap();
        assert_eq!(server.recv().await.unwrap().len(), 3);
        assert!(server.is_all_acknowledged().unwrap());
    });
}

#[test]
fn abort_discards_data_that_the_peer_has_not_received() {
    on_shard(small_ring(), async |env| {
        let (client, server) = connected_pair(&env).await;
        let total = 32 << 20;
        let sending = async { server.send(vec![Bytes::from(vec![0; total])]).await };
        let aborting = async {
            wait_until(&env, || server.acknowledged_bytes().unwrap() > 0).await;
            let acknowledged = server.acknowledged_bytes().unwrap();
            assert!(acknowledged < total as u64, "{acknowledged}");
            assert!(server.is_all_acknowledged().is_ok_and(|is_all| !is_all));
            server.abort().unwrap();
        };
        let (sent, ()) = future::zip(sending, aborting).await;
        assert!(sent.is_err());
        drop(server);
        let mut read = 0;
        let error = loop {
            match client.recv().await {
                Ok(rest) if rest.is_empty() => panic!("an orderly shutdown after {read} bytes"),
                Ok(part) => read += part.len(),
                Err(error) => break error,
            }
        };
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
        assert!(read < total);
    });
}

#[test]
fn bind_waits_until_the_address_is_free() {
    on_shard(small_ring(), async |env| {
        let holder = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = holder.local_addr().unwrap();
        let releasing = async {
            pause(&env, 20).await;
            drop(holder);
        };
        let binding = Listener::bind(env.ring(), address, 16);
        let (bound, ()) = future::zip(binding, releasing).await;
        bound.unwrap();
    });
}

#[test]
fn bind_fails_if_the_address_stays_in_use() {
    on_shard(small_ring(), async |env| {
        let holder = TcpListener::bind("127.0.0.1:0").unwrap();
        let start = env.now();
        let bound = Listener::bind(env.ring(), holder.local_addr().unwrap(), 16).await;
        assert_eq!(bound.unwrap_err().kind(), std::io::ErrorKind::AddrInUse);
        assert!(env.now().ms_since(start) >= 900);
    });
}

#[test]
fn listeners_on_one_port_share_its_connections() {
    const CONNECTIONS: usize = 40;
    on_shard(small_ring(), async |env| {
        let any = "127.0.0.1:0".parse().unwrap();
        let first = Listener::bind(env.ring(), any, 64).await.unwrap();
        let address = first.local_addr().unwrap();
        let second = Listener::bind(env.ring(), address, 64).await.unwrap();
        let (finish, all) = latch(&env, CONNECTIONS);
        let counts = [first, second].map(|listener| {
            let count = Rc::new(Cell::new(0));
            let (counter, finish) = (Rc::clone(&count), finish.clone());
            env.spawn(async move {
                loop {
                    drop(listener.accept().await.unwrap());
                    counter.set(counter.get() + 1);
                    finish();
                }
            });
            count
        });
        for _ in 0..CONNECTIONS {
            Stream::connect(env.ring(), address).await.unwrap();
        }
        all.await;
        assert!(counts.iter().all(|count| count.get() > 0), "{counts:?}");
    });
}

#[test]
fn connect_to_a_closed_port_fails() {
    on_shard(small_ring(), async |env| {
        let refused =
            Stream::connect(env.ring(), "127.0.0.1:1".parse().unwrap()).await.unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    });
}
