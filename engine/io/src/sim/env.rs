//! [`Env`](crate::Env) and [`File`] of a simulated machine.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_base::Few;
use millrace_base::limits::BLOCK_BYTES;
use millrace_formats::types::{Nanos, ShardId, TimestampMs};

use super::descriptors::Descriptor;
use super::disk::{Edit, os_error};
use super::fault::{Fault, FaultRule, OpKind};
use super::namespace::{Inode, Node};
use super::oneshot::Oneshot;
use super::socket::{SimListener, SimStream};
use super::world::{SimShard, World};
use crate::file::{DirEntry, File, OpenMode, temporary_path};
use crate::memory::{AlignedSlice, Pool};
use crate::shortage::Shortages;
use crate::timers::Sleep;
use crate::wake::Wake;

/// Wall-clock time at simulated time 0: 2026-01-01 in milliseconds.
const WALL_START_MS: TimestampMs = 1_767_225_600_000;
/// One operation in this many is slow.
const SLOW_ONE_IN: u64 = 64;
const SLOW_FACTOR: u64 = 20;
/// The longest duration of a computation on a helper thread in nanoseconds.
const COMPUTE_NANOS_MAX: u64 = 2_000_000;

/// The shortest and longest usual duration of an operation in nanoseconds.
const fn latency(kind: OpKind) -> (u64, u64) {
    match kind {
        OpKind::Read => (10_000, 300_000),
        OpKind::Write => (20_000, 400_000),
        OpKind::Sync | OpKind::SyncDir => (50_000, 1_500_000),
        OpKind::Open
        | OpKind::Allocate
        | OpKind::Truncate
        | OpKind::CreateDir
        | OpKind::ListDir
        | OpKind::Remove
        | OpKind::Rename => (10_000, 500_000),
    }
}

fn fault_result(fault: Option<Fault>) -> io::Result<()> {
    match fault {
        Some(Fault::Io) => Err(os_error(libc::EIO)),
        Some(Fault::NoSpace) => Err(os_error(libc::ENOSPC)),
        Some(Fault::ShortWrite) => Err(io::ErrorKind::WriteZero.into()),
        Some(Fault::Stall(_) | Fault::FlipBit) | None => Ok(()),
    }
}

/// Starts an operation and waits for it. It completes even if the future is dropped.
async fn run_op<T: 'static>(
    world: &Rc<World>,
    kind: OpKind,
    path: &Path,
    work: impl FnOnce(&World, Option<Fault>) -> io::Result<T> + 'static,
) -> io::Result<T> {
    let number = world.op_kinds.borrow().len() as u64;
    let text = path.to_string_lossy();
    let fault = world.faults.borrow_mut().take(number, kind, &text);
    world.op_kinds.borrow_mut().push(kind);
    let hash = u64::from(crc32c::crc32c(text.as_bytes()));
    world.trace(&[5, kind as u64, number, hash]);
    let nanos = {
        let mut prng = world.prng.borrow_mut();
        let (shortest, longest) = latency(kind);
        let usual = shortest + prng.below(longest - shortest);
        let slow = if prng.one_in(SLOW_ONE_IN) { SLOW_FACTOR } else { 1 };
        match fault {
            Some(Fault::Stall(nanos)) => (usual * slow).saturating_add(nanos),
            _ => usual * slow,
        }
    };
    let result = Oneshot::new();
    let sender = Rc::clone(&result);
    world.complete_after(nanos, move |world| {
        let output = work(world, fault);
        let code = match &output {
            Ok(_) => 0,
            Err(error) => u64::from(error.raw_os_error().unwrap_or(-1).unsigned_abs()),
        };
        world.trace(&[6, number, code]);
        sender.set(output);
    });
    poll_fn(|cx| result.poll(cx)).await
}

/// Runs an operation that has no effect if a fault makes it fail.
async fn run_simple_op<T: 'static>(
    world: &Rc<World>,
    kind: OpKind,
    path: &Path,
    work: impl FnOnce(&World, &Path) -> io::Result<T> + 'static,
) -> io::Result<T> {
    let owned = path.to_path_buf();
    let work = move |world: &World, fault| {
        fault_result(fault)?;
        work(world, &owned)
    };
    run_op(world, kind, path, work).await
}

