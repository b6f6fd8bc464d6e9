//! Replaces deprecated commands, flags and values before the arguments are parsed, which keeps them out of the help text.

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use super::{Alias, Commands, Place, aliases_where, warning};

/// Returns the arguments of `program` with current names, and writes one warning for each deprecated name.
pub fn translate(
    program: &'static str,
    mut args: Vec<OsString>,
    warnings: &mut dyn Write,
) -> Vec<OsString> {
    let position = if args.get(1).is_some_and(|arg| arg == "help") { 2 } else { 1 };
    let Some([command, rest @ ..]) = args.get_mut(position..) else { return args };
    let mut used = Vec::new();
    if let Some(alias) = find(command, |place| place == Place::Command(program)) {
        used.push(alias);
        *command = alias.1.into();
    }
    let mut translator = Translator { program, command: &command.to_string_lossy(), used };
    translator.translate_flags(rest);
    for (index, alias) in translator.used.iter().enumerate() {
        if !translator.used[..index].contains(alias) {
            // A closed standard error is no reason not to run the command.
            writeln!(warnings, "warning: {}", warning(*alias)).ok();
        }
    }
    args
}

/// The current name of a flag of a command, both without the leading dashes.
#[must_use]
pub fn current_flag<'f>(program: &'static str, command: &str, flag: &'f str) -> &'f str {
    let translator = Translator { program, command, used: Vec::new() };
    let alias = translator.renamed_flag(format!("--{flag}").as_ref());
    alias.map_or(flag, |(_, new)| new.trim_start_matches('-'))
}

fn find(name: &OsStr, matches: impl Fn(Place) -> bool) -> Option<Alias> {
    aliases_where(matches).find(|(old, _)| name == *old)
}

/// Translates the arguments of one command.
struct Translator<'c> {
    program: &'static str,
    command: &'c str,
    used: Vec<Alias>,
}

impl Translator<'_> {
    fn is_one_of(&self, commands: Commands) -> bool {
        commands.program == self.program && commands.names.contains(&self.command)
    }

    fn renamed_flag(&self, flag: &OsStr) -> Option<Alias> {
        find(flag, |place| matches!(place, Place::Flag(commands) if self.is_one_of(commands)))
    }

    /// No flag with an alias takes a separate value that starts with two dashes, so such an argument is always a flag.
    fn translate_flags(&mut self, args: &mut [OsString]) {
        let mut awaiting_value: Option<OsString> = None;
        for arg in args.iter_mut().take_while(|arg| *arg != "--") {
            let previous = awaiting_value.take();
            if !arg.as_bytes().starts_with(b"--") {
                if let Some(flag) = previous {
                    *arg = self.value(&flag, arg);
                }
                continue;
            }
            let mut parts = arg.as_bytes().splitn(2, |byte| *byte == b'=').map(OsStr::from_bytes);
            let mut flag = self.flag(parts.next().unwrap_or_default());
            if let Some(value) = parts.next() {
                let value = self.value(&flag, value);
                flag.extend([OsStr::new("="), &value]);
            } else {
                awaiting_value = Some(flag.clone());
            }
            *arg = flag;
        }
    }

    fn flag(&mut self, flag: &OsStr) -> OsString {
        let renamed = self.renamed_flag(flag);
        let hidden =
            find(flag, |place| matches!(place, Place::HiddenFlag(of) if self.is_one_of(of)));
        self.used.extend(renamed.or(hidden));
        renamed.map_or_else(|| flag.to_owned(), |(_, new)| new.into())
    }

    /// Translates each item of a comma-separated list.
    fn value(&mut self, flag: &OsStr, value: &OsStr) -> OsString {
        let mut items = Vec::new();
        for item in value.as_bytes().split(|byte| *byte == b',').map(OsStr::from_bytes) {
            let alias = find(
                item,
                |place| matches!(place, Place::FlagValue(of, name) if self.is_one_of(of) && flag == name),
            );
            self.used.extend(alias);
            items.push(alias.map_or(item, |(_, new)| OsStr::new(new)));
        }
        items.join(OsStr::new(","))
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::{BENCH, TOOLS};
    use super::*;

    fn translated(program: &'static str, line: &str) -> (String, String) {
        let args = [program].into_iter().chain(line.split_whitespace()).map(OsString::from);
        let mut warnings = Vec::new();
        let args = translate(program, args.collect(), &mut warnings);
        let line = args[1..].join(OsStr::new(" ")).into_string().unwrap();
        (line, String::from_utf8(warnings).unwrap())
    }

    #[test]
    fn commands_flags_and_values_are_replaced() {
        for (program, old, new) in [
            (BENCH, "feeder --leave=1GiB --most 2", "memory-warmer --min-free=1GiB --max 2"),
            (BENCH, "help floor", "help baseline"),
            (BENCH, "run --spin --client own", "run --busy-poll --client builtin"),
            (BENCH, "run --kafka-set=a=b,c", "run --kafka-override=a=b,c"),
            (BENCH, "verify --ledger floor", "verify --state-file floor"),
            (TOOLS, "simulate --without=reads,trouble", "simulate --without=reads,disk-faults"),
            (TOOLS, "simulate --ledger file", "simulate --ledger file"),
        ] {
            let (line, warnings) = translated(program, old);
            assert_eq!(line, new);
            assert!(warnings.contains("is deprecated"), "{old}");
        }
    }

    #[test]
    fn names_of_other_places_are_left_alone() {
        for line in
            ["", "help", "stub --core 1", "run --topic own", "run -- --spin", "report floor"]
        {
            assert_eq!(translated(BENCH, line), (line.to_owned(), String::new()));
        }
        assert_eq!(translated(TOOLS, "verify --ledger x").1, "");
    }

    #[test]
    fn each_name_is_reported_once() {
        let (_, warnings) = translated(BENCH, "run --kafka-set a=1 --kafka-set=b=2");
        assert_eq!(warnings, "warning: --kafka-set is deprecated: use --kafka-override\n");
    }

    #[test]
    fn values_need_not_be_utf8() {
        let args =
            |flag: &[u8]| [&b"bench"[..], b"run", flag].map(|arg| OsStr::from_bytes(arg).into());
        let translated = translate(BENCH, args(b"--cache=\xff").to_vec(), &mut Vec::new());
        assert_eq!(translated, args(b"--kafka-cache=\xff"));
    }
}
