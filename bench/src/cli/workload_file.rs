//! Workload and scenario files. Their settings are inserted before the flags of the command line, which override them.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use millrace_formats::deprecated::table::BENCH;
use millrace_formats::deprecated::{self, Place, command_line};
use millrace_formats::user_file::{self, FileFormat};

use super::openmessaging;
use crate::{scenario, terminal};

const WORKLOAD_FLAG: &str = "--workload";

/// The commands that a scenario can name. The first is the default.
const SCENARIO_COMMANDS: [&str; 3] = ["run", "verify", "compare"];

/// The command line that a file describes.
#[derive(Debug, PartialEq)]
pub struct Invocation {
    pub command: String,
    pub flags: Vec<String>,
    /// How the table of `compare` measures it.
    pub row: Option<toml::Value>,
}

/// Replaces `--workload FILE` by the flags in the file. `cli` defines which flags each command has.
pub fn expand(args: Vec<OsString>, cli: &clap::Command) -> Result<Vec<OsString>, String> {
    let Some(path) = find_workload_path(&args) else { return Ok(args) };
    let invocation = read(Path::new(&path), Some(&args[1]), cli)?;
    let mut expanded = args;
    expanded.splice(2..2, invocation.flags.into_iter().map(OsString::from));
    Ok(expanded)
}

/// Reads a file for `command`, or for the command that the file names.
pub fn read(
    path: &Path,
    command: Option<&OsStr>,
    cli: &clap::Command,
) -> Result<Invocation, String> {
    let describe = |error: String| format!("workload {}: {error}", path.display());
    let text =
        user_file::read(path, FileFormat::Workload).map_err(|error| describe(error.to_string()))?;
    if text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
        terminal::print_error(&format!("warning: {} contains no settings", path.display()));
    }
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    // A workload that is copied from a README or a chat may still have its code fence.
    let visible = user_file::visible_text(&text);
    let lines = visible.lines().map(|line| if line.starts_with("```") { "" } else { line });
    let visible = lines.collect::<Vec<_>>().join("\n");
    let from_yaml = || {
        let command = SCENARIO_COMMANDS[0].to_owned();
        openmessaging::to_flags(&visible).map(|flags| Invocation { command, flags, row: None })
    };
    if extension == "yaml" || extension == "yml" {
        return from_yaml().map_err(describe);
    }
    // The exact text comes first, because a quoted path may contain any character.
    match text.parse().or_else(|_: toml::de::Error| visible.parse()) {
        Ok(table) => from_toml(table, command, cli).map_err(describe),
        // A pipe has no extension, and Notepad appends `.txt`.
        Err(error) => from_yaml().map_err(|_| describe(error.to_string())),
    }
}

fn find_workload_path(args: &[OsString]) -> Option<OsString> {
    let mut rest = args.iter().skip(2);
    while let Some(arg) = rest.next() {
        if arg == WORKLOAD_FLAG {
            return rest.next().cloned();
        }
        let text = arg.to_string_lossy();
        if let Some(path) = text.strip_prefix(WORKLOAD_FLAG).and_then(|rest| rest.strip_prefix('='))
        {
            return Some(path.into());
        }
    }
    None
}

/// TOML files use the names of the flags, with `-` or `_`. A scenario has them in the table `flags`.
fn from_toml(
    mut table: toml::Table,
    command: Option<&OsStr>,
    cli: &clap::Command,
) -> Result<Invocation, String> {
    rename_deprecated_keys(&mut table)?;
    scenario::inherit_flags(&mut table)?;
    let row = table.remove("row");
    let named = match table.remove("command") {
        None => SCENARIO_COMMANDS[0],
        Some(value) => SCENARIO_COMMANDS
            .into_iter()
            .find(|known| value.as_str().is_some_and(|name| name.eq_ignore_ascii_case(known)))
            .ok_or_else(|| format!("`command` must be {}", SCENARIO_COMMANDS.join(" or ")))?,
    };
    if command.is_some() && named != SCENARIO_COMMANDS[0] {
        return Err(format!("it is a scenario for {named}: use `millrace-bench scenario FILE`"));
    }
    table.retain(|name, _| !matches!(name, "description" | "exposes"));
    let nested = match table.remove("flags") {
        None => toml::Table::new(),
        Some(toml::Value::Table(nested)) => nested,
        Some(_) => return Err("`flags` must be a table: write [flags] above the flags".into()),
    };
    let mut flags = Vec::new();
    // clap reports unknown commands.
    if let Some(command) = cli.find_subcommand(command.unwrap_or(OsStr::new(named))) {
        for (name, value) in table.iter().chain(&nested) {
            let long = name.to_ascii_lowercase().replace('_', "-");
            let Some(flag) = find_flag(command, &long) else {
                return Err(format!("`{name}` is not a flag of {}", command.get_name()));
            };
            let value = flag_value(flag, value).map_err(|why| format!("`{name}` {why}"))?;
            push_flag(&long, &value, &mut flags)?;
        }
    }
    Ok(Invocation { command: named.to_owned(), flags, row })
}

