//! Runs writes and flushes on threads, where io_uring is not available.

use std::fs::File;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{Builder, JoinHandle};

use bytes::Bytes;
use rustix::io::{ReadWriteFlags, pwritev2};

#[derive(Clone, Copy)]
pub enum DiskOperation {
    Write { offset: u64, flags: ReadWriteFlags },
    Flush,
}

/// An operation and its token.
type Submission = (DiskOperation, u64);
/// The index of a thread, and the token of the operation that it has completed.
type Completion = (usize, io::Result<u64>);

/// One thread for each operation in flight. Dropping this waits for all of them.
pub struct WriteThreads {
    file: Arc<File>,
    buffer: Bytes,
    threads: Vec<(Sender<Submission>, JoinHandle<()>)>,
    /// Indexes in `threads`.
    idle: Vec<usize>,
    completed: Sender<Completion>,
    completions: Receiver<Completion>,
}

impl WriteThreads {
    pub fn new(file: File, buffer: Bytes) -> Self {
        let (completed, completions) = channel();
        let (threads, idle) = (Vec::new(), Vec::new());
        Self { file: Arc::new(file), buffer, threads, idle, completed, completions }
    }

    pub fn in_flight(&self) -> usize {
        self.threads.len() - self.idle.len()
    }

    pub fn submit(&mut self, operation: DiskOperation, token: u64) -> io::Result<()> {
        let index = self.idle.pop().map_or_else(|| self.add_thread(), Ok)?;
        self.threads[index].0.send((operation, token)).map_err(io::Error::other)
    }

    /// Waits for an operation and returns its token.
    pub fn wait(&mut self) -> io::Result<u64> {
        let (index, result) = self.completions.recv().map_err(io::Error::other)?;
        self.idle.push(index);
        result
    }

    fn add_thread(&mut self) -> io::Result<usize> {
        let (sender, operations) = channel();
        let (file, buffer) = (Arc::clone(&self.file), self.buffer.clone());
        let (index, completed) = (self.threads.len(), self.completed.clone());
        let thread = Builder::new().name("disk".into()).spawn(move || {
            for (operation, token) in operations {
                let result = match operation {
                    DiskOperation::Write { offset, flags } => {
                        let slices = [IoSlice::new(&buffer)];
                        pwritev2(&file, &slices, offset, flags).map(drop).map_err(io::Error::from)
                    }
                    DiskOperation::Flush => file.sync_data(),
                };
                completed.send((index, result.map(|()| token))).ok();
            }
        })?;
        self.threads.push((sender, thread));
        Ok(index)
    }
}

impl Drop for WriteThreads {
    fn drop(&mut self) {
        for (sender, thread) in self.threads.drain(..) {
            drop(sender);
            thread.join().ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operation_completes_with_its_token_or_its_error() {
        let path = std::env::temp_dir().join(format!("bench-write-threads-{}", std::process::id()));
        let buffer = Bytes::from_iter(0..100);
        let write = |offset| DiskOperation::Write { offset, flags: ReadWriteFlags::DSYNC };
        let mut threads = WriteThreads::new(File::create(&path).unwrap(), buffer.clone());
        for (operation, token) in [(write(100), 1), (write(0), 2), (DiskOperation::Flush, 3)] {
            threads.submit(operation, token).unwrap();
        }
        assert_eq!(threads.in_flight(), 3);
        let mut tokens = [(); 3].map(|()| threads.wait().unwrap());
        tokens.sort_unstable();
        assert_eq!((tokens, threads.in_flight()), ([1, 2, 3], 0));
        assert_eq!(std::fs::read(&path).unwrap(), buffer.repeat(2));

        let mut read_only = WriteThreads::new(File::open(&path).unwrap(), buffer);
        read_only.submit(write(0), 4).unwrap();
        assert_eq!(read_only.wait().unwrap_err().raw_os_error(), Some(libc::EBADF));
        std::fs::remove_file(path).unwrap();
    }
}
