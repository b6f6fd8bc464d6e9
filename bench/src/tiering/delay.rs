//! A proxy that delays each HTTP request, as the distance to a cloud's store does.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use crate::clock::sleep;

const METHODS: [&[u8]; 5] = [b"GET /", b"PUT /", b"POST /", b"HEAD /", b"DELETE /"];

/// Returns the address of the proxy, which runs until this program ends.
pub fn start(server: String, delay: Duration) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    thread::Builder::new().name("delay".into()).spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            // The client notices a failure by its closed connection.
            connect(&client, &server, delay).ok();
        }
    })?;
    Ok(address)
}

fn connect(client: &TcpStream, server: &str, delay: Duration) -> io::Result<()> {
    let server = &TcpStream::connect(server)?;
    for (from, to, delay) in [(client, server, delay), (server, client, Duration::ZERO)] {
        to.set_nodelay(true)?;
        let (from, to) = (from.try_clone()?, to.try_clone()?);
        thread::Builder::new().spawn(move || forward(from, to, delay))?;
    }
    Ok(())
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let mut buffer = vec![0; 256 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let bytes = &buffer[..length];
        // Clients wait for each response, so a request is at the start of a read.
        if METHODS.iter().any(|method| bytes.starts_with(method)) {
            sleep(delay);
        }
        if to.write_all(bytes).is_err() {
            break;
        }
    }
    to.shutdown(Shutdown::Both).ok();
}
