//! Turns `rust-api.txt` of all releases into Rust code, without the items in `exceptions.txt`.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Write;
use std::path::Path;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=exceptions.txt");
    let exceptions = fs::read_to_string("exceptions.txt")?;
    let exceptions = exceptions.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let exceptions: Option<BTreeSet<_>> =
        exceptions.map(|line| Some(line.split_once(": ")?.0.to_owned())).collect();
    let exceptions = exceptions.ok_or("each exception needs a replacement after `: `")?;
    let (mut unused, mut code) = (exceptions.clone(), String::new());
    // A new release adds its name to this file.
    println!("cargo::rerun-if-changed=releases.txt");
    for release in fs::read_to_string("releases.txt")?.lines() {
        let file = format!("../{release}/rust-api.txt");
        println!("cargo::rerun-if-changed={file}");
        let text = fs::read_to_string(file)?;
        let mut is_kept = |name: &str| {
            let name = format!("{release} {name}");
            unused.remove(&name);
            !exceptions.contains(&name)
        };
        let mut lines = text.lines().peekable();
        while let Some(path) = lines.next() {
            let mut item = format!("const _: () = {{ use {path} as It; // {release}\n");
            while let Some(line) = lines.next_if(|line| line.starts_with(' ')) {
                let (member, usage) = line.trim().split_once(' ').ok_or("a member has no code")?;
                if is_kept(&format!("{path}::{member}")) {
                    writeln!(item, "const _: () = {{ {usage} }}; // {release} {path}::{member}")?;
                }
            }
            if is_kept(path) {
                writeln!(code, "{item}}};")?;
            }
        }
    }
    if !unused.is_empty() {
        return Err(format!("no release has these items of exceptions.txt: {unused:?}").into());
    }
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("released.rs"), code)?)
}
