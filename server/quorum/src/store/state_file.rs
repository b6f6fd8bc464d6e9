//! The file with a controller's vote and its place in the quorum.
//!
//! It has two copies at fixed places, which are overwritten one after the other. So a node can vote on a full disk, a torn write leaves
//! the previous state, and damage to one copy does not undo a vote.

use std::io;
use std::path::PathBuf;

use bytes::Bytes;
use millrace_formats::codec::Message;
use millrace_io::EnvFile;
use millrace_io::{Env, File, OpenMode};

use super::write_blocks;
use crate::peer_protocol::encode;
use crate::state::NodeState;

/// The name of a controller's state file in the directory of the metadata log.
pub const STATE_FILE: &str = "millrace-quorum";
const COPY_BYTES: usize = 64 << 10;
pub(super) const FILE_BYTES: usize = 2 * COPY_BYTES;
const VERSION: i16 = 0;

/// Why a state file cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unreadable {
    Damaged,
    /// A newer release has written it in this version.
    Newer(i16),
}

/// A copy is the checksum of the rest, the size of the state, its version, and the state.
fn encode_copy(state: &NodeState) -> Vec<u8> {
    let state = encode(state);
    let size = u32::try_from(state.len()).unwrap_or(u32::MAX).to_be_bytes();
    let rest = [&size[..], &VERSION.to_be_bytes(), &state].concat();
    [&crc32c::crc32c(&rest).to_be_bytes()[..], &rest].concat()
}

fn decode_copy(copy: &[u8]) -> Option<Result<NodeState, Unreadable>> {
    let (checksum, rest) = copy.split_first_chunk::<4>()?;
    let size = usize::try_from(u32::from_be_bytes(*rest.first_chunk()?)).ok()?;
    let rest = rest.get(..size.checked_add(6)?)?;
    (crc32c::crc32c(rest) == u32::from_be_bytes(*checksum)).then_some(())?;
    let (version, state) = rest.get(4..)?.split_first_chunk()?;
    match i16::from_be_bytes(*version) {
        VERSION => NodeState::from_bytes(VERSION, Bytes::copy_from_slice(state)).ok().map(Ok),
        newer => Some(Err(Unreadable::Newer(newer))),
    }
}

/// The first intact copy, which is never older than the second.
pub(super) fn decode(file: &[u8]) -> Result<NodeState, Unreadable> {
    file.chunks(COPY_BYTES).find_map(decode_copy).unwrap_or(Err(Unreadable::Damaged))
}

pub(super) struct StateFile {
    env: Env,
    path: PathBuf,
    exists: bool,
    /// Whether only the first copy may be intact, after a crash between the two writes.
    is_unverified: bool,
    file: Option<EnvFile>,
}

impl StateFile {
    /// `found` is the content of the file, if it has a valid state.
    pub(super) fn new(env: Env, path: PathBuf, found: Option<&[u8]>) -> Self {
        let is_first_intact = found.and_then(decode_copy).is_some();
        Self { env, path, exists: found.is_some(), is_unverified: is_first_intact, file: None }
    }

    pub(super) async fn write(&mut self, state: &NodeState) -> io::Result<()> {
        let copy = encode_copy(state);
        if copy.len() > COPY_BYTES {
            return Err(io::Error::other("the state of the controller is too large"));
        }
        if !self.exists {
            let mut padded = copy;
            padded.resize(COPY_BYTES, 0);
            self.env.write_file_atomically(&self.path, padded.repeat(2).into()).await?;
            self.exists = true;
            return Ok(());
        }
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(self.env.open(&self.path, OpenMode::ReadWrite).await?),
        };
        // The first write of a process repeats the state that it has read. It must not begin with the only intact copy.
        let order = if self.is_unverified { [COPY_BYTES, 0] } else { [0, COPY_BYTES] };
        for position in order {
            write_blocks(&self.env, file, position as u64, &[&copy]).await?;
            file.sync_data().await?;
        }
        self.is_unverified = false;
        Ok(())
    }
}
