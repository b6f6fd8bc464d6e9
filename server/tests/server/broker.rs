//! Starts broker processes for tests, and a client that can send arbitrary bytes.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use bytes::Bytes;
use millrace::protocol::frame::request_frame;
use millrace::protocol::header::get_response_header;
use millrace::protocol::messages::Request;
use millrace_formats::codec::{Message, Reader};
use rustix::process::{Pid, Signal, kill_process};

const TIMEOUT: Duration = Duration::from_secs(20);

/// A broker process with one shard. Dropping this kills it.
pub struct Broker {
    pub process: Child,
    pub port: u16,
    pub dir: PathBuf,
}

impl Broker {
    /// Starts a broker and waits until it listens.
    pub fn start(name: &str, overrides: &[&str]) -> Self {
        Self::start_after("", name, overrides)
    }

    /// The same, after a command of the shell such as `ulimit`.
    pub fn start_after(prelude: &str, name: &str, overrides: &[&str]) -> Self {
        let mut broker = Self::spawn_after(prelude, name, overrides);
        broker.wait_for_start();
        broker.wait_for_log("log directories: ");
        broker
    }

    pub fn dir_of(name: &str) -> PathBuf {
        PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name)
    }

    /// Starts a process with an empty directory.
    pub fn spawn(name: &str, overrides: &[&str]) -> Self {
        Self::spawn_after("", name, overrides)
    }

    pub fn spawn_after(prelude: &str, name: &str, overrides: &[&str]) -> Self {
        let dir = Self::dir_of(name);
        drop(std::fs::remove_dir_all(&dir));
        std::fs::create_dir_all(&dir).unwrap();
        Self { process: Self::run(prelude, &dir, overrides), port: 0, dir }
    }

    /// Starts another process with the same directory, after the last one has ended.
    pub fn respawn(&mut self, overrides: &[&str]) {
        self.respawn_after("", overrides);
    }

    pub fn respawn_after(&mut self, prelude: &str, overrides: &[&str]) {
        self.process.wait().unwrap();
        self.process = Self::run(prelude, &self.dir, overrides);
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).unwrap();
    }

    fn run(prelude: &str, dir: &Path, overrides: &[&str]) -> Child {
        let log = std::fs::File::create(dir.join("broker.log")).unwrap();
        let mut command = Command::new("sh");
        let script = format!("{prelude}\nexec \"$0\" \"$@\"");
        command.args(["-c", &script, env!("CARGO_BIN_EXE_millrace")]);
        let data = dir.join("data").display().to_string();
        let log_dirs = format!("log.dirs={data}");
        let common = [
            "listeners=PLAINTEXT://127.0.0.1:0",
            "millrace.shards=1",
            // A test that asks for several shards wants calls between them.
            "millrace.shards.active=128",
            "millrace.wal.bytes=16777216",
            "millrace.admin.listener=127.0.0.1:0",
        ];
        for pair in [&*log_dirs].iter().chain(&common).chain(overrides) {
            command.args(["--override", pair]);
        }
        command.stdout(Stdio::null()).stderr(log).spawn().unwrap()
    }

    /// Waits until the process listens, and takes note of its first port.
    pub fn wait_for_start(&mut self) {
        for _ in 0..6000 {
            let log = self.log();
            let rest = log.split_once("listening on 127.0.0.1:").map_or("", |(_, rest)| rest);
            if let Some((port, _)) = rest.split_once([',', '\n']) {
                self.port = port.parse().unwrap();
                return;
            }
            pause(10);
        }
        panic!("the process does not listen:\n{}", self.log());
    }

    /// Waits until the broker has logged `text`. It may do that after a client has seen the effect.
    pub fn wait_for_log(&self, text: &str) {
        for _ in 0..6000 {
            if self.log().contains(text) {
                return;
            }
            pause(10);
        }
        panic!("{text:?} is not in the log:\n{}", self.log());
    }

    /// The log output of the broker.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("broker.log")).unwrap_or_default()
    }

    pub fn connect(&self) -> Client {
        Client::connect(self.port)
    }

    /// The resident memory of the broker. Bytes.
    pub fn resident_bytes(&self) -> u64 {
        self.status_bytes("VmRSS:")
    }

    pub fn peak_resident_bytes(&self) -> u64 {
        self.status_bytes("VmHWM:")
    }

    fn status_bytes(&self, field: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.id()));
        let status = status.expect("the broker lives");
        let line = status.lines().find_map(|line| line.strip_prefix(field));
        let kib = line.and_then(|line| line.trim().split(' ').next()?.parse::<u64>().ok());
        kib.expect("a resident size") * 1024
    }

    /// The number of open file descriptors of the broker.
    pub fn descriptors(&self) -> usize {
        let open = std::fs::read_dir(format!("/proc/{}/fd", self.process.id()));
        open.expect("the broker lives").count()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
        if !std::thread::panicking() {
            drop(std::fs::remove_dir_all(&self.dir));
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "a test of a real process waits in real time")]
pub fn pause(ms: u64) {
    std::thread::sleep(Duration::from_millis(ms));
}

