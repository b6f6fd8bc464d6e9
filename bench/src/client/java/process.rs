//! Compiles and runs `JavaLoad.java`.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use super::event::Event;

const SOURCE: &str = include_str!("JavaLoad.java");
const CLASS: &str = "JavaLoad";
/// The optimizing compiler would compete with the clients for half a minute. The quick one is done within the warm-up.
const JVM_OPTIONS: [&str; 6] = [
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-Xms256m",
    "-Xmx512m",
    "-XX:+AlwaysPreTouch",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
];

/// Dropping it kills the JVM.
pub struct JavaProcess {
    child: Child,
    /// Disconnected when the JVM has exited.
    pub events: Receiver<Event>,
}

impl JavaProcess {
    /// The JVM runs on the cores of the calling thread.
    pub fn start(libraries: &Path, arguments: &[String]) -> io::Result<Self> {
        let class_path = std::env::join_paths([compile(libraries)?, libraries.join("*")]);
        let mut child = Command::new("java")
            .args(JVM_OPTIONS)
            .arg("-cp")
            .arg(class_path.map_err(io::Error::other)?)
            .arg(CLASS)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (output, (sender, events)) = (child.stdout.take(), channel());
        let process = Self { child, events };
        std::thread::Builder::new().name("java".into()).spawn(move || {
            let lines = output.into_iter().flat_map(|output| BufReader::new(output).lines());
            let mut events = lines.map_while(Result::ok).filter_map(|line| Event::parse(&line));
            events.try_for_each(|event| sender.send(event)).ok();
        })?;
        Ok(process)
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.child.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(bytes)
    }
}

impl Drop for JavaProcess {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// Returns the directory of the class, which is kept beside the libraries.
fn compile(libraries: &Path) -> io::Result<PathBuf> {
    let version = crc32c::crc32c(SOURCE.as_bytes());
    let directory = libraries.with_file_name(format!("load-{version:08x}"));
    if directory.join("complete").is_file() {
        return Ok(directory);
    }
    fs::create_dir_all(&directory)?;
    let source = directory.join(CLASS).with_extension("java");
    fs::write(&source, SOURCE)?;
    let mut javac = Command::new("javac");
    let output = javac.args(["-proc:none", "-cp"]).arg(libraries.join("*")).arg(source).output();
    let output = output.map_err(|error| {
        io::Error::other(format!("javac does not start: {error} (install a JDK)"))
    })?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    fs::write(directory.join("complete"), "")?;
    Ok(directory)
}