fn rename_deprecated_keys(table: &mut toml::Table) -> Result<(), String> {
    for (old, new) in deprecated::aliases(Place::ScenarioKey) {
        let Some(value) = table.remove(old) else { continue };
        if table.insert(new.to_owned(), value).is_some() {
            return Err(format!("`{old}` is the deprecated name of `{new}`: use only `{new}`"));
        }
        terminal::print_error(&format!("warning: {}", deprecated::warning((old, new))));
    }
    Ok(())
}

fn find_flag<'c>(command: &'c clap::Command, long: &str) -> Option<&'c clap::Arg> {
    let long = command_line::current_flag(BENCH, command.get_name(), long);
    command.get_arguments().find(|arg| {
        arg.get_long() == Some(long) || arg.get_all_aliases().unwrap_or_default().contains(&long)
    })
}

/// Returns the value as the flag expects it: a boolean for a switch, and one of several choices in its own letter case.
fn flag_value(flag: &clap::Arg, value: &toml::Value) -> Result<toml::Value, &'static str> {
    use toml::Value;

    let is_switch = matches!(flag.get_action(), clap::ArgAction::SetTrue);
    let is_repeatable = matches!(flag.get_action(), clap::ArgAction::Append);
    match value {
        Value::Array(_) | Value::Table(_) if !is_repeatable => Err("takes only one value"),
        _ if is_switch => match setting_text(value).to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Ok(Value::Boolean(true)),
            "false" | "no" | "off" | "0" => Ok(Value::Boolean(false)),
            _ => Err("must be true or false"),
        },
        Value::Boolean(true) if flag.get_num_args().is_none_or(|count| count.min_values() > 0) => {
            Err("takes a value, not true")
        }
        Value::String(text) => {
            let choices = flag.get_possible_values();
            let choice = choices.iter().find(|choice| choice.matches(text, true));
            Ok(choice.map_or(text.as_str(), |choice| choice.get_name()).into())
        }
        _ => Ok(value.clone()),
    }
}

/// The flags in a table whose names and values need no correction.
pub fn to_flags(table: &toml::Table) -> Result<Vec<String>, String> {
    let mut flags = Vec::new();
    table.iter().try_for_each(|(name, value)| push_flag(name, value, &mut flags))?;
    Ok(flags)
}

pub fn push_flag(name: &str, value: &toml::Value, flags: &mut Vec<String>) -> Result<(), String> {
    let flag = format!("--{}", name.replace('_', "-"));
    match value {
        toml::Value::Boolean(true) => flags.push(flag),
        toml::Value::Boolean(false) => {}
        toml::Value::String(_) | toml::Value::Integer(_) | toml::Value::Float(_) => {
            flags.push(format!("{flag}={}", setting_text(value)));
        }
        toml::Value::Array(values) => {
            for value in values {
                push_flag(name, value, flags)?;
            }
        }
        // For example [topic_config].
        toml::Value::Table(table) => push_settings(&format!("{flag}="), table, flags),
        toml::Value::Datetime(_) => return Err(format!("`{name}` cannot be a date")),
    }
    Ok(())
}

/// Pushes `<prefix><name>=<value>` for each setting. TOML turns a name with dots and without quotes into nested tables.
fn push_settings(prefix: &str, table: &toml::Table, flags: &mut Vec<String>) {
    for (name, value) in table {
        match value {
            toml::Value::Table(nested) => push_settings(&format!("{prefix}{name}."), nested, flags),
            _ => flags.push(format!("{prefix}{name}={}", setting_text(value))),
        }
    }
}

