//! Conformance tests: the simulated `Env` and every backend must behave identically, so that results of simulations
//! apply to real disks and networks.

use std::fmt::Write;
use std::io;
use std::net::Shutdown;
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use millrace_base::limits::BLOCK_BYTES;

use super::network::{SocketOptions, StreamSocket};
use super::ring::RingOptions;
use super::ring::tests::{in_directory, on_shard};
use super::sim::Sim;
use super::{Env, File, OpenMode};
use crate::memory::AlignedSlice;

const BLOCK: u64 = BLOCK_BYTES as u64;

fn filled_block(env: &Env, value: u8) -> AlignedSlice {
    let mut buffer = env.pool().buffer(BLOCK_BYTES);
    buffer.as_mut_slice().fill(value);
    buffer.into_aligned_slice()
}

fn outcome<T>(result: io::Result<T>) -> String {
    match result {
        Ok(_) => "ok".into(),
        Err(error) => format!("{:?}", error.kind()),
    }
}

async fn names(env: &Env, dir: &Path) -> String {
    let entries = env.list_dir(dir).await.unwrap();
    let name = |e: &super::DirEntry| format!("{}{}", e.name, if e.is_dir { "/" } else { "" });
    entries.iter().map(name).collect::<Vec<_>>().join(" ")
}

/// Performs many file operations in `root`, and returns a log of their results.
async fn scenario(env: Env, root: PathBuf) -> String {
    let mut log = String::new();
    let mut record = |what: &str, text: String| writeln!(log, "{what}: {text}").unwrap();
    let at = |name: &str| root.join(name);

    record("create dir", outcome(env.create_dir(&at("a/b")).await));
    record("create dir again", outcome(env.create_dir(&at("a/b")).await));
    record("open missing", outcome(env.open(&at("a/f"), OpenMode::ReadWrite).await));
    record("create in missing", outcome(env.open(&at("x/f"), OpenMode::CreateNew).await));
    let file = env.open(&at("a/f"), OpenMode::CreateNew).await.unwrap();
    record("create twice", outcome(env.open(&at("a/f"), OpenMode::CreateNew).await));
    record("open a directory", outcome(env.open(&at("a"), OpenMode::ReadWrite).await));
    record("directory on a file", outcome(env.create_dir(&at("a/f")).await));
    record("list a file", outcome(env.list_dir(&at("a/f")).await));

    record("compute", format!("{:?}", env.compute_in_background(|| 6 * 7).await.ok()));
    record("nothing to write", outcome(file.write_at(0, Vec::new()).await));
    file.write_at(2 * BLOCK, vec![filled_block(&env, 2), filled_block(&env, 3)]).await.unwrap();
    record("size", format!("{:?}", file.size().await));
    record(
        "write durably",
        outcome(file.write_durably(3 * BLOCK, vec![filled_block(&env, 4)]).await),
    );
    record("nothing durably", outcome(file.write_durably(0, Vec::new()).await));
    file.allocate(2 * BLOCK).await.unwrap();
    record("size after less", format!("{:?}", file.size().await));
    file.allocate(6 * BLOCK).await.unwrap();
    record("size after more", format!("{:?}", file.size().await));
    record("written end", format!("{:?}", file.written_end().await));
    let bytes = file.read_at(BLOCK, 9 * BLOCK_BYTES).await.unwrap();
    record("read", format!("{} {:08x}", bytes.len(), crc32c::crc32c(&bytes)));
    file.truncate(2 * BLOCK + 5).await.unwrap();
    file.truncate(4 * BLOCK).await.unwrap();
    let bytes = file.read_at(2 * BLOCK, BLOCK_BYTES).await.unwrap();
    record("read after truncation", format!("{:?} {}", &bytes[..8], bytes.len()));
    let empty = file.read_at(40 * BLOCK, BLOCK_BYTES).await.unwrap();
    record("read after the end", format!("{}", empty.len()));
    record("flush", outcome(file.sync_data().await));
    let read_only = env.open(&at("a/f"), OpenMode::ReadOnly).await.unwrap();
    record(
        "write read-only",
        format!("{}", read_only.write_at(0, vec![filled_block(&env, 1)]).await.is_err()),
    );

    record("read small missing", outcome(env.read_file(&at("a/s"), 10).await));
    for len in [0, 1, 5000, 70_000] {
        let content = Bytes::from(vec![len as u8; len]);
        env.write_file_atomically(&at("a/s"), content.clone()).await.unwrap();
        record(
            "read small",
            format!("{}", env.read_file(&at("a/s"), len).await.unwrap() == content),
        );
    }
    record("read small too large", outcome(env.read_file(&at("a/s"), 69_999).await));
    record("names", names(&env, &at("a")).await);

    record("rename missing", outcome(env.rename(&at("a/none"), &at("a/g")).await));
    record("rename", outcome(env.rename(&at("a/f"), &at("a/g")).await));
    record("rename over", outcome(env.rename(&at("a/s"), &at("a/g")).await));
    record("open handle of a replaced file", format!("{:?}", file.size().await));
    record("names of a replaced file", format!("{:?}", file.link_count()));
    let renamed = env.open(&at("a/g"), OpenMode::ReadOnly).await.unwrap();
    record("names of a renamed file", format!("{:?}", renamed.link_count()));
    env.write_file_atomically(&at("a/g.tmp"), Bytes::from("leftover")).await.unwrap();
    let leftover = env.open(&at("a/g.tmp"), OpenMode::ReadOnly).await.unwrap();
    env.write_file_atomically(&at("a/g"), Bytes::from("new")).await.unwrap();
    assert_eq!(leftover.size().await.unwrap(), 8, "a leftover is removed, not overwritten");
    record("rename onto a directory", outcome(env.rename(&at("a/g"), &at("a/b")).await));
    record("rename a directory", outcome(env.rename(&at("a"), &at("c")).await));
    record("rename into itself", outcome(env.rename(&at("c"), &at("c/b/d")).await));
    record("rename onto a full directory", {
        env.create_dir(&at("e")).await.unwrap();
        outcome(env.rename(&at("e"), &at("c")).await)
    });
    record("names", names(&env, &at("c")).await);
    check_batched_operations(&env, &at("batched")).await;
    record("sync dir", outcome(env.sync_dir(&at("c")).await));
    record("sync dir missing", outcome(env.sync_dir(&at("a")).await));
    record("remove a directory as a file", outcome(env.remove_file(&at("c/b")).await));
    record("remove", outcome(env.remove_file(&at("c/g")).await));
    record("remove again", outcome(env.remove_file(&at("c/g")).await));
    record("remove dir", outcome(env.remove_dir(&at("c")).await));
    record("remove dir again", outcome(env.remove_dir(&at("c")).await));
    record("names", names(&env, &root).await);
    log
}

