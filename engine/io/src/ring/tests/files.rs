//! Files and directories, more operations than queue entries, and dropped futures.

#![expect(unsafe_code, reason = "only mincore shows what the page cache holds")]

use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_lite::future::poll_once;
use millrace_base::limits::BLOCK_BYTES;

use super::{TIMEOUT_MS, in_directory, is_idle, latch, on_shard, small_ring, wait_until};
use crate::backend::Backend;
use crate::memory::{AlignedSlice, Pool};
use crate::ring::file_system::DirectIoUnsupported;
use crate::ring::uses_buffered_files;
use crate::{File, OpenMode};

const BLOCK: u64 = BLOCK_BYTES as u64;

/// Returns `count` blocks, filled with `first`, `first + 1` and so on.
fn blocks(pool: &Arc<Pool>, count: usize, first: u8) -> AlignedSlice {
    let mut buffer = pool.buffer(count * BLOCK_BYTES);
    for (i, block) in buffer.as_mut_slice().chunks_mut(BLOCK_BYTES).enumerate() {
        block.fill(first.wrapping_add(i as u8));
    }
    buffer.into_aligned_slice()
}

#[test]
fn file_returns_what_was_written() {
    in_directory("file", async |env, dir| {
        let path = dir.join("a");
        let file = env.open(&path, OpenMode::CreateNew).await.unwrap();
        file.allocate(16 * BLOCK).await.unwrap();
        assert_eq!(file.size().await.unwrap(), 16 * BLOCK);
        let slices = vec![blocks(env.pool(), 2, 1), blocks(env.pool(), 1, 9)];
        file.write_at(BLOCK, slices).await.unwrap();
        file.sync_data().await.unwrap();
        let bytes = file.read_at(0, 5 * BLOCK_BYTES).await.unwrap();
        let firsts: Vec<u8> = bytes.chunks(BLOCK_BYTES).map(|block| block[0]).collect();
        assert_eq!(firsts, [0, 1, 2, 9, 0]);
        // More slices than one operation can take.
        let many: Vec<_> = (0..1030).map(|i| blocks(env.pool(), 1, i as u8)).collect();
        file.write_durably(0, many).await.unwrap();
        let bytes = file.read_at(1024 * BLOCK, 4 * BLOCK_BYTES).await.unwrap();
        let lasts: Vec<u8> =
            bytes.chunks(BLOCK_BYTES).map(|block| block[BLOCK_BYTES - 1]).collect();
        assert_eq!(lasts, [0, 1, 2, 3]);
        // Reads across the end of a file, which may be within a block.
        file.truncate(3 * BLOCK + 100).await.unwrap();
        assert_eq!(
            file.read_at(2 * BLOCK, 4 * BLOCK_BYTES).await.unwrap().len(),
            BLOCK_BYTES + 100
        );
        assert!(file.read_at(8 * BLOCK, BLOCK_BYTES).await.unwrap().is_empty());
        let again = env.open(&path, OpenMode::CreateNew).await.map(drop).unwrap_err();
        assert_eq!(again.kind(), std::io::ErrorKind::AlreadyExists);
        let read_only = env.open(&path, OpenMode::ReadOnly).await.unwrap();
        assert!(read_only.write_at(0, vec![blocks(env.pool(), 1, 0)]).await.is_err());
    });
}

#[test]
fn directories_and_small_files() {
    in_directory("dirs", async |env, root| {
        let deep = root.join("x/y/z");
        env.create_dir(&deep).await.unwrap();
        env.create_dir(&deep).await.unwrap();
        let path = deep.join("small");
        let missing = env.read_file(&path, 10).await.unwrap_err();
        assert_eq!(missing.kind(), std::io::ErrorKind::NotFound);
        let content = Bytes::from(vec![7; 3 << 20]);
        env.write_file_atomically(&path, Bytes::from_static(b"first")).await.unwrap();
        env.write_file_atomically(&path, content.clone()).await.unwrap();
        assert_eq!(env.read_file(&path, 4 << 20).await.unwrap(), content);
        let large = env.read_file(&path, 1000).await.unwrap_err();
        assert_eq!(large.kind(), std::io::ErrorKind::InvalidData);
        env.rename(&path, &deep.join("moved")).await.unwrap();
        env.sync_dir(&deep).await.unwrap();
        env.create_dir(&deep.join("a")).await.unwrap();
        let not_a_dir = env.create_dir(&deep.join("moved")).await.unwrap_err();
        assert_eq!(not_a_dir.kind(), std::io::ErrorKind::AlreadyExists);
        let entries = env.list_dir(&deep).await.unwrap();
        let names: Vec<_> = entries.iter().map(|e| (e.name.as_str(), e.is_dir)).collect();
        assert_eq!(names, [("a", true), ("moved", false)]);
        env.remove_file(&deep.join("moved")).await.unwrap();
        env.remove_dir(&root.join("x")).await.unwrap();
        assert!(env.list_dir(&root).await.unwrap().is_empty());
        assert!(env.remove_file(&path).await.is_err());
    });
}

