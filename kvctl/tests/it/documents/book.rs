//! The book has every page, and the pages that alerts and error messages cite exist.
//!
//! These tests only read files. `.ci/book.sh` renders the book, and checks the links of the result.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::{anchors, extract_links, find_files, link_resolves, load_markdown_files, read, repository_root};

#[test]
fn summary_lists_every_page_once() {
    let mut listed = extract_links(&read("docs/SUMMARY.md"));
    // The book takes the developer's pages from their own indexes.
    for link in extract_links(&read("docs/internals/README.md")).iter().filter(|link| !link.ends_with("SUMMARY.md")) {
        listed.push(link.strip_prefix("../").map_or_else(|| format!("internals/{link}"), str::to_owned));
    }
    listed.extend(extract_links(&read("docs/adr/README.md")).iter().map(|link| format!("adr/{link}")));

    let mut wrong = Vec::new();
    for document in load_markdown_files() {
        let Ok(page) = document.path.strip_prefix("docs") else { continue };
        let count = listed.iter().filter(|link| Path::new(link) == page).count();
        let is_page = page != Path::new("SUMMARY.md");
        if count != usize::from(is_page) {
            wrong.push(format!("{} is listed {count} times", page.display()));
        }
    }
    assert!(wrong.is_empty(), "correct docs/SUMMARY.md, or the README.md beside the page:\n{}", wrong.join("\n"));
}

#[test]
fn pages_cited_by_alerts_and_code_exist() {
    let anchors: BTreeMap<_, _> = load_markdown_files().iter().map(|it| (it.path.clone(), anchors(&it.text))).collect();
    let mut citations = 0;
    let mut dead = Vec::new();
    for path in source_files() {
        let text = fs::read_to_string(&path).expect("a source file is text");
        for page in cited_pages(&text) {
            citations += 1;
            if !link_resolves(Path::new("README.md"), page, &anchors) {
                dead.push(format!("{}: {page}", path.display()));
            }
        }
    }
    assert!(citations > 40, "only {citations} citations were found");
    assert!(dead.is_empty(), "no such page or heading:\n{}", dead.join("\n"));
}

fn source_files() -> Vec<PathBuf> {
    let mut files = Vec::new();
    for directory in ["kvnode", "kvctl", "infra", "playbooks", "terraform"] {
        for extension in ["rs", "yml", "yaml", "json", "tf", "sh"] {
            files.extend(find_files(&repository_root().join(directory), extension));
        }
    }
    files
}

/// Returns the paths of the manual's pages that a text names, with their anchors.
fn cited_pages(text: &str) -> Vec<&str> {
    let is_in_path = |c: char| c.is_ascii_alphanumeric() || "/-_.#".contains(c);
    let words = text.split(|c| !is_in_path(c)).map(|word| word.trim_end_matches('.'));
    words.filter(|word| word.starts_with("docs/") && word.contains(".md")).collect()
}
