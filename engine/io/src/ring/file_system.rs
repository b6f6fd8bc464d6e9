//! File system operations: opening files, directories, and small files read or written as a whole.

#![expect(unsafe_code, reason = "the kernel reads paths")]

use std::borrow::Borrow;
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use rustix::fs::{
    AtFlags, Dir, FileType, IFlags, Mode, OFlags, fstatfs, ioctl_getflags, ioctl_setflags, statat,
    statfs, unlinkat,
};

use super::blocking::BlockingThread;
use super::core::Ring;
use super::descriptor::{Descriptor, SharedFd};
use super::file::RingFile;
use super::op::Payload;
use super::operation::{Close, Completion, FileOperation, WriteOptions};
use super::{buffered, sys};
use crate::file::{DirEntry, OpenMode, temporary_path};
use crate::memory::Pool;

/// Permissions of new files and directories: only the broker's user may read its data.
const FILE_MODE: libc::mode_t = 0o600;
const DIR_MODE: libc::mode_t = 0o700;

/// The file system supports neither direct I/O nor flushes. It is the inner error of [`FileSystem::open`]'s.
#[derive(Debug, thiserror::Error)]
#[error(
    "the file system of {} supports neither direct I/O (O_DIRECT) nor flushes; \
     put the data directory on ext4, xfs, btrfs or another file system that does",
    path.display()
)]
pub struct DirectIoUnsupported {
    /// The file that could not be opened.
    pub path: PathBuf,
}

/// The path of an open operation. If the future is dropped, the descriptor is closed.
struct OpenPayload {
    _path: CString,
}

impl Payload for OpenPayload {
    fn discard(self, completion: Completion, ring: &Ring) {
        if completion.result >= 0 {
            ring.close(sys::owned_fd(completion.result), Close::InBackground);
        }
    }
}

impl Payload for (Bytes, usize) {}

fn c_path(path: &Path) -> io::Result<CString> {
    CString::new(path.as_os_str().as_bytes())
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "the path contains a NUL byte"))
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// File system access of one shard. It implements the operations of [`Env`](crate::Env) with the same
/// names.
#[derive(Clone, Debug)]
pub struct FileSystem {
    ring: Ring,
    pool: Arc<Pool>,
    blocking: Rc<BlockingThread>,
}

impl FileSystem {
    /// Files are read into buffers of `pool`; `blocking` runs system calls that backends have no operation
    /// for.
    #[must_use]
    pub fn new(ring: Ring, pool: Arc<Pool>, blocking: Rc<BlockingThread>) -> Self {
        Self { ring, pool, blocking }
    }

    pub(super) async fn open_raw(&self, path: &Path, flags: i32) -> io::Result<File> {
        let open = async || {
            let path = c_path(path)?;
            let flags = flags | libc::O_CLOEXEC;
            let operation = FileOperation::Open { path: path.as_ptr(), flags, mode: FILE_MODE };
            // SAFETY: the path is on the heap, and the operation owns it.
            let op = unsafe { self.ring.start_on_path(operation, OpenPayload { _path: path }) };
            let (completion, _) = op.await;
            completion.count()?;
            Ok(File::from(sys::owned_fd(completion.result)))
        };
        self.ring.retry(open).await
    }

    async fn open_direct(&self, path: &Path, flags: i32) -> io::Result<File> {
        #[cfg(test)]
        if self.ring.refuses_direct_io().get() {
            // Like a file system, after the file has been looked up or created.
            self.open_raw(path, flags).await?;
            return Err(io::Error::from_raw_os_error(libc::EINVAL));
        }
        self.open_raw(path, flags | libc::O_DIRECT).await
    }

    /// Opens a file after its file system has refused direct I/O.
    async fn open_buffered(&self, path: &Path, flags: i32) -> io::Result<Rc<Descriptor<File>>> {
        let is_new = flags & libc::O_CREAT != 0;
        if is_new {
            // Some file systems create the file before they reject O_DIRECT.
            drop(self.remove_file(path).await);
        }
        let file =
            Descriptor::new(self.open_raw(path, flags).await?, &self.ring, Close::InBackground);
        let Err(error) = buffered::forget_cache(&self.ring, file.clone()).await else {
            buffered::report_use(path);
            return Ok(file);
        };
        if is_new {
            drop(self.remove_file(path).await);
        }
        if error.raw_os_error() != Some(libc::EINVAL) {
            return Err(error);
        }
        let cause = DirectIoUnsupported { path: path.to_path_buf() };
        Err(io::Error::new(io::ErrorKind::Unsupported, cause))
    }