#[test]
fn file_system_without_direct_io_and_flushes_is_reported() {
    on_shard(small_ring(), async |env| {
        let path = PathBuf::from("/proc/version");
        let error = env.open(&path, OpenMode::ReadOnly).await.map(drop).unwrap_err();
        assert!(error.get_ref().is_some_and(|it| it.is::<DirectIoUnsupported>()), "{error}");
        assert!(error.to_string().contains("ext4"));
        let error = env.open(&path.join("none"), OpenMode::ReadOnly).await.map(drop).unwrap_err();
        assert!(!error.get_ref().is_some_and(|it| it.is::<DirectIoUnsupported>()));
    });
}

#[test]
fn more_operations_than_submission_queue_entries() {
    in_directory("many", async |env, dir| {
        let path = dir.join("a");
        let file = env.open(&path, OpenMode::CreateNew).await.unwrap();
        file.allocate(1000 * BLOCK).await.unwrap();
        let (finish, all) = latch(&env, 1000);
        for i in 0..1000_u64 {
            let (env, file, finish) = (env.clone(), file.clone(), finish.clone());
            env.clone().spawn(async move {
                let at = i * BLOCK;
                file.write_at(at, vec![blocks(env.pool(), 1, i as u8)]).await.unwrap();
                let read = file.read_at(at, BLOCK_BYTES).await.unwrap();
                assert!(read.iter().all(|&byte| byte == i as u8));
                finish();
            });
        }
        all.await;
        assert!(is_idle(&env));
    });
}

#[test]
fn orphaned_operations_keep_their_memory() {
    in_directory("drop", async |env, dir| {
        let path = dir.join("a");
        let file = env.open(&path, OpenMode::CreateNew).await.unwrap();
        file.write_at(0, vec![blocks(env.pool(), 64, 1)]).await.unwrap();
        for round in 0..50_u8 {
            let used = env.pool().used_bytes();
            let write = file.write_at(0, vec![blocks(env.pool(), 64, round)]);
            assert!(poll_once(write).await.is_none());
            assert!(env.pool().used_bytes() > used, "the write is in flight");
            // Memory allocated meanwhile must not be touched by the orphaned operations.
            let other = blocks(env.pool(), 64, 200);
            assert!(poll_once(file.read_at(0, 64 * BLOCK_BYTES)).await.is_none());
            wait_until(&env, || is_idle(&env)).await;
            assert_eq!(other.to_vec()[0], 200);
            drop(other);
            assert_eq!(env.pool().used_bytes(), 0);
            let bytes = file.read_at(0, 64 * BLOCK_BYTES).await.unwrap();
            assert_eq!(bytes[0], round);
        }
    });
}

/// Number of this process's descriptors that refer to a file.
fn open_descriptors(path: &Path) -> usize {
    let entries = std::fs::read_dir("/proc/self/fd").unwrap();
    // A descriptor may be closed before its link is read.
    let targets = entries.filter_map(|entry| std::fs::read_link(entry.unwrap().path()).ok());
    targets.filter(|target| target == path).count()
}

#[test]
fn files_of_orphaned_opens_are_closed() {
    in_directory("orphaned-open", async |env, dir| {
        let path = dir.join("a");
        let file = env.open(&path, OpenMode::CreateNew).await.unwrap();
        assert_eq!(open_descriptors(&path), 1);
        for _ in 0..200 {
            assert!(poll_once(env.open(&path, OpenMode::ReadOnly)).await.is_none());
        }
        wait_until(&env, || is_idle(&env)).await;
        wait_until(&env, || open_descriptors(&path) == 1).await;
        drop(file);
        wait_until(&env, || open_descriptors(&path) == 0).await;
    });
}

