//! The congestion control of a broker's connections. On loopback it decides much of what sending costs.
//!
//! Neither broker has a setting for it, but connections inherit it from their listener, which a parent process may change.

use std::os::fd::OwnedFd;
use std::{fs, io};

use rustix::net::sockopt::{set_tcp_congestion, socket_acceptconn, tcp_congestion};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

/// Copies of the TCP sockets on which a process listens.
fn listeners(pid: u32) -> io::Result<Vec<OwnedFd>> {
    let id = Pid::from_raw(pid.cast_signed()).ok_or(io::ErrorKind::InvalidInput)?;
    let (process, mut listeners) = (pidfd_open(id, PidfdFlags::empty())?, Vec::new());
    for entry in fs::read_dir(format!("/proc/{pid}/fd"))?.flatten() {
        if fs::read_link(entry.path()).is_ok_and(|it| it.to_string_lossy().starts_with("socket:"))
            && let Ok(number) = entry.file_name().to_string_lossy().parse()
        {
            match pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
                Ok(socket) if socket_acceptconn(&socket) == Ok(true) => listeners.push(socket),
                Ok(_) | Err(rustix::io::Errno::BADF) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    listeners.retain(|socket| tcp_congestion(socket).is_ok());
    Ok(listeners)
}

/// `None` if this process may not inspect the other one.
pub fn read(pid: u32) -> Option<String> {
    tcp_congestion(listeners(pid).ok()?.first()?).ok()
}

/// Applies to the connections that a process accepts from now on.
pub fn set(pid: u32, name: &str) -> io::Result<()> {
    let listeners = listeners(pid)?;
    if listeners.is_empty() {
        return Err(io::Error::other("the broker has no listener"));
    }
    Ok(listeners.iter().try_for_each(|socket| set_tcp_congestion(socket, name))?)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn accepted_connections_get_the_chosen_algorithm() {
        let (listener, pid) = (TcpListener::bind("127.0.0.1:0").unwrap(), std::process::id());
        // Every kernel has this one, and lets every user choose it.
        set(pid, "reno").unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert_eq!(tcp_congestion(listener.accept().unwrap().0).unwrap(), "reno");
        assert!(read(pid).is_some() && set(pid, "unknown").is_err());
    }
}
