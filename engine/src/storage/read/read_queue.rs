//! Keeps the reads of consumers that are behind from delaying commits, which wait for everything that the disk has accepted before them.

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::io::File;
use crate::memory::{Pool, ReadTarget};
use crate::storage::limits::{
    QUEUED_BYTES_AFTER_WRITE, QUEUED_READ_BYTES, UNQUEUED_BYTES_MAX, UNQUEUED_BYTES_PER_WRITTEN,
};
use crate::storage::scheduler::semaphore::Semaphore;

/// While a shard writes, its reads take turns and are split into small operations. A multiple of what it writes is exempt, so that readers
/// catch up under any load.
#[derive(Debug)]
pub struct ReadQueue {
    pool: Arc<Pool>,
    turn: Semaphore,
    written_bytes: Cell<u64>,
    /// How much more is read through the queue if nothing else is written.
    throughtes: Cell<u64>,
    exempt_bytes: Cell<u64>,
}

impl ReadQueue {
    pub fn new(pool: Arc<Pool>) -> Self {
        let zero = || Cell::new(0);
        let turn = Semaphore::new(1);
        Self { pool, turn, written_bytes: zero(), throughtes: zero(), exempt_bytes: zero() }
    }

    /// Notes how many bytes the shard has written since the start.
    pub fn note_written(&self, total: u64) {
        let bytes = total - self.written_bytes.replace(total);
        if bytes > 0 {
            self.throughtes.set(QUEUED_BYTES_AFTER_WRITE);
            let earned = bytes.saturating_mul(UNQUEUED_BYTES_PER_WRITTEN);
            self.exempt_bytes.update(|left| left.saturating_add(earned).min(UNQUEUED_BYTES_MAX));
        }
    }

    /// Accounts for a read, and returns whether it has to queue.
    fn must_queue(&self, len: usize) -> bool {
        let queued = self.throughtes.get();
        self.throughtes.set(queued.saturating_sub(len as u64));
        let exempt = self.exempt_bytes.get().checked_sub(len as u64);
        exempt.inspect(|left| self.exempt_bytes.set(*left)).is_none() && queued > 0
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

    use super::*;
    use crate::io::sim::Sim;
    use crate::io::{Env, OpenMode};

    const LEN: usize = 4 * QUEUED_READ_BYTES;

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
            read_queue.note_written(4096);
            assert_eq!(operations(LEN - 4096).await, 1, "the file ends");
            for _ in 1..QUEUED_BYTES_AFTER_WRITE / LEN as u64 {
                assert_eq!(operations(0).await, 4);
            }
            assert_eq!(operations(0).await, 1, "the writes have ended");
            read_queue.note_written(4096 + LEN as u64);
            for _ in 0..UNQUEUED_BYTES_PER_WRITTEN {
                assert_eq!(operations(0).await, 1, "readers outrun writers");
            }
            assert_eq!(operations(0).await, 4);
        };
        sim.run(test).unwrap();
    }
}
