//! SeaweedFS with one bucket, and plain requests to it.

use std::fs;
use std::io::{self, BufReader};
use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use ureq::Agent;

use crate::target::node::{self, Node};
use crate::target::start_error::{StartError, io_error};
use crate::wait::wait_for;

const BUCKET: &str = "tiered";
/// Both the id and the secret.
const KEY: &str = "key-of-the-benchmark";
const PARTS: [&str; 4] = ["s3", "master", "volume", "filer"];

/// Dropping it kills the server and removes its data.
pub struct S3Server {
    pub address: String,
    node: Node,
    directory: PathBuf,
    ports: Vec<u16>,
}

impl S3Server {
    /// Waits until the bucket accepts objects. It has one file, which cannot grow beyond `bytes_max`.
    pub fn start(program: &Path, parent: &Path, bytes_max: u64) -> Result<Self, StartError> {
        let ports = free_ports().map_err(io_error("cannot find free ports"))?;
        let directory = parent.join(format!("millrace-bench-s3-{}", std::process::id()));
        let node = command(program, &directory, &ports)
            .map_err(io_error(format!("cannot write to {}", directory.display())))
            .and_then(|command| Node::start(command, directory.join("s3.log"), None))
            .inspect_err(|_| drop(fs::remove_dir_all(&directory)))?;
        let mut server =
            Self { address: format!("127.0.0.1:{}", ports[0]), node, directory, ports };
        let limit = Rlimit { current: Some(bytes_max), maximum: Some(bytes_max) };
        prlimit(Pid::from_raw(server.pid().cast_signed()), Resource::Fsize, limit)
            .map_err(|error| io_error("cannot limit the size of the store")(error.into()))?;
        let bucket = Bucket::at(&server.address);
        let exit = wait_for("SeaweedFS", || match server.node.exit_status() {
            None => bucket.create().map(|()| Some(None)),
            status => Ok(Some(status)),
        })?;
        let Some(status) = exit else { return Ok(server) };
        let problem = format!("exited during startup ({status})");
        Err(StartError::not_ready("SeaweedFS".into(), problem, server.node.log.clone()))
    }

    pub fn pid(&self) -> u32 {
        self.node.pid()
    }

    /// All that was uploaded, including the parts of unfinished objects.
    pub fn stored_bytes(&self) -> u64 {
        let files = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let volumes = files.filter(|file| file.file_name().to_string_lossy().starts_with(BUCKET));
        volumes.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        node::stop_all(std::slice::from_mut(&mut self.node), Duration::ZERO);
        fs::remove_dir_all(&self.directory).ok();
        for (part, ports) in PARTS.iter().zip(self.ports.chunks(2)) {
            fs::remove_file(format!("/tmp/seaweedfs-{part}-{}.sock", ports[0])).ok();
            fs::remove_file(format!("/tmp/seaweedfs-{part}-grpc-{}.sock", ports[1])).ok();
        }
    }
}

/// One for HTTP and one for gRPC, for each part of the server.
fn free_ports() -> io::Result<Vec<u16>> {
    let bound: Vec<_> = (0..2 * PARTS.len()).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
    bound.into_iter().map(|listener| Ok(listener?.local_addr()?.port())).collect()
}

fn command(program: &Path, directory: &Path, ports: &[u16]) -> io::Result<Command> {
    let identities = serde_json::json!({"identities": [
        {"name": "broker", "credentials": [{"accessKey": KEY, "secretKey": KEY}], "actions": ["Admin"]},
        {"name": "anonymous", "actions": ["Admin"]},
    ]});
    let config = directory.join("s3.json");
    fs::create_dir_all(directory)?;
    fs::write(&config, identities.to_string())?;
    let mut command = Command::new(program);
    command
        .env("WEED_MASTER_VOLUME_GROWTH_COPY_1", "1")
        .args(["-logtostderr", "server", "-filer", "-s3", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"])
        .args(["-master.peers=none", "-master.telemetry=false", "-s3.port.iceberg=0"])
        // The second volume is for the server's own log.
        .args(["-master.volumeSizeLimitMB=30000", "-volume.max=2"])
        .arg(format!("-dir={}", directory.display()))
        .arg(format!("-s3.config={}", config.display()));
    for (part, ports) in PARTS.iter().zip(ports.chunks(2)) {
        command.arg(format!("-{part}.port={}", ports[0]));
        command.arg(format!("-{part}.port.grpc={}", ports[1]));
    }
    Ok(command)
}

/// With an endpoint and keys, a broker never asks the metadata address of a cloud.
pub fn broker_settings(address: &str) -> [(String, String); 5] {
    [
        ("s3.endpoint.url", format!("http://{address}").as_str()),
        ("s3.bucket.name", BUCKET),
        ("s3.region", "us-east-1"),
        ("aws.access.key.id", KEY),
        ("aws.secret.access.key", KEY),
    ]
    .map(|(name, value)| (format!("rsm.config.storage.{name}"), value.into()))
}

/// A connection for unsigned requests, which shares no code with the broker's client.
pub struct Bucket {
    agent: Agent,
    url: String,
}

impl Bucket {
    pub fn at(address: &str) -> Self {
        let config = Agent::config_builder().timeout_global(Some(Duration::from_secs(60)));
        let agent = config.max_redirects(0).proxy(None).build().new_agent();
        Self { agent, url: format!("http://{address}/{BUCKET}") }
    }

    fn create(&self) -> Result<(), ureq::Error> {
        match self.agent.put(&self.url).send("") {
            Ok(_) | Err(ureq::Error::StatusCode(409)) => {
                // A new server accepts one object at once, and delays the next for 13 seconds.
                let put = || self.agent.put(format!("{}/ready", self.url)).send("x").map(drop);
                put()?;
                put()
            }
            Err(error) => Err(error),
        }
    }

    /// The keys and sizes of the segments on the first page of the listing.
    pub fn segments(&self) -> Result<Vec<(String, u64)>, ureq::Error> {
        let page = self.agent.get(&self.url).call()?.body_mut().read_to_string()?;
        let segment = |entry: &str| {
            let field = |tag: &str| entry.split_once(tag)?.1.split('<').next();
            let key = field("<Key>").filter(|key| key.ends_with(".log"))?;
            Some((key.to_owned(), field("<Size>")?.parse().ok()?))
        };
        Ok(page.split("<Contents>").filter_map(segment).collect())
    }

    /// Discards the bytes, and returns their number.
    pub fn download(&self, key: &str, range: &Range<u64>) -> Result<u64, ureq::Error> {
        let range = format!("bytes={}-{}", range.start, range.end - 1);
        let response =
            self.agent.get(format!("{}/{key}", self.url)).header("Range", range).call()?;
        let mut body = BufReader::with_capacity(256 << 10, response.into_body().into_reader());
        Ok(io::copy(&mut body, &mut io::sink())?)
    }
}
