//! Finds the commit that is built: in the variable `MILLRACE_COMMIT`, in the record of `cargo package`, or in the git history.
//! Also finds out whether this is a build for development.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

const VARIABLE: &str = "MILLRACE_COMMIT";
const COMMIT_DIGITS: usize = 8;

fn main() {
    println!("cargo::rustc-check-cfg=cfg(development)");
    if is_development() {
        println!("cargo::rustc-cfg=development");
    }
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let given = env::var(VARIABLE).ok().filter(|commit| !commit.is_empty());
    let found = || packaged().or_else(checked_out)?.get(..COMMIT_DIGITS).map(str::to_owned);
    let commit = given.or_else(found).unwrap_or_else(|| {
        println!("cargo::warning=git does not know the commit of these sources: set {VARIABLE} to name it");
        "unknown".to_owned()
    });
    // It appears unquoted in log lines, metrics and packages.
    if !commit.chars().all(|c| c.is_ascii_alphanumeric() || "-._+".contains(c)) {
        println!("cargo::error={VARIABLE} is {commit:?}: use only letters, digits and -._+");
        return;
    }
    println!("cargo::rustc-env={VARIABLE}={commit}");
}

/// Cargo reveals the name of a custom profile only in the path of its output.
fn is_development() -> bool {
    let is_for_tests = env::var("OUT_DIR").is_ok_and(|path| path.contains("/checked/build/"));
    !is_for_tests && env::var("OPT_LEVEL").is_ok_and(|level| level == "0")
}

fn packaged() -> Option<String> {
    let record = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    record.split('"').skip_while(|part| *part != "sha1").nth(2).map(str::to_owned)
}

fn checked_out() -> Option<String> {
    // Sources that were unpacked inside of another repository do not have its commit.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // Between them, these change with every commit and checkout. A path that does not exist would run this script in every build.
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = git(&["rev-parse", "--git-path", name]);
        if let Some(path) = path.filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
