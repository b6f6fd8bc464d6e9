//! The directory tree of a simulated disk.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::ops::Bound;
use std::path::{Path, PathBuf};

/// Identifies a file independently of its names.
pub(super) type Inode = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Node {
    Dir,
    File(Inode),
}

/// All directories and files by absolute path, in byte order.
#[derive(Debug, Clone, Default)]
pub(super) struct Namespace {
    nodes: BTreeMap<OsString, Node>,
    /// The number of names of each file that has any.
    link_counts: BTreeMap<Inode, u64>,
}

impl Namespace {
    /// Creates a tree that contains only the root.
    pub(super) fn new() -> Self {
        Self { nodes: BTreeMap::from([(OsString::from("/"), Node::Dir)]), ..Self::default() }
    }

    pub(super) fn get(&self, path: &Path) -> Option<Node> {
        self.nodes.get(path.as_os_str()).copied()
    }

    pub(super) fn insert(&mut self, path: &Path, node: Node) {
        self.remove(path);
        self.nodes.insert(path.as_os_str().to_owned(), node);
        if let Node::File(inode) = node {
            *self.link_counts.entry(inode).or_default() += 1;
        }
    }

    pub(super) fn remove(&mut self, path: &Path) {
        if let Some(Node::File(inode)) = self.nodes.remove(path.as_os_str()) {
            match self.link_count(inode) {
                1 => self.link_counts.remove(&inode),
                count => self.link_counts.insert(inode, count - 1),
            };
        }
    }

    pub(super) fn link_count(&self, inode: Inode) -> u64 {
        self.link_counts.get(&inode).copied().unwrap_or_default()
    }

    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    /// Everything below a directory. Each directory comes before its entries.
    pub(super) fn descendants(&self, dir: &Path) -> impl Iterator<Item = (&Path, Node)> {
        let mut prefix = dir.as_os_str().to_owned();
        if dir != Path::new("/") {
            prefix.push("/");
        }
        let bounds = (Bound::Included(prefix.as_os_str()), Bound::Unbounded);
        let candidates = self.nodes.range::<OsStr, _>(bounds);
        let is_below =
            move |name: &OsStr| name.as_encoded_bytes().starts_with(prefix.as_encoded_bytes());
        let below = candidates.take_while(move |(name, _)| is_below(name));
        below.map(|(name, node)| (Path::new(name), *node)).filter(move |(name, _)| *name != dir)
    }

    /// Removes everything whose directory is missing.
    pub(super) fn prune(&mut self) {
        let is_dir = |path: &Path| self.get(path) == Some(Node::Dir);
        let is_orphan = |name: &&OsString| !Path::new(name).ancestors().skip(1).all(is_dir);
        let orphans: Vec<OsString> = self.nodes.keys().filter(is_orphan).cloned().collect();
        for name in orphans {
            self.remove(Path::new(&name));
        }
    }

    /// Moves a node, with everything below it, from `from` to `to`.
    pub(super) fn rename(&mut self, from: &Path, to: &Path, node: Node) {
        let inside: Vec<(PathBuf, Node)> = match node {
            Node::Dir => {
                self.descendants(from).map(|(name, node)| (name.to_owned(), node)).collect()
            }
            Node::File(_) => Vec::new(),
        };
        self.remove(from);
        self.insert(to, node);
        for (name, node) in inside {
            self.remove(&name);
            if let Ok(rest) = name.strip_prefix(from) {
                self.insert(&to.join(rest), node);
            }
        }
    }
}
