//! Kafka's storage tool replaces an argument `@FILE` by the lines of that file.

use std::ffi::OsString;
use std::path::Path;

use millrace_formats::user_file::{self, FileFormat};

use crate::commands::error::{CommandError, invalid};

/// Returns the arguments of other commands unchanged, because their values may begin with `@`.
pub(in crate::commands) fn expand(
    command: &str,
    args: &[OsString],
) -> Result<Vec<OsString>, CommandError> {
    let mut expanded = Vec::new();
    for arg in args {
        let Some(name) =
            arg.to_str().and_then(|it| it.strip_prefix('@')).filter(|_| command == "storage")
        else {
            expanded.push(arg.clone());
            continue;
        };
        let text = user_file::read(Path::new(name), FileFormat::Properties)
            .or_else(|error| invalid(format!("cannot read the arguments in {name}: {error}")))?;
        expanded.extend(text.lines().filter(|line| !line.is_empty()).map(OsString::from));
    }
    Ok(expanded)
}
