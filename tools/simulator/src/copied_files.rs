//! Reads copies of the simulated disk.

use std::path::Path;

use millrace_io::sim::{FileCopy, Sim};

use super::broker::LOG_DIRS;

/// The whole content of a file, including the zeros at its end.
pub fn bytes_of(file: &FileCopy) -> Vec<u8> {
    let mut bytes = file.written_bytes();
    bytes.resize(usize::try_from(file.size()).expect("a simulated file fits into memory"), 0);
    bytes
}

/// The files in a partition's directory, with their names.
pub fn partition_files(sim: &Sim, partition: &str) -> Vec<(String, FileCopy)> {
    let tree = LOG_DIRS.into_iter().flat_map(|dir| sim.copy_tree(&Path::new(dir).join(partition)));
    tree.filter_map(|(path, file)| Some((path.file_name()?.to_str()?.to_owned(), file?))).collect()
}
