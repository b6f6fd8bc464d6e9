//! The file that keeps a refused node from starting again.
//!
//! A node learns from others that it is a copy, a duplicate or outdated. A supervisor restarts it until a moment when they are away, and
//! it would then take their place.

use std::io::{self, ErrorKind};
use std::path::Path;

use millrace_formats::types::NodeId;
use millrace_io::Env;

/// The name of the file in the directory of the metadata log. It has the line `node.id=N`, and then the reason.
pub const REFUSAL_FILE: &str = "millrace-refused";
const FILE_BYTES_MAX: usize = 64 * 1024;

/// The message of a node that stops for this reason. `dir` is the directory of its metadata log.
#[must_use]
pub fn message(dir: &Path, reason: &str) -> String {
    let path = dir.join(REFUSAL_FILE);
    format!("{reason}; the node stays refused: if the cause is gone, delete {}", path.display())
}

/// Stores why a node was refused.
///
/// # Errors
/// If the file cannot be written.
pub async fn record(env: &Env, dir: &Path, node_id: NodeId, reason: &str) -> io::Result<()> {
    env.create_dir(dir).await?;
    let text = format!("node.id={node_id}\n{reason}\n");
    env.write_file_atomically(&dir.join(REFUSAL_FILE), text.into()).await
}

/// The [`message`] of an earlier refusal, unless that was for another node id.
///
/// # Errors
/// If the file cannot be read.
pub async fn find(env: &Env, dir: &Path, node_id: NodeId) -> io::Result<Option<String>> {
    let bytes = match env.read_file(&dir.join(REFUSAL_FILE), FILE_BYTES_MAX).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let (first, reason) = text.split_once('\n').unwrap_or_default();
    let refused = first.strip_prefix("node.id=").and_then(|id| id.parse::<NodeId>().ok());
    let reason = format!("an earlier start was refused: {}", reason.trim_end());
    Ok(refused.is_none_or(|id| id == node_id).then(|| message(dir, &reason)))
}
