//! Finds plans and source files where Terragrunt puts them.
//!
//! A unit is a directory with a `terragrunt.hcl`. Terragrunt copies the unit's module into a working directory below
//! `.terragrunt-cache`, and plans there. `run --all` writes one plan for each unit into a tree of the same shape.

use std::path::{Path, PathBuf};

use infra::verify::finding::SourceLocation;

const CACHE: &str = ".terragrunt-cache";
const UNIT_FILE: &str = "terragrunt.hcl";
/// Terragrunt writes this file into each working directory.
const WORKING_DIR_FILE: &str = ".terragrunt-module-manifest";
/// The files of `--json-out-dir` and `--out-dir`, in the order of preference.
const PLAN_FILES: [&str; 2] = ["tfplan.json", "tfplan.tfplan"];
const MAX_DEPTH: usize = 16;
const MAX_UNIT_FILE_BYTES: u64 = 1024 * 1024;

/// The directories at or below `dir` that hold one of these files. Hidden directories and links are not searched.
fn dirs_with(dir: &Path, files: &[&str], depth: usize) -> Vec<PathBuf> {
    let mut found = Vec::from_iter(files.iter().any(|name| dir.join(name).is_file()).then(|| dir.to_owned()));
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        if depth < MAX_DEPTH && !is_hidden && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            found.extend(dirs_with(&entry.path(), files, depth + 1));
        }
    }
    found.sort();
    found
}

/// The working directories of a unit, the most recently used first.
pub(super) fn working_dirs(unit: &Path) -> Vec<PathBuf> {
    let mut dirs = dirs_with(&unit.join(CACHE), &[WORKING_DIR_FILE], 0);
    let used = |dir: &PathBuf| dir.join(WORKING_DIR_FILE).metadata().and_then(|file| file.modified()).ok();
    dirs.sort_by_key(|dir| std::cmp::Reverse(used(dir)));
    dirs
}

/// All units at or below a directory.
pub(super) fn units(dir: &Path) -> Vec<PathBuf> {
    dirs_with(dir, &[UNIT_FILE], 0)
}

/// The plans that `run --all` wrote into a directory.
pub(super) fn plans(dir: &Path) -> Vec<PathBuf> {
    let plan = |unit: PathBuf| PLAN_FILES.iter().map(|name| unit.join(name)).find(|path| path.is_file());
    dirs_with(dir, &PLAN_FILES, 0).into_iter().filter_map(plan).collect()
}

/// `terragrunt plan -out tfplan` leaves the file in the working directory rather than in the unit.
pub(super) fn cached_plan(path: &Path) -> Option<PathBuf> {
    let name = path.file_name()?;
    working_dirs(path.parent()?).into_iter().map(|dir| dir.join(name)).find(|plan| plan.is_file())
}

/// The files from which Terragrunt may have copied one in its cache: the unit's own, or those of a local `source`.
pub(super) fn originals(copy: &Path, repository: &Path) -> Vec<PathBuf> {
    let Some(cache) = copy.ancestors().find(|dir| dir.ends_with(CACHE)) else { return Vec::new() };
    let (Some(unit), Ok(inside)) = (cache.parent(), copy.strip_prefix(cache)) else { return Vec::new() };
    // Two levels of hashes come first.
    let inside: PathBuf = inside.components().skip(2).collect();
    let text = text_file::read(&unit.join(UNIT_FILE), MAX_UNIT_FILE_BYTES).unwrap_or_default();
    let source =
        text.lines().find_map(|line| line.split_once("source")?.1.trim_start().strip_prefix('=')?.split('"').nth(1));
    let copied = source.and_then(|source| source.split("//").next()).map(|dir| {
        let dir =
            dir.replace("${get_terragrunt_dir()}", ".").replace("${get_repo_root()}", &repository.to_string_lossy());
        unit.join(dir).join(&inside)
    });
    copied.into_iter().chain(copy.file_name().map(|name| unit.join(name))).collect()
}

/// Moves a location in the cache, which no repository holds, to the unit's own file.
pub(super) fn leave_cache(location: &mut SourceLocation) {
    if let Some((unit, _)) = location.file.split_once(&format!("{CACHE}/")) {
        *location = SourceLocation { file: format!("{unit}{UNIT_FILE}"), line: 1 };
    }
}
