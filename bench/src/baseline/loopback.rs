//! Loopback baseline: round-trip latency and throughput of TCP between two threads.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use crate::clock::Clock;
use crate::measure::latency::{LatencySummary, new_histogram};
use crate::sys;

const PING_BYTES: usize = 64;
const STREAM_BYTES: usize = 1 << 20;

/// Runs `client` on this thread and `server` on another one, connected to each other.
fn with_connection<T>(
    client: impl FnOnce(TcpStream) -> io::Result<T>,
    server: impl FnOnce(TcpStream) -> io::Result<()> + Send,
) -> io::Result<T> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let stream = TcpStream::connect(listener.local_addr()?)?;
    let (accepted, _) = listener.accept()?;
    stream.set_nodelay(true)?;
    accepted.set_nodelay(true)?;
    std::thread::scope(|scope| {
        let server = scope.spawn(move || server(accepted));
        let outcome = client(stream);
        let server = server.join().map_err(|_| io::Error::other("the server thread panicked"))?;
        outcome.and_then(|value| server.map(|()| value))
    })
}

pub fn round_trip_latency(duration: Duration) -> io::Result<LatencySummary> {
    with_connection(
        |mut stream| {
            let (clock, end_ns) = (Clock::start(), duration.as_nanos() as u64);
            let mut latencies = new_histogram();
            let mut message = [1; PING_BYTES];
            while clock.now_ns() < end_ns && !sys::is_interrupted() {
                let start_ns = clock.now_ns();
                stream.write_all(&message)?;
                stream.read_exact(&mut message)?;
                latencies.saturating_record(clock.now_ns() - start_ns);
            }
            Ok(LatencySummary::of(&latencies))
        },
        |mut stream| {
            let mut message = [0; PING_BYTES];
            while stream.read_exact(&mut message).is_ok() {
                stream.write_all(&message)?;
            }
            Ok(())
        },
    )
}

/// Data in one direction.
pub struct Stream {
    pub bytes_per_s: f64,
    /// A broker needs about this much to serve consumers from memory.
    pub send_cpu_s_per_gb: f64,
}

pub fn stream(duration: Duration) -> io::Result<Stream> {
    with_connection(
        |mut stream| {
            let (clock, end_ns) = (Clock::start(), duration.as_nanos() as u64);
            let buffer = vec![1; STREAM_BYTES];
            let (mut sent, before) = (0_u64, sys::thread_usage()?);
            while clock.now_ns() < end_ns && !sys::is_interrupted() {
                stream.write_all(&buffer)?;
                sent += buffer.len() as u64;
            }
            let cpu_us = sys::thread_usage()?.cpu_us - before.cpu_us;
            Ok(Stream {
                bytes_per_s: sent as f64 / (clock.now_ns() as f64 / 1e9),
                send_cpu_s_per_gb: cpu_us as f64 * 1e3 / sent.max(1) as f64,
            })
        },
        |mut stream| {
            let mut buffer = vec![0; STREAM_BYTES];
            while stream.read(&mut buffer)? > 0 {}
            Ok(())
        },
    )
}