/// A value in the notation of Kafka's settings.
fn setting_text(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Float(number) => number.to_string(),
        toml::Value::Array(items) => items.iter().map(setting_text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};
    use clap::{CommandFactory, Parser};
    use std::fs;

    fn read_saved(name: &str, bytes: &[u8], command: Option<&str>) -> Result<Invocation, String> {
        let path = std::env::temp_dir().join(format!("{}-{name}", std::process::id()));
        fs::write(&path, bytes).expect("written");
        let invocation = read(&path, command.map(OsStr::new), &Cli::command());
        fs::remove_file(&path).expect("removed");
        invocation
    }

    fn flags_of(name: &str, bytes: &[u8]) -> Result<Vec<String>, String> {
        read_saved(name, bytes, Some("run")).map(|invocation| invocation.flags)
    }

    #[test]
    fn command_line_overrides_workload_file() {
        let path = std::env::temp_dir().join(format!("workload-{}.toml", std::process::id()));
        let text = "rate = \"20k\"\nrecord_size = 100\nidempotent = true\nreconnect = false\n[topic_config]\n\"retention.ms\" = 1000\n";
        fs::write(&path, text).expect("written");
        let args = ["bench", "run", "--bootstrap", "h:1", "--rate", "5", "--workload"];
        let mut args: Vec<OsString> = args.iter().map(OsString::from).collect();
        args.push(path.clone().into());
        let expanded = expand(args, &Cli::command()).expect("a valid file");
        fs::remove_file(&path).expect("removed");
        let words: Vec<_> = expanded.iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
        assert!(words.contains(&"--record-size=100".into()), "{words:?}");
        assert!(words.contains(&"--topic-config=retention.ms=1000".into()), "{words:?}");
        let Command::Run(run) = Cli::try_parse_from(expanded).expect("valid flags").command else {
            panic!("not a run")
        };
        let shown = format!("{run:?}");
        assert!(shown.contains("rate: Records(5.0)"), "{shown}");
        assert!(shown.contains("idempotent: true") && shown.contains("reconnect: false"));
    }

    #[test]
    fn deprecated_keys_mean_the_same_as_their_replacements() {
        let flags = |text: &str| {
            let flags = flags_of("deprecated.toml", text.as_bytes())?;
            let args = [BENCH.to_owned(), "run".to_owned()].into_iter().chain(flags);
            let args = args.map(OsString::from).collect();
            Ok::<_, String>(command_line::translate(BENCH, args, &mut std::io::sink()))
        };
        let old = "about = 'a'\n[set]\nclient = 'own'\nread = 'earliest'\nspin = true";
        let new = "client = 'builtin'\nread_from = 'earliest'\nbusy_poll = true";
        let [mut old, mut new] = [old, new].map(|text| flags(text).expect(text));
        old.sort();
        new.sort();
        assert_eq!(old, new);
        assert!(flags("[set]\n[flags]").is_err_and(|error| error.contains("use only `flags`")));
    }

    #[test]
    fn unknown_settings_are_rejected_by_name() {
        let flags = |text: &str| flags_of("rejected.toml", text.as_bytes());
        for (text, reason) in [
            ("colour = \"red\"", "`colour` is not a flag of run"),
            ("record_size = [1, 2]", "`record_size` takes only one value"),
            ("[rate]\nfast = 1", "`rate` takes only one value"),
            ("rate = \"20k", "basic string"),
            ("rate = 2026-01-01", "cannot be a date"),
            ("rate = 20k", "must be quoted"),
            ("topic = true", "`topic` takes a value"),
            ("idempotent = 2", "`idempotent` must be true or false"),
            ("command = \"verify\"", "millrace-bench scenario FILE"),
            ("command = \"scenario\"", "run or verify"),
        ] {
            let error = flags(text).expect_err(text);
            assert!(error.contains(reason), "{text}: {error}");
        }
        let repeated = "step = [\"1k:1s\", \"2k:1s\"]\nconnections = 3";
        assert_eq!(flags(repeated).map(|flags| flags.len()), Ok(3));
    }

    #[test]
    fn spellings_of_a_setting_give_the_same_flag() {
        for (bytes, flag) in [
            (&b"# Gr\xf6\xdfe\rrate = 5\r"[..], "--rate=5"),
            (b"Record_Size\xc2\xa0= 1e3", "--record-size=1000"),
            (b"topic = 'a\xc2\xa0b'", "--topic=a\u{a0}b"),
            (b"```toml\nrate = 5\n```\n", "--rate=5"),
            (b"compression = 'LZ4'", "--compression=lz4"),
            (b"idempotent = 'True'\nreconnect = 'no'", "--idempotent"),
            (b"[topic_config]\nretention.bytes = 1", "--topic-config=retention.bytes=1"),
            (b"topic_config.a.b.c = true", "--topic-config=a.b.c=true"),
            (b"topic_config.a = ['compact', 'delete']", "--topic-config=a=compact,delete"),
        ] {
            assert_eq!(flags_of("spelling.toml", bytes), Ok(vec![flag.to_owned()]));
        }
    }

    #[test]
    fn openmessaging_files_are_recognized() {
        let expected = openmessaging::to_flags("topics: 2");
        for name in ["a.YAML", "a.Yml", "a.yaml.txt", "a"] {
            assert_eq!(flags_of(name, "\u{feff}topics:\u{a0}2\r\n".as_bytes()), expected, "{name}");
        }
    }

    #[test]
    fn scenario_overrides_the_flags_of_its_base() {
        let text =
            "base = 'app-zstd'\nRecord-Size = 7\n[flags]\nidempotent = false\n[row]\ntitle = 'a'";
        let flags = flags_of("base.toml", text.as_bytes()).expect("a valid file");
        let with = |name| flags.iter().filter(|flag| flag.contains(name)).collect::<Vec<_>>();
        assert_eq!(with("record-size"), ["--record-size=7"]);
        assert_eq!(with("compression"), ["--compression=zstd"]);
        assert_eq!(with("groups"), ["--groups=1"]);
        assert!(with("idempotent").is_empty());
        assert!(flags_of("base.toml", b"base = 'none'").is_err_and(|text| text.contains("`base`")));
    }

    #[test]
    fn scenario_names_its_command() {
        let copy = read_saved("kill.toml", include_bytes!("../../scenarios/kill.toml"), None);
        let flags = ["--duration=30s", "--kill-every=6s", "--rate=20k"].map(str::to_owned).to_vec();
        assert_eq!(copy, Ok(Invocation { command: "verify".into(), flags, row: None }));
    }
}