async fn check_batched_operations(env: &Env, root: &Path) {
    let dirs = ["files", "empty"].map(|name| root.join(name));
    for dir in &dirs {
        env.create_dir(dir).await.unwrap();
    }
    for name in ["one", "two"] {
        env.write_file_atomically(&dirs[0].join(name), Bytes::from("12345")).await.unwrap();
    }
    assert!(!env.remove_small_dir(root, u64::MAX).await.unwrap(), "it has directories");
    assert!(!env.remove_small_dir(&dirs[0], 9).await.unwrap());
    let listings = env.list_dirs(&dirs).await.unwrap();
    assert_eq!(Vec::from_iter(listings.iter().map(Vec::len)), [2, 0]);
    assert!(env.remove_small_dir(&dirs[0], 10).await.unwrap());
    assert_eq!(outcome(env.remove_small_dir(&dirs[0], 10).await), "NotFound");
    assert_eq!(outcome(env.list_dirs(&dirs).await), "NotFound");
}

#[test]
fn simulated_and_real_disk_behave_identically() {
    let simulated = {
        let sim = Sim::new(11);
        let env = sim.env(0);
        sim.run(async move {
            env.create_dir(Path::new("/data")).await.unwrap();
            scenario(env, PathBuf::from("/data")).await
        })
        .unwrap()
    };
    assert_eq!(simulated.lines().count(), 47);
    in_directory("conformance", async move |env, dir| {
        assert_eq!(simulated, scenario(env, dir).await)
    });
}

/// Uses a connection on the loopback interface from both ends, and returns a log of the results.
async fn socket_scenario(env: Env) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let listener = env.listen("127.0.0.1:0".parse().unwrap(), 8).await.unwrap();
    let address = listener.local_addr().unwrap();
    let client = env.connect(address).await.unwrap();
    let server = listener.accept().await.unwrap();
    assert_eq!(client.peer_addr(), Some(address));
    client.configure(SocketOptions::default()).unwrap();
    client.send(vec![Bytes::from("a"), Bytes::from("bcdefg")]).await.unwrap();
    let mut log = vec![text(&server.recv_up_to(1).await.unwrap())];
    log.push(text(&server.recv_into(BytesMut::with_capacity(16), 4).await.unwrap().0));
    client.shutdown(Shutdown::Write).unwrap();
    log.push(outcome(client.send(vec![Bytes::from("late")]).await));
    log.push(text(&server.recv_into(BytesMut::with_capacity(16), 8).await.unwrap().0));
    log.push(text(&server.recv_up_to(8).await.unwrap()));
    server.send(vec![Bytes::from("hi")]).await.unwrap();
    drop(server);
    log.push(text(&client.recv_into(BytesMut::with_capacity(16), 8).await.unwrap().0));
    drop(listener);
    log.push(outcome(env.connect(address).await));
    log.push(env.run_blocking(|| "done".to_owned()).await.unwrap());
    log
}

#[test]
fn simulated_and_real_sockets_behave_identically() {
    let expected = ["a", "bcde", "BrokenPipe", "fg", "", "hi", "ConnectionRefused", "done"];
    let sim = Sim::new(11);
    assert_eq!(sim.run(socket_scenario(sim.env(0))).unwrap(), expected);
    on_shard(RingOptions::default(), async move |env| {
        assert_eq!(socket_scenario(env).await, expected)
    });
}