/// An open file description, shared by clones of a [`SimFile`].
struct Handle {
    world: Rc<World>,
    incarnation: u64,
    inode: Inode,
    path: PathBuf,
    _descriptor: Descriptor,
    pool: Arc<Pool>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if self.incarnation == self.world.incarnation.get() {
            self.world.disk.borrow_mut().close(self.inode);
        }
    }
}

/// An open file of the simulated disk.
#[derive(Clone)]
pub struct SimFile {
    handle: Rc<Handle>,
    writable: bool,
}

impl SimFile {
    async fn submit_edit(&self, kind: OpKind, edit: Edit) -> io::Result<()> {
        if !self.writable {
            return Err(os_error(libc::EBADF));
        }
        let world = &self.handle.world;
        if let Edit::Write(position, bytes) = &edit {
            world.trace(&[7, *position, u64::from(crc32c::crc32c(bytes))]);
        }
        let inode = self.handle.inode;
        let space = world.disk.borrow().check_free_space(inode, &edit);
        let id = world.disk.borrow_mut().begin_edit(inode, edit)?;
        let handle = Rc::clone(&self.handle);
        let work = move |world: &World, fault| {
            let result = fault_result(fault).and(space);
            let mut disk = world.disk.borrow_mut();
            let result = match result {
                Ok(()) => disk
                    .complete_edit(inode, id)
                    .and_then(|()| disk.set_modified(inode, wall_ms(world))),
                Err(error) => {
                    let mut prng = world.prng.borrow_mut();
                    if fault.is_some() && kind == OpKind::Write {
                        world.failed_files.borrow_mut().push(handle.path.clone());
                    }
                    match fault {
                        Some(Fault::ShortWrite) => {
                            disk.complete_short_write(inode, id, &mut prng)?
                        }
                        _ => disk.fail_edit(inode, id, &mut prng),
                    }
                    Err(error)
                }
            };
            drop(disk);
            // The file stays open until the operation has completed.
            drop(handle);
            result
        };
        run_op(world, kind, &self.handle.path, work).await
    }

    /// Reads a range that need not be aligned.
    async fn read_range(&self, position: u64, len: usize) -> io::Result<Vec<u8>> {
        let handle = Rc::clone(&self.handle);
        let work = move |world: &World, fault| {
            let read = fault_result(fault)
                .and_then(|()| world.disk.borrow_mut().read(handle.inode, position, len));
            let mut bytes = read?;
            if fault == Some(Fault::FlipBit) && !bytes.is_empty() {
                let mut prng = world.prng.borrow_mut();
                let (at, bit) = (prng.index(bytes.len()), prng.below(8));
                bytes[at] ^= 1 << bit;
            }
            Ok(bytes)
        };
        run_op(&self.handle.world, OpKind::Read, &self.handle.path, work).await
    }
}

fn wall_ms(world: &World) -> TimestampMs {
    let since_start_ms = TimestampMs::try_from(world.time().0 / 1_000_000).unwrap_or_default();
    WALL_START_MS + since_start_ms + world.wall_adjustment_ms.get()
}

fn assert_aligned(position: u64, len: usize) {
    assert!(position.is_multiple_of(BLOCK_BYTES as u64), "direct I/O needs whole blocks");
    assert!(len.is_multiple_of(BLOCK_BYTES), "direct I/O needs whole blocks");
}

