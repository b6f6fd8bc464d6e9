//! The variables of wurstmeister's and Bitnami's images whose value is a shell command that prints the value of a setting.

use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::unknown::variable_name;
use super::variables::{ADVERTISED, Environment, LISTENERS, OtherSources, Variables};
use crate::Notice;
use crate::cluster::{BOOTSTRAP, VOTERS};

const HOSTNAME: &str = "HOSTNAME_COMMAND";
const ADVERTISED_HOST: &str = "advertised.host.name";
/// The commands whose output replaces `_{NAME}` in other variables.
const PLACEHOLDERS: [&str; 2] = [HOSTNAME, "PORT_COMMAND"];

/// Commands, the setting that gets their output, and further settings that make them unnecessary.
const COMMANDS: [(&str, &str, &[&str]); 7] = [
    ("KAFKA_NODE_ID_COMMAND", "node.id", &["broker.id"]),
    ("KAFKA_BROKER_ID_COMMAND", "broker.id", &["node.id"]),
    ("BROKER_ID_COMMAND", "broker.id", &["node.id"]),
    (HOSTNAME, ADVERTISED_HOST, &[ADVERTISED, LISTENERS]),
    ("RACK_COMMAND", "broker.rack", &[]),
    ("KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND", VOTERS, &[]),
    ("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS_COMMAND", BOOTSTRAP, &[]),
];

const SILENCE_MAX: Duration = Duration::from_secs(30);
const OUTPUT_BYTES_MAX: u64 = 16 << 10;

/// Whether the variable has a command.
pub(super) fn is_command(name: &str) -> bool {
    COMMANDS.iter().any(|(known, ..)| *known == name)
}

/// Runs the commands whose output is needed.
pub(super) fn apply(variables: &mut Variables, others: &OtherSources<'_>) {
    let output = |name: &str| {
        let command = others.environment.get(name).filter(|command| !command.is_empty())?;
        Some(run(command, others.environment))
    };
    for name in PLACEHOLDERS {
        let placeholder = format!("_{{{name}}}");
        let users = variables.by_setting.iter_mut().filter(|(key, variable)| {
            variable.value.contains(&placeholder) && !others.overridden.contains_key(key.as_str())
        });
        let users: Vec<_> = users.map(|(_, variable)| &mut variable.value).collect();
        match users.first().and_then(|_| output(name)) {
            Some(Ok(text)) => {
                for value in users {
                    *value = value.replace(&placeholder, &text);
                }
            }
            Some(Err(error)) => {
                variables.refuse(name, &format!("{error}: correct it, or replace {placeholder}"));
            }
            None => {}
        }
    }
    for (name, key, alternatives) in COMMANDS {
        if variables.is_set(key) || alternatives.iter().any(|key| variables.is_set(key)) {
            continue;
        }
        let advice = |error| format!("{error}: correct it, or set {} instead", variable_name(key));
        match output(name).map(|result| result.map_err(advice)) {
            Some(Ok(text)) => variables.imply(name, key, text),
            // The default address endangers no data.
            Some(Err(message)) if key == ADVERTISED_HOST => {
                variables.notices.push(Notice::warning(name, message));
            }
            Some(Err(message)) => variables.refuse(name, &message),
            None => {}
        }
    }
}

/// Returns the line that the command prints.
fn run(command: &str, environment: &Environment) -> Result<String, String> {
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::WouldBlock => format!("the command has not ended within {SILENCE_MAX:?}"),
        _ => format!("cannot run the command with bash: {error}"),
    };
    // Unlike a pipe, a socket has a timeout.
    let (reader, writer) = UnixStream::pair().map_err(failed)?;
    reader.set_read_timeout(Some(SILENCE_MAX)).map_err(failed)?;
    let mut shell = Command::new("bash")
        .args(["-c", command])
        .envs(environment)
        .stdin(Stdio::null())
        .stdout(OwnedFd::from(writer))
        .spawn()
        .map_err(failed)?;
    let (mut text, mut reader) = (String::new(), reader.take(OUTPUT_BYTES_MAX));
    let read = reader.read_to_string(&mut text);
    let is_too_long = reader.limit() == 0;
    if read.is_err() || is_too_long {
        drop(shell.kill());
    }
    let status = read.and(shell.wait()).map_err(failed)?;
    match text.trim_ascii() {
        _ if is_too_long => Err("the command has printed too much".to_owned()),
        _ if !status.success() => Err(format!("the command has failed ({status})")),
        line if line.lines().count() == 1 => Ok(line.to_owned()),
        _ => Err("the command has not printed exactly one line".to_owned()),
    }
}
