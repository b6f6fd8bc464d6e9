//! The text files of the project, read once for all tests.

use std::path::{Path, PathBuf};
use std::{env, fs};

use crate::tokens::{Token, tokens};

/// A text file.
pub struct File {
    /// Path from the root of the project, with `/` as the separator.
    pub path: String,
    pub text: String,
}

/// A Rust source file.
pub struct Source {
    /// Path from the root of the project.
    pub path: String,
    pub text: String,
    /// Tokens with line numbers.
    pub tokens: Vec<(usize, Token)>,
}

/// All files of the project.
pub struct SourceTree {
    pub root: PathBuf,
    /// Every text file, including Rust sources.
    pub files: Vec<File>,
    /// Every Rust source file.
    pub sources: Vec<Source>,
}

impl SourceTree {
    /// Reads the tree that contains this test.
    pub fn read() -> Self {
        let manifest = env::var("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR");
        let root = Path::new(&manifest)
            .ancestors()
            .nth(2)
            .expect("the crate is in a folder of the project")
            .to_owned();
        let ignored = fs::read_to_string(root.join(".gitignore")).expect(".gitignore can be read");
        let ignored: Vec<String> = ignored
            .lines()
            .map(|line| line.trim().trim_end_matches('/').to_owned())
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .chain([".git".to_owned()])
            .collect();
        let mut tree = Self { root: root.clone(), files: Vec::new(), sources: Vec::new() };
        tree.walk(&root, &ignored);
        assert!(tree.sources.len() > 50, "the tree was not found at {}", root.display());
        tree
    }

    fn walk(&mut self, folder: &Path, ignored: &[String]) {
        let mut entries: Vec<_> = fs::read_dir(folder)
            .expect("a folder of the project can be read")
            .map(|entry| entry.expect("an entry can be read").path())
            .collect();
        entries.sort();
        for path in entries {
            let relative = self.relative(&path);
            let name = relative.rsplit('/').next().unwrap_or_default().to_owned();
            // `/name` is a path from the root, and `name` matches anywhere.
            if ignored.iter().any(|i| *i == name || i.strip_prefix('/') == Some(&relative)) {
                continue;
            }
            if path.is_dir() {
                self.walk(&path, ignored);
            } else if let Ok(text) = fs::read_to_string(&path) {
                if relative.ends_with(".rs") {
                    let tokens = tokens(&text);
                    let (path, text) = (relative.clone(), text.clone());
                    self.sources.push(Source { path, text, tokens });
                }
                self.files.push(File { path: relative, text });
            }
        }
    }

    fn relative(&self, path: &Path) -> String {
        let relative = path.strip_prefix(&self.root).expect("the file is below the root");
        relative.to_str().expect("file names are UTF-8").replace('\\', "/")
    }

    /// Returns whether a file or folder exists at this path from the root.
    pub fn exists(&self, path: &str) -> bool {
        self.root.join(path).exists()
    }

    /// Returns the text of a file.
    pub fn text(&self, path: &str) -> &str {
        let found = self.files.iter().find(|file| file.path == path);
        &found.unwrap_or_else(|| panic!("{path} is missing")).text
    }

    /// Returns the files whose paths end with `end`.
    pub fn files_ending_with(&self, end: &str) -> impl Iterator<Item = &File> {
        self.files.iter().filter(move |file| file.path.ends_with(end))
    }
}
