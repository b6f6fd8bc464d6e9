//! The module tree: which file is which module of which crate.

use std::collections::BTreeMap;

use crate::tokens::Token;
use crate::tree::{Source, SourceTree};

/// The place of a file in the module tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Module {
    /// Root file of the crate.
    pub root: String,
    /// Path of the module from the root of the crate. Empty for the root.
    pub names: Vec<String>,
}

/// Returns the module of every file that is reachable from the root of a crate, by path.
pub fn modules(tree: &SourceTree) -> BTreeMap<String, Module> {
    let mut found = BTreeMap::new();
    for manifest in tree.files_ending_with("Cargo.toml") {
        let crate_dir = manifest.path.strip_suffix("Cargo.toml").unwrap_or_default();
        let crate_dir = crate_dir.trim_end_matches('/');
        for root in roots(tree, crate_dir, &manifest.text) {
            let module = Module { root: root.clone(), names: Vec::new() };
            visit(tree, &root, module, &mut found);
        }
    }
    found
}

/// Returns the root files that cargo finds by convention or in the manifest.
fn roots(tree: &SourceTree, crate_dir: &str, manifest: &str) -> Vec<String> {
    let in_crate = |name: &str| {
        if crate_dir.is_empty() { name.to_owned() } else { format!("{crate_dir}/{name}") }
    };
    let mut roots: Vec<String> = ["src/lib.rs", "src/main.rs", "build.rs"].map(in_crate).into();
    for line in manifest.lines().filter_map(|line| line.trim().strip_prefix("path")) {
        let path = line.trim_start_matches([' ', '=', '"']).trim_end_matches('"');
        roots.push(in_crate(path));
    }
    for folder in ["src/bin", "tests", "benches", "examples"].map(in_crate) {
        for source in &tree.sources {
            let Some(name) = source.path.strip_prefix(&format!("{folder}/")) else { continue };
            let is_root = match name.split_once('/') {
                None => true,
                Some((_, rest)) => rest == "main.rs",
            };
            if is_root {
                roots.push(source.path.clone());
            }
        }
    }
    roots.retain(|root| tree.sources.iter().any(|source| source.path == *root));
    roots.sort();
    roots.dedup();
    roots
}

fn visit(tree: &SourceTree, path: &str, module: Module, found: &mut BTreeMap<String, Module>) {
    let Some(source) = tree.sources.iter().find(|source| source.path == path) else {
        // The compiler reports missing files better.
        return;
    };
    if found.insert(path.to_owned(), module.clone()).is_some() {
        return;
    }
    for child in mod_declarations(source) {
        let (folder, file) = path.rsplit_once('/').unwrap_or(("", path));
        let stem = file.trim_end_matches(".rs");
        let is_front = module.names.is_empty() || stem == "mod";
        let own = if is_front { folder.to_owned() } else { format!("{folder}/{stem}") };
        let inline: String = child.inline_modules.iter().map(|name| format!("/{name}")).collect();
        let candidates = match &child.path {
            Some(path) if child.inline_modules.is_empty() => vec![format!("{folder}/{path}")],
            Some(path) => vec![format!("{own}{inline}/{path}")],
            None => vec![
                format!("{own}{inline}/{}.rs", child.name),
                format!("{own}{inline}/{}/mod.rs", child.name),
            ],
        };
        let mut names = module.names.clone();
        names.extend(child.inline_modules.iter().cloned());
        names.push(child.name.clone());
        for candidate in candidates {
            visit(tree, &candidate, Module { names: names.clone(), ..module.clone() }, found);
        }
    }
}

/// A declaration like `mod name;`.
struct ModDeclaration {
    name: String,
    /// The inline modules that contain it.
    inline_modules: Vec<String>,
    /// The value of its `path` attribute.
    path: Option<String>,
}

fn mod_declarations(source: &Source) -> Vec<ModDeclaration> {
    let mut out = Vec::new();
    let mut braces: Vec<Option<String>> = Vec::new();
    let mut path = None;
    let tokens: Vec<&Token> = source.tokens.iter().map(|(_, token)| token).collect();
    for (at, token) in tokens.iter().enumerate() {
        let behind = |n: usize| tokens.get(at + n).copied();
        match token {
            Token::Punctuation('{') => {
                let back = |n: usize| at.checked_sub(n).and_then(|i| tokens.get(i));
                let name = match (back(2), back(1)) {
                    (Some(word), Some(Token::Word(name))) if word.is("mod") => Some(name.clone()),
                    _ => None,
                };
                braces.push(name);
            }
            Token::Punctuation('}') => {
                braces.pop();
            }
            Token::Word(word) if word == "path" && behind(1) == Some(&Token::Punctuation('=')) => {
                if let Some(Token::StringLiteral(text)) = behind(2) {
                    path = Some(text.clone());
                }
            }
            Token::Word(word) if word == "mod" => {
                if let (Some(Token::Word(name)), Some(Token::Punctuation(';'))) =
                    (behind(1), behind(2))
                {
                    let inline_modules = braces.iter().flatten().cloned().collect();
                    out.push(ModDeclaration {
                        name: name.clone(),
                        inline_modules,
                        path: path.take(),
                    });
                }
            }
            Token::Punctuation(';') => path = None,
            _ => {}
        }
    }
    out
}