    /// Opens a file for direct I/O, or as a buffered file if its file system refuses that.
    ///
    /// # Errors
    /// The error of `open(2)`, or one that contains [`DirectIoUnsupported`].
    pub async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<RingFile> {
        let flags = match mode {
            OpenMode::ReadWrite => libc::O_RDWR,
            OpenMode::CreateNew => libc::O_RDWR | libc::O_CREAT | libc::O_EXCL,
            OpenMode::ReadOnly => libc::O_RDONLY,
        };
        let (file, is_buffered) = match self.open_direct(path, flags).await {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                (Box::pin(self.open_buffered(path, flags)).await?, true)
            }
            opened => (Descriptor::new(opened?, &self.ring, Close::InBackground), false),
        };
        let (pool, blocking) = (Arc::clone(&self.pool), Rc::clone(&self.blocking));
        Ok(RingFile::new(file, is_buffered, self.ring.clone(), pool, blocking))
    }

    /// Reads a whole file into memory, without direct I/O.
    ///
    /// # Errors
    /// The system's error, or `InvalidData` if the file is larger than `bytes_max`.
    pub async fn read_file(&self, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
        let file =
            Descriptor::new(self.open_raw(path, libc::O_RDONLY).await?, &self.ring, Close::Soon);
        let size = file.metadata()?.len();
        let too_large = || io::Error::new(io::ErrorKind::InvalidData, "the file is too large");
        let size = usize::try_from(size).map_err(|_| too_large())?;
        if size > bytes_max {
            return Err(too_large());
        }
        let mut content = Vec::with_capacity(size);
        while content.len() < size {
            let (at, len) = (content.len() as u64, (size - content.len()).min(1 << 20));
            let read = async || {
                let (completion, part) = self.ring.read(file.clone(), vec![0; len], at).await;
                Ok((completion.count()?, part))
            };
            let (count, part) = self.ring.retry(read).await?;
            if count == 0 {
                break;
            }
            content.extend_from_slice(part.get(..count).unwrap_or_default());
        }
        Ok(content)
    }

    /// Replaces a file durably, through a temporary file and a rename.
    ///
    /// # Errors
    /// The system's error. The file then has either its old or its new content.
    pub async fn write_file_atomically(&self, path: &Path, content: Bytes) -> io::Result<()> {
        let temporary = temporary_path(path);
        self.sync(self.write_unflushed(&temporary, content).await?).await?;
        self.rename(&temporary, path).await?;
        self.sync_dir(parent(path)).await
    }

    /// Creates a small file, and returns it.
    pub(crate) async fn write_unflushed(
        &self,
        path: &Path,
        content: Bytes,
    ) -> io::Result<SharedFd> {
        let flags = libc::O_WRONLY | libc::O_CREAT | libc::O_EXCL;
        let file = match self.open_raw(path, flags).await {
            // A leftover may have another name, so it is not overwritten.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                self.remove_file(path).await?;
                self.open_raw(path, flags).await?
            }
            created => created?,
        };
        let file = Descriptor::new(file, &self.ring, Close::InBackground);
        let mut total = 0;
        while total < content.len() {
            let rest = content.get(total..).unwrap_or_default();
            let len = u32::try_from(rest.len().min(1 << 20)).expect("below 2^20");
            let options = WriteOptions { offset: total as u64, ..WriteOptions::default() };
            let operation = FileOperation::Write { buffer: rest.as_ptr(), len, options };
            let write = async || {
                // SAFETY: moving a `Bytes` does not move its data, and the operation holds a reference to it.
                let op =
                    unsafe { self.ring.start(file.clone(), operation, (content.clone(), total)) };
                op.await.0.count()
            };
            match self.ring.retry(write).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                count => total += count,
            }
        }
        Ok(file)
    }

    async fn sync(&self, file: SharedFd) -> io::Result<()> {
        self.ring.sync(file).await.0.unit()
    }

    /// Creates a directory durably, with missing parents.
    ///
    /// # Errors
    /// The system's error.
    pub async fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut missing = Vec::new();
        let mut next = path;
        loop {
            match self.create_one_dir(next).await {
                Ok(created) => {
                    if created {
                        self.sync_dir(parent(next)).await?;
                    }
                    match missing.pop() {
                        Some(child) => next = child,
                        None => return Ok(()),
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    missing.push(next);
                    next = next.parent().filter(|up| !up.as_os_str().is_empty()).ok_or(error)?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns false if the directory exists already.
    pub(crate) async fn create_one_dir(&self, path: &Path) -> io::Result<bool> {
        let create = async || {
            let name = c_path(path)?;
            let operation = FileOperation::CreateDir { path: name.as_ptr(), mode: DIR_MODE };
            // SAFETY: the path is on the heap, and the operation owns it.
            let op = unsafe { self.ring.start_on_path(operation, name) };
            op.await.0.unit()
        };
        match self.ring.retry(create).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let owned = path.to_path_buf();
                let is_dir = self.blocking.run(move || owned.is_dir()).await?;
                if is_dir { Ok(false) } else { Err(error) }
            }
            Err(error) => Err(error),
        }
    }

    /// Does what `chattr +C` does to a directory, if it is on btrfs.
    ///
    /// # Errors
    /// The system's error.
    pub async fn disable_copy_on_write(&self, dir: &Path) -> io::Result<()> {
        let dir = self.open_raw(dir, libc::O_RDONLY | libc::O_DIRECTORY).await?;
        let set_flag = move || {
            if fstatfs(&dir)?.f_type == libc::BTRFS_SUPER_MAGIC {
                ioctl_setflags(&dir, ioctl_getflags(&dir)? | IFlags::NOCOW)?;
            }
            Ok(())
        };
        self.blocking.run(set_flag).await?
    }

    /// Returns the entries of a directory, sorted by name.
    ///
    /// # Errors
    /// The system's error, or `InvalidData` if a name is not valid UTF-8.
    pub async fn list_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.run_blocking(path, list).await
    }

    /// See [`crate::Env::list_dirs`].
    pub(crate) async fn list_dirs(&self, paths: &[PathBuf]) -> io::Result<Vec<Vec<DirEntry>>> {
        self.run_blocking(paths, |paths| paths.iter().map(|path| list(path)).collect()).await
    }

    /// Runs a job that opens files or directories on the helper thread.
    async fn run_blocking<P: ToOwned<Owned: Send + 'static> + ?Sized, T: Send + 'static>(
        &self,
        path: &P,
        job: impl Fn(&P) -> io::Result<T> + Copy + Send + 'static,
    ) -> io::Result<T> {
        let run = async || {
            let path = path.to_owned();
            self.blocking.run(move || job(path.borrow())).await?
        };
        self.ring.retry(run).await
    }

    /// Removes a file.
    ///
    /// # Errors
    /// The system's error.
    pub async fn remove_file(&self, path: &Path) -> io::Result<()> {
        let unlink = async || {
            let path = c_path(path)?;
            let operation = FileOperation::Unlink { path: path.as_ptr() };
            // SAFETY: the path is on the heap, and the operation owns it.
            let op = unsafe { self.ring.start_on_path(operation, path) };
            op.await.0.unit()
        };
        self.ring.retry(unlink).await
    }

    /// Removes a directory with everything in it.
    ///
    /// # Errors
    /// The system's error.
    pub async fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.run_blocking(path, |path| std::fs::remove_dir_all(path)).await
    }

    /// See [`crate::Env::remove_small_dir`].
    pub(crate) async fn remove_small_dir(&self, path: &Path, bytes_max: u64) -> io::Result<bool> {
        self.run_blocking(path, move |path| remove_if_small(path, bytes_max)).await
    }

    /// Gives a file a second name.
    pub(crate) async fn link_file(&self, from: &Path, to: &Path) -> io::Result<()> {
        let link = async || {
            let (from, to) = (from.to_owned(), to.to_owned());
            self.blocking.run(move || std::fs::hard_link(from, to)).await?
        };
        self.ring.retry(link).await
    }

    /// See [`crate::Env::overwrites_in_place`].
    pub(crate) async fn overwrites_in_place(&self, path: &Path) -> io::Result<bool> {
        let path = path.to_owned();
        let check = move || {
            let kinds = [libc::EXT4_SUPER_MAGIC, libc::XFS_SUPER_MAGIC];
            Ok(path.symlink_metadata()?.is_file() && kinds.contains(&statfs(&path)?.f_type))
        };
        self.blocking.run(check).await?
    }

    /// See [`crate::Env::free_bytes`].
    pub(crate) async fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        let path = path.to_owned();
        let stat = self.blocking.run(move || rustix::fs::statvfs(&path)).await??;
        Ok(if stat.f_blocks == 0 { u64::MAX } else { stat.f_bavail.saturating_mul(stat.f_frsize) })
    }

    /// Renames a file or directory.
    ///
    /// # Errors
    /// The system's error.
    pub async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let rename = async || {
            let (from, to) = (c_path(from)?, c_path(to)?);
            let operation = FileOperation::Rename { from: from.as_ptr(), to: to.as_ptr() };
            // SAFETY: both paths are on the heap, and the operation owns them.
            let op = unsafe { self.ring.start_on_path(operation, (from, to)) };
            op.await.0.unit()
        };
        self.ring.retry(rename).await
    }

    /// Makes changes of a directory's entries durable.
    ///
    /// # Errors
    /// The system's error.
    pub async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let dir = self.open_raw(path, libc::O_RDONLY | libc::O_DIRECTORY).await?;
        self.sync(Descriptor::new(dir, &self.ring, Close::Soon)).await
    }
}

fn list(path: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name().into_string().map_err(|name| {
            let text = format!("the file name {} is not valid UTF-8", name.display());
            io::Error::new(io::ErrorKind::InvalidData, text)
        })?;
        let is_dir = entry.file_type()?.is_dir();
        entries.push(DirEntry { path: entry.path(), name, is_dir });
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

fn remove_if_small(path: &Path, bytes_max: u64) -> io::Result<bool> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut dir = Dir::new(rustix::fs::open(path, flags, Mode::empty())?)?;
    let (mut files, mut bytes) = (Vec::new(), 0);
    while let Some(entry) = dir.read().transpose()? {
        if [c".", c".."].contains(&entry.file_name()) {
            continue;
        }
        let stat = statat(dir.fd()?, entry.file_name(), AtFlags::SYMLINK_NOFOLLOW)?;
        bytes += stat.st_size.unsigned_abs();
        if bytes > bytes_max || FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
            return Ok(false);
        }
        files.push(entry);
    }
    for file in files {
        unlinkat(dir.fd()?, file.file_name(), AtFlags::empty())?;
    }
    std::fs::remove_dir(path).map(|()| true)
}
