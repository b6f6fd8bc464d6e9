//! The preview, the confirmation and the equivalent command of a request that changes something.

use serde::Serialize;

use crate::call::{Call, Reply};
use crate::error::ApiError;

/// A command line of `millrace-tools`, quoted for a shell.
#[derive(Clone, Debug)]
pub(crate) struct Command(pub(crate) String);

/// What a request is about to do.
#[derive(Debug, Serialize)]
pub(crate) struct Change {
    command: String,
    loss: Option<String>,
    confirm: Option<String>,
}

impl Command {
    /// The subcommand `tool` with the options that connect it to the cluster.
    pub(crate) fn new(call: &Call<'_>, tool: &str) -> Self {
        let settings = &call.console.settings;
        let command = Self(format!("millrace-tools {tool}"))
            .option("--bootstrap-server", &settings.bootstrap_server);
        match settings.security_protocol {
            "PLAINTEXT" => command,
            _ => command.option("--command-config", "client.properties"),
        }
    }

    /// Appends one word.
    pub(crate) fn flag(self, word: &str) -> Self {
        Self(format!("{} {}", self.0, quote(word)))
    }

    pub(crate) fn option(self, name: &str, value: &str) -> Self {
        // A separate word that starts with a hyphen would be taken for an option.
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        Self(format!("{} {name}{separator}{}", self.0, quote(value)))
    }
}

impl Change {
    pub(crate) fn new(command: Command) -> Self {
        Self { command: command.0, loss: None, confirm: None }
    }

    /// Makes the change destructive. `loss` says in sentences what will be lost, and the request must repeat `name`.
    pub(crate) fn loses(self, loss: impl Into<String>, name: &str) -> Self {
        Self { loss: Some(loss.into()), confirm: Some(name.to_owned()), ..self }
    }

    /// Whether to make the change: false for a preview, and an error if the confirmation is missing.
    pub(crate) fn is_approved(&self, call: &Call<'_>) -> Result<bool, ApiError> {
        match (&self.loss, &self.confirm) {
            (Some(loss), Some(name)) if !call.is_preview && call.confirm != self.confirm => {
                Err(ApiError::new(400, "unconfirmed", loss.clone())
                    .remedy(format!("To proceed, set confirm to {name}.")))
            }
            _ => Ok(!call.is_preview),
        }
    }

    pub(crate) fn reply(&self) -> Result<Reply, ApiError> {
        Reply::json(self)
    }

    /// A reply that also has the fields of `details`, which is a struct.
    pub(crate) fn reply_with(&self, details: &impl Serialize) -> Result<Reply, ApiError> {
        self.joined(&Reply::json(details)?)
    }

    fn joined(&self, details: &Reply) -> Result<Reply, ApiError> {
        let Reply(mut text) = self.reply()?;
        if let [b'{', fields @ ..] = &details.0[..]
            && fields != b"}"
        {
            text.pop();
            text.push(b',');
            text.extend_from_slice(fields);
        }
        Ok(Reply(text))
    }
}

/// `text` as one word of a shell.
pub(crate) fn quote(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.,:/=@+".contains(&byte);
    if !text.is_empty() && !text.starts_with('=') && text.bytes().all(is_plain) {
        return text.to_owned();
    }
    // A shell would cut the word there, so that the command could delete something else. This makes it fail.
    if text.contains('\0') {
        return "\"${NUL_IN_NAME:?cannot be passed to a command}\"".to_owned();
    }
    if !text.contains(char::is_control) {
        // Between quotes, fish takes a backslash before a quote or a backslash for an escape.
        let is_ambiguous = text.ends_with('\\') || text.contains(r"\'") || text.contains(r"\\");
        let backslash = if is_ambiguous { r"'\\'" } else { r"\" };
        let parts: Vec<_> = text.split('\'').map(|it| it.replace('\\', backslash)).collect();
        return format!("'{}'", parts.join(r"'\''"));
    }
    // A terminal acts on pasted control characters even between quotes.
    let byte = |it: u8| if is_plain(it) { char::from(it).into() } else { format!("\\{it:03o}") };
    format!("$'{}'", text.bytes().map(byte).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_reads_quoted_text_as_one_word() {
        for text in ["a", "", "a b", "it's", "$(echo x)`echo y`", "*", "~", "é\\", "a\n'\u{3}7é"]
        {
            let word = quote(text);
            assert!(!word.contains(char::is_control), "{word}");
            let script = format!("printf '[%s]' {word}");
            let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
            assert_eq!(output.stdout, format!("[{text}]").as_bytes());
        }
        assert_eq!(quote(r"a\';b"), r"'a'\\''\'';b'");
        assert_eq!(Command("x".into()).option("--group", "--all").0, "x --group=--all");
    }
}
