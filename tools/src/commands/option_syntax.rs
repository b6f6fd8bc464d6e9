//! Rewrites the spellings of flags that Kafka's parser accepts into those of clap.

use std::ffi::OsString;

use clap::{Arg, ArgAction, Command};

/// Kafka ignores all words that belong to no flag. This drops only those that cannot be a mistake, unlike `--execute false`.
pub(super) fn normalize(command: &Command, args: Vec<OsString>) -> Vec<OsString> {
    let is_blank = |arg: &OsString| arg.as_encoded_bytes().trim_ascii().is_empty();
    let starts_with = |arg: &OsString, prefix: &[u8]| arg.as_encoded_bytes().starts_with(prefix);
    let (mut args, mut line) = (args.into_iter().peekable(), Vec::new());
    while let Some(arg) = args.next() {
        let Some((flag, name, attached)) = arg.to_str().and_then(|it| find_flag(command, it))
        else {
            if arg == "-help" || arg == "-version" {
                line.push(format!("-{}", arg.display()).into());
            } else if !is_blank(&arg) {
                // It may be an abbreviation, or the flag of a subcommand.
                let value = args.next_if(|next| starts_with(&arg, b"-") && is_blank(next));
                line.extend([arg].into_iter().chain(value));
            }
            continue;
        };
        let mut word = OsString::from(format!("--{name}"));
        let is_switch = matches!(flag.get_action(), ArgAction::SetTrue);
        let count = flag.get_num_args().unwrap_or_else(|| 1.into());
        let value = attached.map(OsString::from).or_else(|| {
            args.next_if(|next| match (count.min_values(), count.max_values()) {
                _ if is_switch => next.eq_ignore_ascii_case("true"),
                (_, 0) => false,
                (0, _) => !starts_with(next, b"-"),
                // Another flag means that the value is missing, as after an empty variable of the shell.
                _ => !starts_with(next, b"--") || flag.is_allow_hyphen_values_set(),
            })
        });
        if let Some(value) = value.filter(|it| !(is_switch && it.eq_ignore_ascii_case("true"))) {
            word.push("=");
            match value.to_str().filter(|_| !is_switch && !flag.get_possible_values().is_empty()) {
                Some(choice) => word.push(choice.trim_ascii()),
                None => word.push(&value),
            }
        }
        if !(is_switch && line.contains(&word)) {
            line.push(word);
        }
    }
    line
}

/// Splits `--name`, `--name=value`, or the same with one dash.
fn find_flag<'a>(
    command: &'a Command,
    arg: &'a str,
) -> Option<(&'a Arg, &'a str, Option<&'a str>)> {
    let text = arg.strip_prefix("--").or(arg.strip_prefix('-'))?;
    let (name, value) = text.split_once('=').map_or((text, None), |(name, it)| (name, Some(it)));
    let flag = command.get_arguments().find(|flag| {
        flag.get_long() == Some(name) || flag.get_all_aliases().is_some_and(|it| it.contains(&name))
    })?;
    Some((flag, name, value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::with_subcommands;

    #[test]
    fn spellings_of_kafka_become_those_of_clap() {
        let program = with_subcommands(Command::new("millrace-tools"));
        for (name, line, expected) in [
            ("topics", "-topic=a=b|-list|-help", "--topic=a=b|--list|--help"),
            ("topics", "--topic|-list|--config|-a", "--topic=-list|--config=-a"),
            ("topics", "--list|TRUE|| |--list=true|--topic|", "--list|--topic="),
            (
                "topics",
                "--topic|--delete|false|--list=false",
                "--topic|--delete|false|--list=false",
            ),
            (
                "console-producer",
                "-broker-list|a:1|-property|b= ",
                "--broker-list=a:1|--property=b= ",
            ),
            ("consumer-groups", "--state|-list|--type|classic", "--state|--list|--type=classic"),
            (
                "configs",
                "--entity-default|--entity-default|a",
                "--entity-default|--entity-default|a",
            ),
            ("acls", "--operation| read |--group|--a", "--operation=read|--group=--a"),
            ("storage", "format|-t||--standalone", "format|-t||--standalone"),
        ] {
            let args = line.split('|').map(OsString::from).collect();
            let found = normalize(program.find_subcommand(name).unwrap(), args);
            assert_eq!(found, expected.split('|').collect::<Vec<_>>());
        }
    }
}