impl File for SimFile {
    async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        assert_aligned(position, len);
        // In memory of a pool, as with io_uring, so that tests can measure it.
        let mut buffer = self.handle.pool.buffer(len);
        let bytes = self.read_range(position, len).await?;
        self.handle.world.bytes_read.update(|count| count + bytes.len());
        buffer.truncate(bytes.len());
        buffer.as_mut_slice().copy_from_slice(&bytes);
        Ok(buffer.freeze())
    }

    async fn write_at(
        &self,
        position: u64,
        slices: impl Into<Few<AlignedSlice>>,
    ) -> io::Result<()> {
        let slices: Few<_> = slices.into();
        let len: usize = slices.iter().map(AlignedSlice::len).sum();
        let mut bytes = Vec::with_capacity(len);
        for slice in &slices {
            bytes.extend_from_slice(&slice.to_vec());
        }
        assert_aligned(position, bytes.len());
        if bytes.is_empty() {
            return Ok(());
        }
        let mut submitted = Bytes::from(bytes);
        let result =
            self.submit_edit(OpKind::Write, Edit::Write(position, submitted.clone())).await;
        for slice in &slices {
            let is_stable = submitted.split_to(slice.len()) == slice.to_vec();
            assert!(is_stable, "memory has changed while it was written to disk");
        }
        result
    }

    async fn sync_data(&self) -> io::Result<()> {
        let handle = Rc::clone(&self.handle);
        let mark = self.handle.world.disk.borrow().last_change_id();
        let work = move |world: &World, fault| {
            let inode = handle.inode;
            if let Err(error) = fault_result(fault) {
                let mut prng = world.prng.borrow_mut();
                world.disk.borrow_mut().sync_failed(inode, mark, &mut prng);
                world.failed_files.borrow_mut().push(handle.path.clone());
                return Err(error);
            }
            world.disk.borrow_mut().sync(inode, mark)
        };
        run_op(&self.handle.world, OpKind::Sync, &self.handle.path, work).await
    }

    async fn allocate(&self, len: u64) -> io::Result<()> {
        self.submit_edit(OpKind::Allocate, Edit::Allocate(len)).await
    }

    async fn truncate(&self, len: u64) -> io::Result<()> {
        self.submit_edit(OpKind::Truncate, Edit::Truncate(len)).await
    }

    async fn size(&self) -> io::Result<u64> {
        self.handle.world.disk.borrow_mut().size(self.handle.inode)
    }

    fn link_count(&self) -> io::Result<u64> {
        Ok(self.handle.world.disk.borrow().link_count(self.handle.inode))
    }

    async fn modified_ms(&self) -> io::Result<TimestampMs> {
        self.handle.world.disk.borrow_mut().modified_ms(self.handle.inode)
    }

    async fn written_end(&self) -> io::Result<u64> {
        self.handle.world.disk.borrow_mut().written_end(self.handle.inode)
    }
}

/// The [`Env`](crate::Env) of one simulated shard.
#[derive(Clone)]
pub struct SimEnv {
    world: Rc<World>,
    shard: Rc<SimShard>,
}

impl SimEnv {
    pub(super) fn new(world: Rc<World>, shard: Rc<SimShard>) -> Self {
        Self { world, shard }
    }

