//! Starts under the limits and permissions of a container.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use millrace_engine::boot::METADATA_DIR;
use millrace_engine::boot::lock::DirLocks;
use rustix::process::{Uid, geteuid};

#[test]
fn low_limits_of_locked_memory_and_descriptors_cause_no_warning() {
    let data = Path::new(env!("CARGO_TARGET_TMPDIR")).join("host-low-limits");
    drop(fs::remove_dir_all(&data));
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -l 64 && ulimit -n 1024 && exec \"$@\"", "sh"]);
    command.arg(env!("CARGO_BIN_EXE_millrace")).env_remove("RUST_LOG");
    for pair in [
        &format!("log.dirs={}", data.display()),
        "listeners=PLAINTEXT://127.0.0.1:0",
        "millrace.admin.listener=127.0.0.1:0",
        "millrace.wal.bytes=16777216",
    ] {
        command.args(["--override", pair]);
    }
    let mut broker = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(broker.stderr.take().unwrap()).lines().map(Result::unwrap);
    let mut log = Vec::new();
    let has_started =
        lines.inspect(|line| log.push(line.clone())).any(|line| line.contains("durability: "));
    broker.kill().unwrap();
    broker.wait().unwrap();
    assert!(has_started, "{log:#?}");
    // The source tree may be in /tmp.
    log.retain(|line| !line.contains(" INFO ") && !line.contains("can be lost"));
    assert!(log.is_empty(), "{log:#?}");
    fs::remove_dir_all(data).unwrap();
}

#[test]
fn a_volume_that_the_user_cannot_write_is_refused_unchanged() {
    let volume = std::env::temp_dir().join(format!("millrace-volume-{}", std::process::id()));
    let metadata = volume.join(METADATA_DIR);
    fs::create_dir_all(&metadata).unwrap();
    for (volume_mode, metadata_mode) in [(0o555, 0o777), (0o777, 0o555)] {
        fs::set_permissions(&metadata, Permissions::from_mode(metadata_mode)).unwrap();
        fs::set_permissions(&volume, Permissions::from_mode(volume_mode)).unwrap();
        let acquire = || {
            // Permissions do not apply to root. This changes the user of one thread only.
            if geteuid().is_root() {
                rustix::thread::set_thread_uid(Uid::from_raw(65_534)).unwrap();
            }
            let error = DirLocks::acquire(std::slice::from_ref(&volume)).unwrap_err().to_string();
            assert!(error.contains(&format!("chown -R {}", geteuid().as_raw())), "{error}");
        };
        std::thread::scope(|scope| scope.spawn(acquire).join().unwrap());
        assert_eq!(fs::read_dir(&volume).unwrap().count(), 1, "no file was created");
    }
    fs::remove_dir_all(volume).unwrap();
}
