//! Rules for the manual: its links work, its index leads to every page, and quoted log messages exist.

use std::collections::BTreeSet;

use crate::banned_tokens::BROKER;
use crate::docs::prose_lines;
use crate::tree::{File, SourceTree};

/// The first page of the manual.
const INDEX: &str = "docs/README.md";

/// The page whose tables quote log messages in their first column.
const TROUBLESHOOTING: &str = "docs/operate/troubleshooting.md";

/// A link to something in the project.
struct Link<'a> {
    line: usize,
    /// Path from the root of the project.
    path: String,
    anchor: Option<&'a str>,
}

fn links(page: &File) -> Vec<Link<'_>> {
    let mut found = Vec::new();
    for (line, content) in prose_lines(&page.text) {
        for link in content.split("](").skip(1) {
            let target = link.split([')', ' ']).next().unwrap_or_default();
            if target.contains("://") || target.starts_with("mailto:") {
                continue;
            }
            let (file, anchor) =
                target.split_once('#').map_or((target, None), |(file, at)| (file, Some(at)));
            found.push(Link { line, path: resolve(&page.path, file), anchor });
        }
    }
    found
}

/// The path from the root of a file that `page` names relative to itself.
fn resolve(page: &str, target: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    if !target.is_empty() {
        parts.pop();
    }
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            name => parts.push(name),
        }
    }
    parts.join("/")
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = prose_lines(text).filter(|(_, line)| line.starts_with('#'));
    let anchor = |(_, heading): (usize, &str)| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
    };
    headings.map(anchor).collect()
}

/// Finds links to files and headings that do not exist.
pub fn check_links(tree: &SourceTree) -> Vec<String> {
    let mut violations = Vec::new();
    for page in tree.files_ending_with(".md") {
        for Link { line, path, anchor } in links(page) {
            if !tree.exists(&path) {
                violations.push(format!("{}:{line}: {path} does not exist", page.path));
            } else if let Some(anchor) = anchor
                && !anchors(tree.text(&path)).contains(anchor)
            {
                violations.push(format!("{}:{line}: {path} has no heading #{anchor}", page.path));
            }
        }
    }
    violations
}

/// Finds pages of the manual that its index links neither itself nor through the `README.md` of their folder.
pub fn check_index(tree: &SourceTree) -> Vec<String> {
    let linked_by = |index: &str| -> BTreeSet<String> {
        let index = tree.files.iter().filter(|file| file.path == index);
        index.flat_map(links).map(|link| link.path).collect()
    };
    let mut in_index = linked_by(INDEX);
    in_index.insert(INDEX.to_owned());
    let is_listed = |path: &String| {
        let index = resolve(path, "README.md");
        in_index.contains(path) || in_index.contains(&index) && linked_by(&index).contains(path)
    };
    let paths = tree.files_ending_with(".md").map(|page| &page.path);
    paths.filter(|path| path.starts_with("docs/") && !is_listed(path)).cloned().collect()
}

/// Finds messages on the troubleshooting page that the broker does not have.
pub fn check_quoted_messages(tree: &SourceTree) -> Vec<String> {
    let is_broker = |path: &str| {
        BROKER.iter().any(|folder| path.starts_with(folder))
            && !path.contains("tests")
            && !path.contains("document")
    };
    let sources = tree.sources.iter().filter(|source| is_broker(&source.path));
    let code: String = sources.map(|source| running_code(&source.text)).collect();
    let mut violations = Vec::new();
    let mut count = 0;
    for (line, row) in prose_lines(tree.text(TROUBLESHOOTING)) {
        let Some(cell) = row.strip_prefix('|').and_then(|row| row.split('|').next()) else {
            continue;
        };
        for message in cell.split('`').skip(1).step_by(2) {
            count += 1;
            if !code.contains(message) {
                violations.push(format!("{TROUBLESHOOTING}:{line}: {message}"));
            }
        }
    }
    assert!(count > 30, "found only {count} messages in {TROUBLESHOOTING}");
    violations
}

/// A source file without its comment lines and tests, and with string literals joined where they continue on the next line.
fn running_code(source: &str) -> String {
    let lines = source.lines().map(str::trim_start).take_while(|line| *line != "mod tests {");
    let mut code = String::new();
    for line in lines.filter(|line| !line.starts_with("//")) {
        match line.strip_suffix('\\') {
            Some(continued) => code.push_str(continued),
            None => code.extend([line, "\n"]),
        }
    }
    code
}

#[test]
fn targets_and_anchors_are_resolved_as_on_github() {
    assert_eq!(
        resolve("docs/reference/bench/README.md", "../metrics.md"),
        "docs/reference/metrics.md"
    );
    assert_eq!(resolve("docs/reference/metrics.md", ""), "docs/reference/metrics.md");
    let found = anchors("# A `/v1/b_c`, d-e\n```sh\n# a comment\n```\n");
    assert_eq!(found, BTreeSet::from(["a-v1b_c-d-e".to_owned()]));
}

#[test]
fn comments_and_tests_do_not_count_as_messages() {
    let source = "// old\nwarn!(\"a \\\n    b\");\nmod tests {\n\"old\"\n}\n";
    assert_eq!(running_code(source), "warn!(\"a b\");\n");
}
