//! Reads the JSON files that commands take.

use std::path::Path;

use millrace::user_file::{self, FileFormat};
use serde::de::DeserializeOwned;

use super::error::{CommandError, invalid};

/// Accepts the encodings in which editors save a file. The error names the file and the position.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<T, CommandError> {
    let name = path.display();
    let text = user_file::read(path, FileFormat::SavedResult)
        .or_else(|error| invalid(format!("cannot read {name}: {error}")))?;
    serde_json::from_str(&user_file::visible_text(&text))
        .or_else(|error| invalid(format!("{name} is invalid: {error}")))
}
