//! Files that a command line names, where `-` stands for standard input. They keep passwords out of the process list.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

use millrace_formats::user_file::{self, FileFormat, UserFileError};
use millrace_security::sasl::Secret;

const STANDARD_INPUT: &str = "-";
const MEBIBYTES_MAX: u64 = 1;

/// Reads a small text file. The error has the cause, but not the path.
pub(super) fn read_text(path: &Path) -> Result<String, UserFileError> {
    if path != Path::new(STANDARD_INPUT) {
        return user_file::read(path, FileFormat::Properties);
    }
    // Opening /dev/stdin fails if it is a socket, or a pipe of another user.
    let mut bytes = Vec::new();
    io::stdin().take((MEBIBYTES_MAX << 20) + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MEBIBYTES_MAX << 20 {
        return Err(UserFileError::TooLarge(MEBIBYTES_MAX));
    }
    user_file::decode(&bytes, FileFormat::Properties)
}

/// Reads each file once, so that both mechanisms of a user can get their password from one pipe.
#[derive(Default)]
pub(super) struct PasswordFiles(BTreeMap<String, Secret>);

impl PasswordFiles {
    /// The error omits the path, which is the password itself if someone has mixed up the keys.
    pub(super) fn read(&mut self, path: &str) -> Result<Secret, String> {
        if let Some(password) = self.0.get(path) {
            return Ok(password.clone());
        }
        if path == STANDARD_INPUT && io::stdin().is_terminal() {
            return Err("a terminal would show the password: pipe it into the command".into());
        }
        let text = read_text(Path::new(path))
            .map_err(|error| format!("cannot read the password-file: {error}"))?;
        let password = text.trim_end_matches('\n');
        if password.is_empty() || password.contains('\n') {
            return Err("the password-file must have one line, which is the password".into());
        }
        Ok(self.0.entry(path.to_owned()).or_insert(password.into()).clone())
    }
}