    /// The shard's index.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.shard.id
    }

    /// Returns the files in which a fault made a write or a flush fail since the machine was started.
    #[must_use]
    pub fn failed_files(&self) -> Vec<PathBuf> {
        self.world.failed_files.borrow().clone()
    }

    /// Makes the next operation of a kind fail, whatever its path.
    pub fn fail_next(&self, kind: OpKind, fault: Fault) {
        self.world.faults.borrow_mut().add(FaultRule::Next(kind, String::new(), fault));
    }

    async fn descriptor(&self) -> io::Result<Descriptor> {
        self.shard.shortages.retry(&self.world, async || self.world.descriptors.allocate()).await
    }

    async fn open_file(&self, path: &Path, create: bool, writable: bool) -> io::Result<SimFile> {
        let descriptor = self.descriptor().await?;
        let (shared_world, pool) = (Rc::clone(&self.world), Arc::clone(self.pool()));
        let incarnation = self.world.incarnation.get();
        // The handle is created with the file, which is thus closed if the future has been dropped.
        let work = move |world: &World, path: &Path| {
            let inode = world.disk.borrow_mut().open(path, create)?;
            Ok(Rc::new(Handle {
                world: shared_world,
                incarnation,
                inode,
                path: path.to_path_buf(),
                _descriptor: descriptor,
                pool,
            }))
        };
        let handle = run_simple_op(&self.world, OpKind::Open, path, work).await?;
        Ok(SimFile { handle, writable })
    }

    pub(crate) async fn write_unflushed(&self, path: &Path, bytes: Bytes) -> io::Result<SimFile> {
        let file = match self.open_file(path, true, true).await {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                self.remove_file(path).await?;
                self.open_file(path, true, true).await?
            }
            created => created?,
        };
        file.submit_edit(OpKind::Write, Edit::Write(0, bytes)).await?;
        Ok(file)
    }

    pub(crate) fn listen(&self, address: SocketAddr) -> io::Result<SimListener> {
        self.world.interface.borrow().listen(address)
    }

    pub(crate) async fn connect(&self, address: SocketAddr) -> io::Result<SimStream> {
        let interface = Rc::clone(&self.world.interface.borrow());
        interface.connect(address).await
    }

    pub(crate) fn now(&self) -> Nanos {
        self.world.time()
    }

    pub(crate) fn wall_ms(&self) -> TimestampMs {
        wall_ms(&self.world)
    }

    pub(crate) fn random(&self) -> u64 {
        self.world.random()
    }

    pub(crate) fn spawn(&self, task: BoxedLocal<()>) {
        self.world.spawn(self.shard.id, task);
    }

    pub(crate) async fn sleep_until(&self, deadline: Nanos) {
        Sleep::new(Rc::clone(&self.world), deadline).await;
    }

    pub(crate) async fn compute_for_client<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let nanos = self.random() % COMPUTE_NANOS_MAX;
        self.sleep_until(Nanos(self.now().0 + nanos)).await;
        Ok(work())
    }

    pub(crate) async fn compute_in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.compute_for_client(work).await
    }

    pub(crate) fn pool(&self) -> &Arc<Pool> {
        &self.shard.pool
    }

    pub(crate) fn shortages(&self) -> &Shortages {
        &self.shard.shortages
    }

    pub(crate) fn waker(&self) -> Arc<dyn Wake> {
        Arc::clone(&self.shard.waker) as Arc<dyn Wake>
    }

    pub(crate) fn notify(&self) {
        self.shard.notify.raise();
    }

    pub(crate) async fn notified(&self) {
        self.shard.notify.wait().await;
    }

    pub(crate) fn delays_messages(&self) -> bool {
        self.now() < self.shard.messages_delayed_until.get()
    }

    /// Makes each batch of a client keep this shard busy for this many nanoseconds.
    pub fn set_batch_cost(&self, nanos: u64) {
        self.shard.batch_cost.set(nanos);
    }

    pub(crate) fn spend_on_batches(&self, count: usize) {
        let nanos = self.shard.batch_cost.get() * count as u64;
        if nanos > 0 {
            self.shard.cpu_time.update(|time| time + nanos);
            self.shard.stalled_until.update(|until| Nanos(until.max(self.now()).0 + nanos));
        }
    }

    pub(crate) fn cpu_time(&self) -> Nanos {
        let ahead = self.shard.stalled_until.get().0.saturating_sub(self.now().0);
        Nanos(self.shard.cpu_time.get().saturating_sub(ahead))
    }

    pub(crate) const fn file_system(&self) -> &Self {
        self
    }

    pub(crate) async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<SimFile> {
        let (create, writable) = match mode {
            OpenMode::ReadWrite => (false, true),
            OpenMode::CreateNew => (true, true),
            OpenMode::ReadOnly => (false, false),
        };
        self.open_file(path, create, writable).await
    }

    pub(crate) async fn read_file(&self, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
        let file = self.open_file(path, false, false).await?;
        let too_large = || io::Error::new(io::ErrorKind::InvalidData, "the file is too large");
        let size = usize::try_from(file.size().await?).map_err(|_| too_large())?;
        if size > bytes_max {
            return Err(too_large());
        }
        file.read_range(0, size).await
    }

    pub(crate) async fn write_file_atomically(&self, path: &Path, bytes: Bytes) -> io::Result<()> {
        let temporary = temporary_path(path);
        self.write_unflushed(&temporary, bytes).await?.sync_data().await?;
        self.rename(&temporary, path).await?;
        self.sync_dir(path.parent().unwrap_or(path)).await
    }

    pub(crate) async fn create_one_dir(&self, path: &Path) -> io::Result<bool> {
        let work = |world: &World, path: &Path| world.disk.borrow_mut().create_dir(path);
        match run_simple_op(&self.world, OpKind::CreateDir, path, work).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let is_dir = self.world.disk.borrow().lookup(path) == Some(Node::Dir);
                if is_dir { Ok(false) } else { Err(error) }
            }
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn create_dir(&self, path: &Path) -> io::Result<()> {
        for dir in path.ancestors().collect::<Vec<_>>().into_iter().rev() {
            if self.create_one_dir(dir).await? {
                self.sync_dir(dir.parent().unwrap_or(dir)).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn list_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let _descriptor = self.descriptor().await?;
        let work = |world: &World, path: &Path| world.disk.borrow().list(path);
        let entries = run_simple_op(&self.world, OpKind::ListDir, path, work).await?;
        let entry = |(path, node): (PathBuf, Node)| {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            DirEntry { path, name, is_dir: node == Node::Dir }
        };
        Ok(entries.into_iter().map(entry).collect())
    }

    pub(crate) async fn list_dirs(&self, paths: &[PathBuf]) -> io::Result<Vec<Vec<DirEntry>>> {
        let mut listings = Vec::new();
        for path in paths {
            listings.push(self.list_dir(path).await?);
        }
        Ok(listings)
    }

    pub(crate) async fn remove_file(&self, path: &Path) -> io::Result<()> {
        let work = |world: &World, path: &Path| world.disk.borrow_mut().remove_file(path);
        run_simple_op(&self.world, OpKind::Remove, path, work).await
    }

    pub(crate) async fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let _descriptor = self.descriptor().await?;
        let work = |world: &World, path: &Path| world.disk.borrow_mut().remove_tree(path);
        run_simple_op(&self.world, OpKind::Remove, path, work).await
    }

    pub(crate) async fn remove_small_dir(&self, path: &Path, bytes_max: u64) -> io::Result<bool> {
        let _descriptor = self.descriptor().await?;
        let work = move |world: &World, path: &Path| {
            let (mut disk, mut bytes) = (world.disk.borrow_mut(), 0);
            for (_, node) in disk.list(path)? {
                let Node::File(inode) = node else { return Ok(false) };
                bytes += disk.size(inode)?;
            }
            if bytes > bytes_max { Ok(false) } else { disk.remove_tree(path).map(|()| true) }
        };
        run_simple_op(&self.world, OpKind::Remove, path, work).await
    }

    pub(crate) async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let to = to.to_path_buf();
        let work = move |world: &World, from: &Path| world.disk.borrow_mut().rename(from, &to);
        run_simple_op(&self.world, OpKind::Rename, from, work).await
    }

    pub(crate) async fn link_file(&self, from: &Path, to: &Path) -> io::Result<()> {
        let to = to.to_path_buf();
        let work = move |world: &World, from: &Path| world.disk.borrow_mut().link(from, &to);
        run_simple_op(&self.world, OpKind::Rename, from, work).await
    }

    /// Also on a disk that copies on write, as xfs does for a file with reflinks.
    pub(crate) async fn overwrites_in_place(&self, path: &Path) -> io::Result<bool> {
        run_simple_op(&self.world, OpKind::Open, path, |_: &World, _: &Path| Ok(true)).await
    }

    pub(crate) fn free_bytes(&self, _: &Path) -> impl Future<Output = io::Result<u64>> {
        std::future::ready(Ok(self.world.disk.borrow().free_bytes()))
    }

    pub(crate) async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let _descriptor = self.descriptor().await?;
        let mark = self.world.disk.borrow().last_change_id();
        let work = move |world: &World, path: &Path| world.disk.borrow_mut().sync_dir(path, mark);
        run_simple_op(&self.world, OpKind::SyncDir, path, work).await
    }

    pub(crate) async fn flushable_file_system(&self, path: &Path) -> io::Result<Option<u64>> {
        let _descriptor = self.descriptor().await?;
        let node = self.world.disk.borrow().lookup(path);
        node.map(|_| Some(0)).ok_or_else(|| os_error(libc::ENOENT))
    }

    pub(crate) async fn sync_file_system(&self, file: &SimFile) -> io::Result<()> {
        let _descriptor = self.descriptor().await?;
        let mark = self.world.disk.borrow().last_change_id();
        // Only the log directory of the file, as if each had its own disk.
        let work = move |world: &World, path: &Path| {
            world.disk.borrow_mut().sync_tree(path.parent().unwrap_or(path), mark)
        };
        run_simple_op(&self.world, OpKind::Sync, &file.handle.path, work).await
    }
}