#[test]
fn file_is_closed_after_its_orphaned_writes() {
    in_directory("close", async |env, dir| {
        let path = dir.join("a");
        let file = env.open(&path, OpenMode::CreateNew).await.unwrap();
        for i in 0..100_u8 {
            let write = file.write_at(u64::from(i) * BLOCK, vec![blocks(env.pool(), 1, i + 1)]);
            assert!(poll_once(write).await.is_none());
        }
        drop(file);
        // It would get the number of the first file if that were closed.
        let _other = env.open(&dir.join("b"), OpenMode::CreateNew).await.unwrap();
        wait_until(&env, || is_idle(&env) && open_descriptors(&path) == 0).await;
        let written = std::fs::read(&path).unwrap();
        assert!(written.chunks(BLOCK_BYTES).map(|block| block[0]).eq(1..=100));
        assert!(std::fs::read(dir.join("b")).unwrap().is_empty());
    });
}

/// File threads get their next job from the shard, so the others stay queued while it blocks.
#[test]
fn prioritized_write_overtakes_operations_that_wait_for_file_threads() {
    in_directory("priority", async |env, dir| {
        if env.ring().backend() != Backend::Epoll {
            return;
        }
        let busy = env.open(&dir.join("busy"), OpenMode::CreateNew).await.unwrap();
        let wal = env.open(&dir.join("wal"), OpenMode::CreateNew).await.unwrap();
        wal.prioritize_writes();
        for i in 0..40 {
            poll_once(busy.write_at(i * BLOCK, vec![blocks(env.pool(), 1, 1)])).await;
            poll_once(busy.read_at(0, BLOCK_BYTES)).await;
            poll_once(busy.sync_data()).await;
        }
        poll_once(wal.write_durably(0, vec![blocks(env.pool(), 1, 1)])).await;
        let deadline = env.now().plus_ms(TIMEOUT_MS);
        while wal.size().await.unwrap() == 0 {
            assert!(env.now() < deadline, "the write waits");
            std::thread::park_timeout(std::time::Duration::from_millis(1));
        }
        assert!(busy.size().await.unwrap() <= 16 * BLOCK, "the number of threads is bounded");
        wait_until(&env, || is_idle(&env)).await;
        assert_eq!(busy.size().await.unwrap(), 40 * BLOCK);
    });
}

/// Whether the page cache has the first page of a file.
fn is_cached(path: &Path) -> bool {
    let file = std::fs::File::open(path).unwrap();
    let (null, fd, mut state) = (std::ptr::null_mut(), file.as_raw_fd(), 0);
    // SAFETY: the kernel chooses the address.
    let page = unsafe { libc::mmap(null, 1, libc::PROT_READ, libc::MAP_SHARED, fd, 0) };
    // SAFETY: the kernel writes one byte for one page.
    assert_eq!(unsafe { libc::mincore(page, 1, &raw mut state) }, 0);
    // SAFETY: nothing refers to the page.
    assert_eq!(unsafe { libc::munmap(page, 1) }, 0);
    state & 1 == 1
}

/// The kernel drops only clean pages, so a page that has left the cache has been written.
#[test]
fn buffered_file_is_read_from_disk_after_it_is_opened_and_after_a_failed_write() {
    in_directory("cache", async |env, dir| {
        let is_in_memory = rustix::fs::statfs(&dir).unwrap().f_type == libc::TMPFS_MAGIC;
        if !env.ring().refuses_direct_io().get() || is_in_memory {
            return;
        }
        let path = dir.join("a");
        std::fs::write(&path, [7; BLOCK_BYTES]).unwrap();
        assert!(is_cached(&path));
        let file = env.open(&path, OpenMode::ReadOnly).await.unwrap();
        assert!(!is_cached(&path) && uses_buffered_files());
        assert_eq!(file.read_at(0, BLOCK_BYTES).await.unwrap()[..], [7; BLOCK_BYTES]);
        assert!(is_cached(&path));
        assert!(file.write_at(0, vec![blocks(env.pool(), 1, 0)]).await.is_err());
        assert!(!is_cached(&path));
    });
}
