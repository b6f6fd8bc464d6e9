//! Keeps consumers that are behind from delaying commits, which need the shard's processor and wait for everything that the disk has accepted
//! before them.

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::types::Nanos;
use millrace_io::File;
use millrace_io::memory::{Pool, ReadTarget};

use crate::storage::limits::{
    QUEUED_BYTES_AFTER_WRITE, QUEUED_MS_AFTER_WRITE, QUEUED_NS_PER_BYTE, QUEUED_READ_BYTES,
    UNQUEUED_BYTES_MAX, UNQUEUED_BYTES_PER_WRITTEN,
};
use crate::storage::scheduler::semaphore::Semaphore;

/// The bytes that need not queue for a resource.
#[derive(Debug, Default)]
struct Exemption(Cell<u64>);

impl Exemption {
    fn note_write(&self, bytes: u64) {
        let earned = bytes.saturating_mul(UNQUEUED_BYTES_PER_WRITTEN);
        self.0.update(|left| left.saturating_add(earned).min(UNQUEUED_BYTES_MAX));
    }

    /// Returns whether it covers a read, and then accounts for it.
    fn take(&self, len: usize) -> bool {
        self.0.get().checked_sub(len as u64).inspect(|left| self.0.set(*left)).is_some()
    }
}

/// While a shard writes, its cold reads start at a limited rate, and their disk operations are small and take turns. A multiple of what it
/// writes is exempt, so that readers catch up under any load.
#[derive(Debug)]
pub struct ReadQueue {
    pool: Arc<Pool>,
    pub gives_way: Cell<bool>,
    written_bytes: Cell<u64>,
    processor: Exemption,
    /// A time instead of a number of bytes, because all reads of a fetch are scheduled at once.
    limited_until: Cell<Nanos>,
    next_start: Cell<Nanos>,
    disk: Exemption,
    /// How much more takes turns if nothing else is written.
    queued_bytes: Cell<u64>,
    turn: Semaphore,
}

impl ReadQueue {
    pub fn new(pool: Arc<Pool>) -> Self {
        Self {
            pool,
            gives_way: Cell::new(true),
            written_bytes: Cell::new(0),
            processor: Exemption::default(),
            limited_until: Cell::default(),
            next_start: Cell::default(),
            disk: Exemption::default(),
            queued_bytes: Cell::new(0),
            turn: Semaphore::new(1),
        }
    }

    /// Notes how many bytes the shard has written since the start.
    pub fn note_written(&self, now: Nanos, total: u64) {
        let bytes = total - self.written_bytes.replace(total);
        if bytes > 0 && self.gives_way.get() {
            self.processor.note_write(bytes);
            self.limited_until.set(now.plus_ms(QUEUED_MS_AFTER_WRITE));
            self.disk.note_write(bytes);
            self.queued_bytes.set(QUEUED_BYTES_AFTER_WRITE);
        }
    }

    /// Returns when a cold read of `len` bytes may start, if it has to wait.
    pub fn schedule(&self, now: Nanos, len: usize) -> Option<Nanos> {
        if self.processor.take(len) || now >= self.limited_until.get() {
            return None;
        }
        let start = self.next_start.get().max(now);
        self.next_start.set(Nanos(start.0 + len as u64 * QUEUED_NS_PER_BYTE));
        (start > now).then_some(start)
    }

    /// Accounts for a disk operation, and returns whether it has to take turns.
    fn must_queue(&self, len: usize) -> bool {
        let queued = self.queued_bytes.get();
        self.queued_bytes.set(queued.saturating_sub(len as u64));
        !self.disk.take(len) && queued > 0
    }

    /// Like [`File::read_at`].
    pub async fn read_at(&self, file: &impl File, position: u64, len: usize) -> io::Result<Bytes> {
        if !self.must_queue(len) {
            return file.read_at(position, len).await;
        }
        let allocate = || self.pool.buffer(len);
        let (mut buffer, count) = self.read_in_turn(file, position, allocate).await?;
        buffer.truncate(count);
        Ok(buffer.freeze())
    }

