//! Finds the volume for the data, wherever the image that this one replaces had it.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;

use crate::{BrokerConfig, ConfigErrors, META_PROPERTIES};

const VARIABLE: &str = "KAFKA_LOG_DIRS";
const DATA_VOLUME: &str = "var/lib/kafka/data";
/// Where Apache's image keeps the data without `log.dirs`: with its default file, and with any other configuration.
const APACHE_LOG_DIRS: [&str; 2] = ["tmp/kraft-combined-logs", "tmp/kafka-logs"];
const BITNAMI_LOG_DIR: &str = "bitnami/kafka/data";
const BITNAMI_USER: u32 = 1001;
/// The image `wurstmeister/kafka` has a log directory for each host name in this volume.
const WURSTMEISTER_VOLUME: &str = "kafka";

/// The default log directory: the one that has data, else one of another image that is mounted, else the volume of this image.
pub(super) fn default(root: &Path, is_development: bool) -> Result<PathBuf, ConfigErrors> {
    let mut apache = APACHE_LOG_DIRS.map(|dir| root.join(dir));
    if !is_development {
        apache.reverse();
    }
    let [bitnami, volume] = [BITNAMI_LOG_DIR, DATA_VOLUME].map(|dir| root.join(dir));
    let wurstmeister = wurstmeister_log_dirs(root);
    let all = apache.iter().chain([&bitnami, &volume]).chain(&wurstmeister);
    match all.filter(|dir| !is_new(dir)).collect::<Vec<_>>()[..] {
        [] if volume_with(root, BITNAMI_LOG_DIR).is_some() => Ok(bitnami),
        // The image does not contain Apache's directories, so one that exists is a volume.
        [] => Ok(apache
            .iter()
            .find(|dir| dir.exists())
            .or(wurstmeister.first())
            .unwrap_or(&volume)
            .clone()),
        [dir] => Ok(dir.clone()),
        [first, second, ..] => {
            let (first, second) = (first.display(), second.display());
            let message =
                format!("both {first} and {second} may contain data: set it to the right one");
            Err(ConfigErrors::of_file(VARIABLE, message))
        }
    }
}

/// The log directories in wurstmeister's volume, or a new one if it is empty. A volume with other files has another purpose.
fn wurstmeister_log_dirs(root: &Path) -> Vec<PathBuf> {
    const NAME: &str = "kafka-logs";
    let Some(volume) = volume_with(root, WURSTMEISTER_VOLUME) else { return Vec::new() };
    let names =
        fs::read_dir(&volume).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let mut names: Vec<_> = names.filter(|name| name != "lost+found").collect();
    if names.is_empty() {
        names.push(NAME.into());
    }
    names.retain(|name| name.to_string_lossy().starts_with(NAME));
    names.into_iter().map(|name| volume.join(name)).collect()
}

/// Whether no broker has used the directory. One that cannot be read may have been used.
pub(super) fn is_new(log_dir: &Path) -> bool {
    matches!(log_dir.join(META_PROPERTIES).try_exists(), Ok(false))
}

/// The mount point that contains a directory. The image has these directories, so that a new volume gets their owner.
fn volume_with(root: &Path, dir: impl AsRef<Path>) -> Option<PathBuf> {
    let mounts = fs::read(root.join("proc/self/mountinfo")).ok()?;
    let mounts = String::from_utf8_lossy(&mounts);
    let mut points = mounts.lines().filter_map(|line| line.split(' ').nth(4)?.strip_prefix('/'));
    let point = points.find(|point| !point.is_empty() && dir.as_ref().starts_with(point))?;
    Some(root.join(point))
}

/// Whether the directory is on a volume that outlives the container. The image's own volume may be anonymous, and `/tmp` in memory.
fn is_persistent(root: &Path, dir: &Path) -> bool {
    let below = dir.strip_prefix(root).ok().filter(|dir| !dir.iter().any(|part| part == ".."));
    let volume = below.and_then(|dir| volume_with(root, dir));
    volume.is_some_and(|it| it != root.join(DATA_VOLUME) && it != root.join("tmp"))
}

/// Checks a volume for Bitnami's image, if one is mounted.
///
/// # Errors
/// If its data would be ignored, the records would not outlive the container, or only the user of that image can write it.
pub(super) fn check(root: &Path, config: &BrokerConfig) -> Result<(), ConfigErrors> {
    let Some(volume) = volume_with(root, BITNAMI_LOG_DIR) else { return Ok(()) };
    let metadata_dir = config.controller.as_ref().map(|controller| &controller.metadata_dir);
    let log_dirs = config.log_dirs.iter().filter(|_| config.has_broker());
    let (dirs, usual) = (Vec::from_iter(log_dirs.chain(metadata_dir)), root.join(BITNAMI_LOG_DIR));
    if !is_new(&usual) && !dirs.contains(&&usual) {
        let message = format!(
            "the data in {} would be ignored: set this to that directory, or do not mount it if its data are obsolete",
            usual.display()
        );
        return Err(ConfigErrors::of_file(VARIABLE, message));
    }
    let is_inside = |dir: &Path| dir.starts_with(&volume) && !dir.iter().any(|part| part == "..");
    let variable_of = |dir: &PathBuf| match dir {
        _ if config.wal_dirs.contains(dir) => "KAFKA_MILLRACE_WAL_DIRS",
        _ if config.log_dirs.contains(dir) => VARIABLE,
        _ => "KAFKA_METADATA_LOG_DIR",
    };
    let mut all = dirs.iter().copied().chain(&config.wal_dirs);
    if let Some(dir) = all.find(|dir| !is_inside(dir) && !is_persistent(root, dir)) {
        let remedy = match dirs.iter().any(|dir| is_inside(dir)) {
            true => "mount a volume for it that outlives the container".to_owned(),
            false => format!(
                "move any data from there to {} and set this to it, or mount only /bitnami/kafka/config if it has a volume of its own",
                usual.display()
            ),
        };
        let (volume, shown) = (volume.display(), dir.display());
        let message = format!(
            "{shown} is outside the volume at {volume}, and may be removed with the container: {remedy}"
        );
        return Err(ConfigErrors::of_file(variable_of(dir), message));
    }
    let Some(dir) = dirs.iter().find(|dir| dir.starts_with(&volume)) else { return Ok(()) };
    let meta = dir.join(META_PROPERTIES);
    let existing = meta.ancestors().find_map(|path| Some((path, fs::metadata(path).ok()?.uid())));
    match existing {
        Some((path, BITNAMI_USER)) if access(path, Access::WRITE_OK) == Err(Errno::ACCESS) => {
            let user = rustix::process::geteuid().as_raw();
            let message = format!(
                "the volume belongs to user {BITNAMI_USER}, as in Bitnami's image: run the container as that user (user: \
                 \"{BITNAMI_USER}:0\" in a compose file), or chown -R {user} the volume"
            );
            Err(ConfigErrors::of_file(&volume.display().to_string(), message))
        }
        _ => Ok(()),
    }
}
