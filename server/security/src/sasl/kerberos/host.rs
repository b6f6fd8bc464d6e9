//! The host in the principal of a server.

#![expect(unsafe_code, reason = "the standard library has no reverse lookup")]

use std::ffi::CStr;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::ptr::null_mut;

use rustix::net::SocketAddrAny;

/// Like Java, replaces an address with its name and completes a short name, but keeps an alias. This blocks.
pub(super) fn name_in_principal(host: &str) -> String {
    let address = (host, 0).to_socket_addrs().ok().and_then(|mut all| all.next());
    let replaces =
        |name: &String| host.parse::<IpAddr>().is_ok() || name.starts_with(&format!("{host}."));
    address
        .and_then(reverse_lookup)
        .filter(replaces)
        .unwrap_or_else(|| host.trim_end_matches('.').to_owned())
}

fn reverse_lookup(address: SocketAddr) -> Option<String> {
    let (address, mut name) = (SocketAddrAny::from(address), [0_u8; libc::NI_MAXHOST as usize]);
    // SAFETY: Both buffers have the given lengths, and the name of the service is optional.
    let status = unsafe {
        libc::getnameinfo(
            address.as_ptr().cast(),
            address.addr_len(),
            name.as_mut_ptr().cast(),
            libc::NI_MAXHOST,
            null_mut(),
            0,
            libc::NI_NAMEREQD,
        )
    };
    let name = CStr::from_bytes_until_nul(&name).ok().filter(|_| status == 0)?;
    name.to_str().ok().map(str::to_lowercase)
}
