//! Shows the simulated disk in a temporary directory, so that the tools that users run can work on it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_engine::log::meta_properties::{META_PROPERTIES, MetaProperties};
use millrace_io::sim::{FileCopy, Sim, TreeCopy};

use super::rng::Rng;

/// Makes the ids that tools generate on this thread follow from a seed, so that a run can be repeated.
pub fn seed_tools(seed: u64) {
    let rng = Rng::new(seed);
    millrace_offline::directory::set_id_source(move || rng.below(u64::MAX));
}

/// A directory that is removed when this is dropped.
pub struct Mirror {
    root: PathBuf,
    shown: TreeCopy,
}

impl Mirror {
    /// An empty directory.
    pub fn new() -> io::Result<Self> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        loop {
            let count = COUNT.fetch_add(1, Ordering::Relaxed);
            let name = format!("millrace-simulation-{}-{count}", std::process::id());
            let root = std::env::temp_dir().join(name);
            match fs::create_dir(&root) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => return created.map(|()| Self { root, shown: TreeCopy::new() }),
            }
        }
    }

    pub fn of(sim: &Sim) -> io::Result<Self> {
        let mut mirror = Self::new()?;
        mirror.update(sim)?;
        Ok(mirror)
    }

    /// Where a path of the simulated disk is shown.
    pub fn path(&self, simulated: impl AsRef<Path>) -> PathBuf {
        self.root.join(simulated.as_ref().strip_prefix("/").unwrap_or(simulated.as_ref()))
    }

    /// Applies what has changed on the simulated disk. As there, open files see writes, and survive their removal.
    pub fn update(&mut self, sim: &Sim) -> io::Result<()> {
        let current = sim.copy_tree(Path::new("/"));
        let inode = |file: &Option<FileCopy>| file.as_ref().map(|file| file.inode);
        for (path, old) in self.shown.iter().rev() {
            match old {
                _ if current.get(path).map(inode) == Some(inode(old)) => {}
                Some(_) => fs::remove_file(self.path(path))?,
                None => fs::remove_dir(self.path(path))?,
            }
        }
        let version = |file: &FileCopy| (file.inode, file.size(), file.fingerprint());
        for (path, file) in &current {
            let old = self.shown.get(path).and_then(Option::as_ref);
            match file {
                None => fs::create_dir_all(self.path(path))?,
                Some(file) if old.map(version) == Some(version(file)) => {}
                Some(file) => self.write(path, file)?,
            }
        }
        self.shown = current;
        Ok(())
    }

    fn write(&self, path: &Path, file: &FileCopy) -> io::Result<()> {
        let bytes = file.written_bytes();
        // The tools must look for the WAL directory in the mirror.
        if path.ends_with(META_PROPERTIES)
            && let Ok(mut meta) = MetaProperties::from_bytes(&bytes)
            && let Some(link) = &mut meta.wal
        {
            link.path = self.path(&link.path);
            return fs::write(self.path(path), meta.to_text());
        }
        let shown = File::create(self.path(path))?;
        shown.write_all_at(&bytes, 0)?;
        shown.set_len(file.size())
    }

    /// Reads a directory as the tools have left it. The links to WAL directories are those of the simulated disk again.
    pub fn read(&self, simulated: &Path) -> io::Result<TreeCopy> {
        let mut tree = TreeCopy::from([(simulated.to_owned(), None)]);
        for entry in fs::read_dir(self.path(simulated))? {
            let entry = entry?;
            let path = simulated.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                tree.extend(self.read(&path)?);
                continue;
            }
            let mut bytes = fs::read(entry.path())?;
            if path.ends_with(META_PROPERTIES)
                && let Ok(mut meta) = MetaProperties::from_bytes(&bytes)
                && let Some(link) = &mut meta.wal
            {
                link.path = Path::new("/")
                    .join(link.path.strip_prefix(&self.root).map_err(io::Error::other)?);
                bytes = meta.to_text().into_bytes();
            }
            tree.insert(path, Some(FileCopy::new(&bytes)));
        }
        Ok(tree)
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.root));
    }
}
