//! Starts the millrace broker.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::broker::{BrokerProcess, StartOptions, WalDir, free_port_pair};
use super::credentials::{Credentials, protocol};
use super::start_error::{StartError, io_error};

pub struct Millrace<'m> {
    /// `None` uses the one in the directory of this program.
    pub program: Option<&'m Path>,
    /// Created at the start and removed at the end.
    pub directory: &'m Path,
    /// Where to create a directory for the write-ahead log, if not in the log directory.
    pub wal_volume: Option<&'m Path>,
    /// `key=value` settings.
    pub overrides: &'m [(String, String)],
    pub core: Option<usize>,
    /// Including the page cache. Bytes.
    pub memory_limit: Option<u64>,
    pub credentials: Option<&'m Credentials>,
}

impl Millrace<'_> {
    pub fn start(&self) -> Result<BrokerProcess, StartError> {
        let program = self.program.map_or_else(default_program, |program| Ok(program.into()))?;
        let data = self.directory.join("data");
        let created = fs::create_dir_all(&data);
        created.map_err(io_error(format!("cannot create {}", data.display())))?;
        let (port, admin_port) = free_port_pair()?;
        let address = format!("127.0.0.1:{port}");
        let mut command = Command::new(&program);
        command
            .arg("--override")
            .arg(format!("listeners={}://{address}", protocol(self.credentials)))
            .arg("--override")
            .arg(format!("log.dirs={}", data.display()))
            .arg("--override")
            .arg(format!("millrace.admin.listener=127.0.0.1:{admin_port}"));
        if let Some(credentials) = self.credentials {
            command.arg("--add-scram").arg(credentials.first_user());
            for setting in credentials.install(self.directory)? {
                command.arg("--override").arg(setting);
            }
        }
        let mut label = "millrace".to_owned();
        let name = self.directory.file_name().unwrap_or_default();
        let wal_dir =
            self.wal_volume.map(|volume| WalDir::create(volume.join(name))).transpose()?;
        if let Some(WalDir(path)) = &wal_dir {
            command.arg("--override").arg(format!("millrace.wal.dirs={}", path.display()));
            label += " with a WAL volume";
        }
        for (name, value) in self.overrides {
            command.arg("--override").arg(format!("{name}={value}"));
            label += &format!(" {name}={value}");
        }
        let (directory, core) = (self.directory, self.core);
        let mut broker = BrokerProcess::start(StartOptions {
            label,
            brokers: vec![command],
            controller: None,
            address,
            directory,
            core,
            memory_limit: self.memory_limit,
        })?;
        broker.wal_dir = wal_dir;
        Ok(broker)
    }
}

/// The one in the directory of this program.
pub fn default_program() -> Result<PathBuf, StartError> {
    let own =
        std::env::current_exe().map_err(io_error("cannot find the directory of this program"))?;
    let program = own.with_file_name("millrace");
    if program.is_file() {
        return Ok(program);
    }
    Err(StartError::MissingDependency(format!(
        "the broker {} does not exist (build it with cargo build --release -p millrace, or use --millrace-program)",
        program.display()
    )))
}