    /// Fills the target of `len` bytes that `allocate` returns. Returns it with the number of bytes, which is lower at the end of the file.
    pub async fn read_into<T: ReadTarget>(
        &self,
        file: &impl File,
        (position, len): (u64, usize),
        allocate: impl FnOnce() -> T,
    ) -> io::Result<(T, usize)> {
        match self.must_queue(len) {
            true => self.read_in_turn(file, position, allocate).await,
            false => file.read_into(position, allocate(), 0..len).await,
        }
    }

    async fn read_in_turn<T: ReadTarget>(
        &self,
        file: &impl File,
        position: u64,
        allocate: impl FnOnce() -> T,
    ) -> io::Result<(T, usize)> {
        let _turn = self.turn.acquire().await;
        let mut target = allocate();
        let len = target.bytes().len();
        for start in (0..len).step_by(QUEUED_READ_BYTES) {
            let end = len.min(start + QUEUED_READ_BYTES);
            let count;
            (target, count) = file.read_into(position + start as u64, target, start..end).await?;
            if start + count < end {
                return Ok((target, start + count));
            }
        }
        Ok((target, len))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::rc::Rc;

    use millrace_io::OpenMode;
    use millrace_io::sim::Sim;

    use super::*;

    const LEN: usize = 4 * QUEUED_READ_BYTES;

    #[test]
    fn reads_start_at_a_limited_rate_only_beside_light_writes() {
        let (queue, now) = (ReadQueue::new(Pool::new(0)), Nanos(5));
        let starts = || [(); 3].map(|()| queue.schedule(now, LEN));
        assert_eq!(starts(), [None; 3]);
        queue.note_written(now, 1);
        let after = |reads: u64| Some(Nanos(5 + reads * LEN as u64 * QUEUED_NS_PER_BYTE));
        assert_eq!(starts(), [None, after(1), after(2)]);
        for reads in 3..50 {
            assert_eq!(queue.schedule(now, LEN), after(reads), "a large fetch");
        }
        let later = now.plus_ms(QUEUED_MS_AFTER_WRITE);
        assert_eq!(queue.schedule(later, LEN), None, "the writes have ended");
        queue.note_written(now, 1 + LEN as u64);
        assert_eq!(starts(), [None; 3], "readers outrun writers");
    }

    #[test]
    fn reads_are_split_only_beside_light_writes() {
        let sim = Rc::new(Sim::new(1));
        let (env, own) = (sim.env(0), Rc::clone(&sim));
        let test = async move {
            env.create_dir(Path::new("/d")).await.unwrap();
            let file = env.open(Path::new("/d/log"), OpenMode::CreateNew).await.unwrap();
            let content: Vec<u8> = (0..LEN).map(|at| (at % 251) as u8).collect();
            let mut buffer = env.pool().buffer(LEN);
            buffer.as_mut_slice().copy_from_slice(&content);
            file.write_at(0, vec![buffer.into_aligned_slice()]).await.unwrap();
            let read_queue = ReadQueue::new(Arc::clone(env.pool()));
            let operations = async |position: usize| {
                let before = own.disk_ops();
                let bytes = read_queue.read_at(&file, position as u64, LEN).await.unwrap();
                assert!(bytes == content[position..]);
                own.disk_ops() - before
            };
            assert_eq!(operations(0).await, 1);
            read_queue.note_written(env.now(), 4096);
            assert_eq!(operations(LEN - 4096).await, 1, "the file ends");
            for _ in 1..QUEUED_BYTES_AFTER_WRITE / LEN as u64 {
                assert_eq!(operations(0).await, 4);
            }
            assert_eq!(operations(0).await, 1, "the writes have ended");
            read_queue.note_written(env.now(), 4096 + LEN as u64);
            for _ in 0..UNQUEUED_BYTES_PER_WRITTEN {
                assert_eq!(operations(0).await, 1, "readers outrun writers");
            }
            assert_eq!(operations(0).await, 4);
        };
        sim.run(test).unwrap();
    }
}
