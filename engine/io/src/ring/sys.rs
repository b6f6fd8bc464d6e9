//! Safe wrappers around the system calls that the shard makes directly, outside of its backend.

#![expect(
    unsafe_code,
    reason = "raw descriptors, and the calls that rustix and socket2 do not offer"
)]

use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

use rustix::event::EventfdFlags;
use rustix::process::{Resource, getpid, getrlimit};
use rustix::thread::{sched_getaffinity, sched_setaffinity};
use socket2::{Domain, Protocol, Socket, Type};

fn checked(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Reads a clock, with a third of the instructions that `std::time` needs. Times before its epoch are 0.
#[inline]
pub(crate) fn clock_ns(clock: libc::clockid_t) -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes only to `time`. It fails only for unknown clocks.
    unsafe { libc::clock_gettime(clock, &raw mut time) };
    u64::try_from(time.tv_sec * 1_000_000_000 + time.tv_nsec).unwrap_or(0)
}

/// Takes ownership of a descriptor that a system call has just returned.
pub(super) fn owned_fd(fd: RawFd) -> OwnedFd {
    // SAFETY: the caller received this descriptor from the kernel and is its only owner.
    unsafe { OwnedFd::from_raw_fd(fd) }
}

pub(super) fn is_all_acknowledged(socket: &TcpStream) -> io::Result<bool> {
    tcp_info(socket).map(|info| info.tcpi_unacked == 0 && info.tcpi_notsent_bytes == 0)
}

/// Creates an eventfd with counter 0.
///
/// # Errors
/// The error of `eventfd(2)`, for example when the process has no file descriptor left.
pub fn eventfd() -> io::Result<File> {
    Ok(File::from(rustix::event::eventfd(0, EventfdFlags::CLOEXEC)?))
}

/// Lets the calling thread run on any processor of the process. Otherwise it inherits the processor of its shard.
///
/// # Errors
/// The error of the system call that failed.
pub fn use_all_processors() -> io::Result<()> {
    // The main thread is not pinned.
    let processors = sched_getaffinity(Some(getpid()))?;
    Ok(sched_setaffinity(None, &processors)?)
}

/// Does the same as [`use_all_processors`], but lets the thread run only while no other thread wants to.
///
/// # Errors
/// The error of the system call that failed.
pub fn use_idle_processors() -> io::Result<()> {
    // In the other order, the thread could starve on the processor of a busy shard.
    let unpinned = use_all_processors();
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: the parameters are valid during the call.
    checked(unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &raw const parameters) })?;
    unpinned
}

/// The major and minor version in the name of a kernel release.
pub(crate) fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Returns 64 bits from `getrandom(2)`.
#[must_use]
pub fn random() -> u64 {
    let mut bytes = [0_u8; 8];
    // Unlike rustix, recent versions of glibc answer without a system call.
    // SAFETY: the buffer has the length passed to the kernel.
    let count = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
    assert!(count == 8, "getrandom returns requests of up to 256 bytes in full");
    u64::from_ne_bytes(bytes)
}

/// Returns the soft limit of `RLIMIT_MEMLOCK` in bytes, or `None` if it is unlimited.
#[must_use]
pub fn memlock_bytes_max() -> Option<u64> {
    getrlimit(Resource::Memlock).current
}

/// Creates a TCP socket of the family of `address`. It is a blocking socket: io_uring polls it itself,
/// and would return `EAGAIN` to the caller if it were non-blocking.
pub(super) fn tcp_socket(address: SocketAddr) -> io::Result<Socket> {
    Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))
}

/// Reads the kernel's state of a TCP connection (`TCP_INFO` in tcp(7)).
pub(super) fn tcp_info(socket: &impl AsRawFd) -> io::Result<libc::tcp_info> {
    // SAFETY: `tcp_info` consists of integers only, so all zeros is a valid value.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut len = libc::socklen_t::try_from(size_of_val(&info)).expect("tcp_info is small");
    let value = (&raw mut info).cast();
    let (level, name) = (libc::IPPROTO_TCP, libc::TCP_INFO);
    // SAFETY: the kernel writes at most `len` bytes of `info`, and only during the call.
    let result = unsafe { libc::getsockopt(socket.as_raw_fd(), level, name, value, &raw mut len) };
    checked(result).map(|_| info)
}

/// Opens a listening socket with `SO_REUSEPORT`, so that every shard can listen on the same port.
pub(super) fn listen(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let socket = tcp_socket(address)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    Ok(TcpListener::from(socket))
}
