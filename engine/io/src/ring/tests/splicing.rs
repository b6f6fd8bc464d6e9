//! Blocks of the read cache that are sent without a copy.

use std::net::Shutdown;

use bytes::Bytes;
use futures_lite::future;

use super::sockets::connected_pair;
use super::{on_shard, pause, small_ring};
use crate::Env;
use crate::memory::discardable::{DiscardableBlock, DiscardablePool};
use crate::memory::spliceable::{self, BLOCK_BYTES, PART_BYTES_MIN};
use crate::network::{SocketOptions, StreamSocket};
use crate::ring::Stream;

fn content(seed: usize) -> Bytes {
    (0..BLOCK_BYTES).map(|at| (1 + (at + seed) % 251) as u8).collect()
}

/// A block with its content, which stays claimed and has been read twice.
fn popular_block(pool: &mut DiscardablePool, seed: usize) -> (DiscardableBlock, Bytes) {
    spliceable::set_held_bytes_max(1 << 30);
    let mut block = pool.take().unwrap().unwrap().fill(&[content(seed)]).unwrap();
    let first = block.get(0..BLOCK_BYTES).unwrap();
    assert!(!spliceable::contains(&first));
    let second = block.get(0..BLOCK_BYTES).unwrap();
    assert!(spliceable::contains(&second) && !spliceable::contains(&second[..100]));
    (block, second)
}

async fn read_slowly(env: &Env, stream: &Stream) -> Vec<u8> {
    let mut all = Vec::new();
    loop {
        let before = all.len();
        all.extend_from_slice(&stream.recv().await.unwrap());
        if all.len() == before {
            return all;
        }
        if before / PART_BYTES_MIN != all.len() / PART_BYTES_MIN {
            pause(env, 1).await;
        }
    }
}

#[test]
fn slow_reader_gets_spliced_and_copied_parts_in_order() {
    on_shard(small_ring(), async |env| {
        let (client, server) = connected_pair(&env).await;
        let small = SocketOptions { send_buffer_bytes: Some(200_000), ..SocketOptions::default() };
        server.configure(small).unwrap();
        let mut pool = DiscardablePool::new(BLOCK_BYTES, 2, true);
        let [(_a, first), (_b, second)] = [0, 1].map(|seed| popular_block(&mut pool, seed));
        let header = Bytes::from_static(b"header");
        let parts = vec![first.slice(7..), header.clone(), second, first.slice(9..300_001), header];
        let expected = parts.concat();
        let send = async {
            server.send(parts).await.unwrap();
            server.shutdown(Shutdown::Write).unwrap();
        };
        assert!(future::zip(send, read_slowly(&env, &client)).await.1 == expected);
    });
}

#[test]
fn block_that_is_evicted_and_reused_does_not_change_what_a_socket_holds() {
    on_shard(small_ring(), async |env| {
        let (client, server) = connected_pair(&env).await;
        let large = SocketOptions { send_buffer_bytes: Some(1 << 20), ..SocketOptions::default() };
        server.configure(large).unwrap();
        let mut pool = DiscardablePool::new(BLOCK_BYTES, 1, true);
        let part = popular_block(&mut pool, 0).1.slice(..PART_BYTES_MIN);
        server.send(vec![part]).await.unwrap();
        assert!(pool.take().unwrap().is_none(), "the connection holds the block");
        drop(server);
        let _reused = pool.take().unwrap().unwrap().fill(&[content(1)]).unwrap();
        assert!(read_slowly(&env, &client).await == content(0)[..PART_BYTES_MIN]);
    });
}

#[test]
fn idle_connection_releases_its_blocks_after_they_have_arrived() {
    on_shard(small_ring(), async |env| {
        let (client, server) = connected_pair(&env).await;
        let mut pool = DiscardablePool::new(BLOCK_BYTES, 1, true);
        let part = popular_block(&mut pool, 0).1;
        let send = async {
            server.send(vec![part]).await.unwrap();
            while pool.take().unwrap().is_none() {
                pause(&env, 10).await;
            }
            assert!(server.is_all_acknowledged().unwrap());
            server.shutdown(Shutdown::Write).unwrap();
        };
        assert!(future::zip(send, read_slowly(&env, &client)).await.1 == content(0));
    });
}

#[test]
fn splice_to_a_connection_that_was_reset_is_an_error() {
    on_shard(small_ring(), async |env| {
        let (client, server) = connected_pair(&env).await;
        let mut pool = DiscardablePool::new(BLOCK_BYTES, 1, true);
        let part = popular_block(&mut pool, 0).1;
        client.abort().unwrap();
        drop(client);
        assert!(server.send(vec![part; 20]).await.is_err());
    });
}
