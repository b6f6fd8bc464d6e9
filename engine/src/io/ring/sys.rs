//! Safe wrappers around the system calls that the shard makes directly, outside of its backend.

#![expect(unsafe_code, reason = "calls into libc")]

use std::fs::File;
use std::io;
use std::mem::size_of;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

fn checked(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Takes ownership of a descriptor that a system call has just returned.
pub(super) fn owned_fd(fd: RawFd) -> OwnedFd {
    // SAFETY: the caller received this descriptor from the kernel and is its only owner.
    unsafe { OwnedFd::from_raw_fd(fd) }
}

/// Creates an eventfd with counter 0.
///
/// # Errors
/// The error of `eventfd(2)`, for example when the process has no file descriptor left.
pub fn eventfd() -> io::Result<File> {
    // SAFETY: the call takes no pointer.
    let fd = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC) };
    Ok(File::from(owned_fd(checked(fd)?)))
}

/// Lets the calling thread run on any processor of the process. Otherwise it inherits the processor of its shard.
///
/// # Errors
/// The error of the system call that failed.
pub fn use_all_processors() -> io::Result<()> {
    // SAFETY: all zeros are a valid, empty set.
    let mut processors: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    let size = size_of::<libc::cpu_set_t>();
    // The main thread is not pinned.
    let main_thread = libc::pid_t::try_from(std::process::id()).map_err(io::Error::other)?;
    // SAFETY: the set has the size passed to the kernel.
    checked(unsafe { libc::sched_getaffinity(main_thread, size, &raw mut processors) })?;
    // SAFETY: as above.
    checked(unsafe { libc::sched_setaffinity(0, size, &raw const processors) })?;
    Ok(())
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
    // SAFETY: the buffer has the length passed to the kernel.
    let count = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
    assert!(count == 8, "getrandom returns requests of up to 256 bytes in full");
    u64::from_ne_bytes(bytes)
}

/// Returns the soft limit of `RLIMIT_MEMLOCK` in bytes, or `None` if it is unlimited.
///
/// # Errors
/// The error of `getrlimit(2)`.
pub fn memlock_bytes_max() -> io::Result<Option<u64>> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` is a valid `rlimit`, written only during the call.
    checked(unsafe { libc::getrlimit(libc::RLIMIT_MEMLOCK, &raw mut limit) })?;
    Ok((limit.rlim_cur != libc::RLIM_INFINITY).then_some(limit.rlim_cur))
}

/// A socket address in the kernel's representation.
#[derive(Clone, Copy)]
pub(super) enum RawSockAddr {
    V4(libc::sockaddr_in),
    V6(libc::sockaddr_in6),
}

impl RawSockAddr {
    pub(super) fn new(address: SocketAddr) -> Self {
        match address {
            SocketAddr::V4(v4) => Self::V4(libc::sockaddr_in {
                sin_family: libc::AF_INET as libc::sa_family_t,
                sin_port: v4.port().to_be(),
                sin_addr: libc::in_addr { s_addr: u32::from_ne_bytes(v4.ip().octets()) },
                sin_zero: [0; 8],
            }),
            SocketAddr::V6(v6) => Self::V6(libc::sockaddr_in6 {
                sin6_family: libc::AF_INET6 as libc::sa_family_t,
                sin6_port: v6.port().to_be(),
                sin6_flowinfo: v6.flowinfo(),
                sin6_addr: libc::in6_addr { s6_addr: v6.ip().octets() },
                sin6_scope_id: v6.scope_id(),
            }),
        }
    }

    pub(super) fn as_ptr(&self) -> *const libc::sockaddr {
        match self {
            Self::V4(v4) => std::ptr::from_ref(v4).cast(),
            Self::V6(v6) => std::ptr::from_ref(v6).cast(),
        }
    }

    pub(super) fn len(&self) -> libc::socklen_t {
        let len = match self {
            Self::V4(_) => size_of::<libc::sockaddr_in>(),
            Self::V6(_) => size_of::<libc::sockaddr_in6>(),
        };
        libc::socklen_t::try_from(len).expect("socket addresses are smaller than 4 GiB")
    }

    fn family(&self) -> libc::c_int {
        match self {
            Self::V4(_) => libc::AF_INET,
            Self::V6(_) => libc::AF_INET6,
        }
    }

    /// Creates a TCP socket of this address family. It is a blocking socket: io_uring polls it itself,
    /// and would return `EAGAIN` to the caller if it were non-blocking.
    pub(super) fn socket(&self) -> io::Result<OwnedFd> {
        let kind = libc::SOCK_STREAM | libc::SOCK_CLOEXEC;
        // SAFETY: the call takes no pointer.
        let fd = unsafe { libc::socket(self.family(), kind, libc::IPPROTO_TCP) };
        checked(fd).map(owned_fd)
    }
}

/// Calls `setsockopt(2)`. `T` is the C type that the option expects: an integer or a struct.
pub(super) fn set_option<T: Copy>(
    socket: &impl AsRawFd,
    level: libc::c_int,
    name: libc::c_int,
    value: T,
) -> io::Result<()> {
    let len = libc::socklen_t::try_from(size_of::<T>()).expect("socket options are small");
    let value = std::ptr::from_ref(&value).cast();
    // SAFETY: `value` points to `len` initialized bytes that outlive the call.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, value, len) };
    checked(result).map(drop)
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
    let raw = RawSockAddr::new(address);
    let socket = raw.socket()?;
    set_option(&socket, libc::SOL_SOCKET, libc::SO_REUSEADDR, 1)?;
    set_option(&socket, libc::SOL_SOCKET, libc::SO_REUSEPORT, 1)?;
    if address.is_ipv6() {
        set_option(&socket, libc::IPPROTO_IPV6, libc::IPV6_V6ONLY, 0)?;
    }
    // SAFETY: `raw` outlives the call and has the length passed to the kernel.
    checked(unsafe { libc::bind(socket.as_raw_fd(), raw.as_ptr(), raw.len()) })?;
    let backlog = libc::c_int::try_from(backlog).unwrap_or(libc::c_int::MAX);
    // SAFETY: the call takes no pointer.
    checked(unsafe { libc::listen(socket.as_raw_fd(), backlog) })?;
    Ok(TcpListener::from(socket))
}
