//! Reads and changes the files of a simulated machine from outside the broker.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_io::sim::Sim;

use crate::broker::harness::LOG_DIR;

/// A path in the log directory.
pub fn path(name: &str) -> PathBuf {
    Path::new(LOG_DIR).join(name)
}

pub fn read_file(sim: &Sim, path: impl Into<PathBuf>) -> Vec<u8> {
    let (env, path) = (sim.env(0), path.into());
    sim.run(async move { env.read_file(&path, usize::MAX).await }).unwrap().unwrap()
}

pub fn read_text(sim: &Sim, path: impl Into<PathBuf>) -> String {
    String::from_utf8(read_file(sim, path)).unwrap()
}

/// Writes a file durably. Its directory must exist.
pub fn write_file(sim: &Sim, path: impl Into<PathBuf>, bytes: impl Into<Bytes>) {
    let (env, path, bytes) = (sim.env(0), path.into(), bytes.into());
    sim.run(async move { env.write_file_atomically(&path, bytes).await }).unwrap().unwrap();
}

/// As [`write_file`], and creates missing directories.
pub fn create_file(sim: &Sim, path: impl Into<PathBuf>, bytes: impl Into<Bytes>) {
    let (env, path, bytes) = (sim.env(0), path.into(), bytes.into());
    let write = async move {
        env.create_dir(path.parent().unwrap()).await.unwrap();
        env.write_file_atomically(&path, bytes).await.unwrap();
    };
    sim.run(write).unwrap();
}

pub fn remove_file(sim: &Sim, path: impl Into<PathBuf>) {
    let (env, path) = (sim.env(0), path.into());
    sim.run(async move { env.remove_file(&path).await }).unwrap().unwrap();
}

pub fn remove_dir(sim: &Sim, path: impl Into<PathBuf>) {
    let (env, path) = (sim.env(0), path.into());
    sim.run(async move { env.remove_dir(&path).await }).unwrap().unwrap();
}

pub fn rename_durably(sim: &Sim, from: String, to: String) {
    let env = sim.env(0);
    let rename = async move {
        env.rename(Path::new(&from), Path::new(&to)).await.unwrap();
        for path in [from, to] {
            env.sync_dir(Path::new(&path).parent().unwrap()).await.unwrap();
        }
    };
    sim.run(rename).unwrap();
}