/// A port for a controller, which needs a fixed one. It is below those that the kernel chooses, so that no connection takes it.
pub fn unused_port() -> u16 {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let first = 21_000 + u16::try_from(std::process::id() % 10).unwrap() * 40;
    let mut ports = std::iter::repeat_with(|| first + TAKEN.fetch_add(1, Ordering::Relaxed));
    ports.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).unwrap()
}

/// Waits for a minute at most.
#[track_caller]
pub fn wait_until(mut is_done: impl FnMut() -> bool) {
    let mut attempts = (0..3000).inspect(|attempt| pause(20.min(*attempt)));
    assert!(attempts.any(|_| is_done()), "the condition is not met in time");
}

/// A connection to the broker.
pub struct Client {
    pub stream: TcpStream,
    next: i32,
}

impl Client {
    pub fn connect(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, next: 0 }
    }

    /// Encodes a request and returns it with its correlation id.
    pub fn frame<R: Request>(&mut self, request: &R, version: i16) -> (i32, Bytes) {
        self.next += 1;
        let frame = request_frame(request, version, self.next, Some("test")).unwrap();
        (self.next, frame.into_bytes())
    }

    /// Sends arbitrary bytes. It is no error if the broker has closed the connection.
    pub fn send_bytes(&mut self, bytes: &[u8]) {
        match self.stream.write_all(bytes) {
            Err(error)
                if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {}
            sent => sent.unwrap(),
        }
    }

    /// Sends a request and returns its correlation id.
    pub fn send<R: Request>(&mut self, request: &R, version: i16) -> i32 {
        let (id, bytes) = self.frame(request, version);
        self.stream.write_all(&bytes).unwrap();
        id
    }

    /// Receives the next response, or `None` if the broker has closed the connection.
    pub fn receive_frame(&mut self) -> Option<Bytes> {
        let mut size = [0; 4];
        match self.stream.read_exact(&mut size) {
            Ok(()) => {}
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
                ) =>
            {
                return None;
            }
            Err(error) => panic!("cannot receive a response: {error}"),
        }
        let mut frame = vec![0; usize::try_from(u32::from_be_bytes(size)).unwrap()];
        self.stream.read_exact(&mut frame).unwrap();
        Some(frame.into())
    }

    /// Receives the response to the request with this correlation id.
    pub fn receive<R: Request>(&mut self, id: i32, version: i16) -> R::Response {
        let mut reader = Reader::trusted(self.receive_frame().expect("a response"));
        assert_eq!(get_response_header(R::API, version, &mut reader).unwrap(), id);
        let response = R::Response::decode(version, &mut reader).unwrap();
        reader.finish().unwrap();
        response
    }

    /// Sends a request and receives its response.
    pub fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        let id = self.send(request, version);
        self.receive::<R>(id, version)
    }

    /// Whether the broker closes the connection without a response.
    pub fn is_closed(&mut self) -> bool {
        self.receive_frame().is_none()
    }
}
