//! A proxy that delays each request, as the distance to a cloud's store or to another broker does.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use crate::clock::sleep;

const METHODS: [&[u8]; 5] = [b"GET /", b"PUT /", b"POST /", b"HEAD /", b"DELETE /"];

/// Whether the bytes of one read from a client are delayed.
type IsDelayed = fn(&[u8]) -> bool;

/// Clients wait for each response, so a request is at the start of a read.
pub fn begins_http_request(bytes: &[u8]) -> bool {
    METHODS.iter().any(|method| bytes.starts_with(method))
}

/// Returns the address of the proxy, which runs until this program ends.
pub fn start(server: String, delay: Duration, is_delayed: IsDelayed) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    thread::Builder::new().name("delay".into()).spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            // The client notices a failure by its closed connection.
            connect(&client, &server, delay, is_delayed).ok();
        }
    })?;
    Ok(address)
}

fn connect(
    client: &TcpStream,
    server: &str,
    delay: Duration,
    is_delayed: IsDelayed,
) -> io::Result<()> {
    let server = &TcpStream::connect(server)?;
    for (from, to, delay) in [(client, server, delay), (server, client, Duration::ZERO)] {
        to.set_nodelay(true)?;
        let (from, to) = (from.try_clone()?, to.try_clone()?);
        thread::Builder::new().spawn(move || forward(from, to, delay, is_delayed))?;
    }
    Ok(())
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration, is_delayed: IsDelayed) {
    let mut buffer = vec![0; 256 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let bytes = &buffer[..length];
        if !delay.is_zero() && is_delayed(bytes) {
            sleep(delay);
        }
        if to.write_all(bytes).is_err() {
            break;
        }
    }
    to.shutdown(Shutdown::Both).ok();
}
