//! Shell completions and manual pages, which are generated from the definition of the command line.

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use clap::Command;
use clap_complete::Shell;

use crate::output::Output;

pub fn completions(
    shell: Shell,
    mut program: Command,
    out: &mut Output<'_>,
) -> io::Result<ExitCode> {
    // The generator panics if it cannot write.
    let (name, mut script) = (program.get_name().to_owned(), Vec::new());
    clap_complete::generate(shell, &mut program, name, &mut script);
    // For Bash, the generator spells a name with a hyphen in two ways, and then finds no subcommand.
    let script =
        String::from_utf8_lossy(&script).replace("millrace__subcmd__tools", "millrace__tools");
    out.set("script", &script);
    out.write_all(script.as_bytes()).map(|()| ExitCode::SUCCESS)
}

pub fn manual_pages(program: Command, dir: &Path) -> io::Result<ExitCode> {
    clap_mangen::generate_to(program, dir).map(|()| ExitCode::SUCCESS)
}
