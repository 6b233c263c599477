//! Checks sources against a table of allowed imports, and finds import cycles between files.

use std::collections::BTreeSet;

use crate::sources::SourceFile;

/// Lists the path prefixes that each module may import besides its own. The prefix `*` allows everything, and a row
/// named `*` applies to modules without a row of their own. A `mod.rs` beside the modules has the row `mod`.
pub(super) type ImportRules = &'static [(&'static str, &'static [&'static str])];

pub(super) fn assert_no_violations(rule: &str, broken: &[String]) {
    assert!(broken.is_empty(), "{rule}:\n  {}", broken.join("\n  "));
}

/// Returns the violations of a table of a crate's top-level modules.
pub(super) fn forbidden_imports(table: ImportRules, sources: &[SourceFile]) -> Vec<String> {
    forbidden_imports_within("", table, sources)
}

/// Returns the violations of a table of the children of `parent`, such as `node`. Names in the table are relative to
/// `parent`. Files and imports outside `parent` are left to the crate's own table.
pub(super) fn forbidden_imports_within(parent: &str, table: ImportRules, sources: &[SourceFile]) -> Vec<String> {
    let mut broken = Vec::new();
    for source in sources.iter().filter(|source| !source.is_test()) {
        let own = source.module_path();
        let Some(own) = strip_path_prefix(&own, parent) else { continue };
        let module = own.split("::").next().filter(|name| !name.is_empty()).unwrap_or("mod");
        let row = |wanted: &str| table.iter().find(|(name, _)| *name == wanted);
        let Some((_, allowed)) = row(module).or_else(|| row("*")) else {
            broken.push(format!("{} has module {module}, without a row in its table", source.path));
            continue;
        };
        for path in source.own_paths() {
            let Some(relative) = strip_path_prefix(&path, parent) else { continue };
            let inside = |prefix: &str| prefix == "*" || strip_path_prefix(relative, prefix).is_some();
            if !inside(module) && !allowed.iter().any(|prefix| inside(prefix)) {
                broken.push(format!("{} imports {path}", source.path));
            }
        }
    }
    broken
}

/// Asserts which violations a file with this path and text would have.
#[track_caller]
pub(super) fn check_import(parent: &str, table: ImportRules, path: &str, text: &str, expected: &[&str]) {
    let found = forbidden_imports_within(parent, table, &[SourceFile::from_text(path, text)]);
    assert_eq!(found, expected.iter().map(|rest| format!("{path} {rest}")).collect::<Vec<_>>(), "{text}");
}

/// Returns the groups of files under `parent` that form import cycles. All sources must be from one crate.
pub(super) fn import_cycles(parent: &str, sources: &[SourceFile]) -> Vec<Vec<String>> {
    let is_under =
        |source: &&SourceFile| !source.is_test() && strip_path_prefix(&source.module_path(), parent).is_some();
    let files: Vec<&SourceFile> = sources.iter().filter(is_under).collect();
    let modules: Vec<String> = files.iter().map(|source| source.module_path()).collect();
    let file_of = |path: &String| {
        (0..files.len())
            .filter(|file| strip_path_prefix(path, &modules[*file]).is_some())
            .max_by_key(|file| modules[*file].len())
    };
    let imports: Vec<Vec<usize>> =
        files.iter().map(|source| source.own_paths().iter().filter_map(file_of).collect()).collect();
    find_cycles(&imports, |file| files[file].path.clone())
}

fn find_cycles(imports: &[Vec<usize>], name: impl Fn(usize) -> String) -> Vec<Vec<String>> {
    let reached: Vec<BTreeSet<usize>> = (0..imports.len()).map(|node| reachable_modules(imports, node)).collect();
    let cycle_of = |node: usize| -> Vec<usize> {
        reached[node].iter().copied().filter(|other| reached[*other].contains(&node)).collect()
    };
    let cycles: BTreeSet<Vec<usize>> = (0..imports.len()).map(cycle_of).filter(|cycle| cycle.len() > 1).collect();
    cycles.into_iter().map(|cycle| cycle.into_iter().map(&name).collect()).collect()
}

fn reachable_modules(imports: &[Vec<usize>], from: usize) -> BTreeSet<usize> {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![from]);
    while let Some(file) = pending.pop() {
        pending.extend(imports[file].iter().filter(|next| seen.insert(**next)));
    }
    seen
}

/// Returns the rest of `path` if it equals `prefix` or lies below it.
pub(super) fn strip_path_prefix<'a>(path: &'a str, prefix: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(prefix)?;
    if prefix.is_empty() || rest.is_empty() { Some(rest) } else { rest.strip_prefix("::") }
}

#[test]
fn a_nested_table_checks_siblings_only() {
    let table: ImportRules = &[("mod", &["*"]), ("low", &[]), ("*", &["low"])];
    let check = |path, text, expected: &[&str]| check_import("top", table, path, text, expected);
    check("x/src/top/a/b.rs", "use super::c; use crate::{other, top::low::X};", &[]);
    check("x/src/top/a/b.rs", "use super::super::lower;", &["imports top::lower"]);
    check("x/src/top/a/b.rs", "use crate::top::{self};", &["imports top"]);
    check("x/src/top/low.rs", "use super::*;", &["imports top::*"]);
    check("x/src/top/mod.rs", "use self::a::X;", &[]);
    check("x/src/topic.rs", "use crate::top::a;", &[]);
}

#[test]
fn cycles_between_files_are_found() {
    let file = |name: &str, text| SourceFile::from_text(&format!("x/src/top/{name}.rs"), text);
    let files = [file("a", "use super::b::X;"), file("b/mod", "use self::c::X;"), file("d", "use super::{a, d};")];
    let with_c = |text| {
        let mut all = vec![file("b/c", text)];
        all.extend(files.iter().map(|source| SourceFile::from_text(&source.path, &source.text)));
        import_cycles("top", &all)
    };
    assert!(with_c("").is_empty());
    assert_eq!(with_c("use crate::top::a;"), [["x/src/top/b/c.rs", "x/src/top/a.rs", "x/src/top/b/mod.rs"]]);
}
