//! Finds plans and source files where Terragrunt puts them.
//!
//! A unit is a directory with a `terragrunt.hcl`. Terragrunt copies the unit's module into a working directory below
//! `.terragrunt-cache`, and plans there. `run --all` writes one plan for each unit into a tree of the same shape. The
//! units of a `terragrunt.stack.hcl` are generated below `.terragrunt-stack`.

use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern};
use infra::verify::finding::SourceLocation;
use infra::verify::terraform::UnitFile;

const CACHE: &str = ".terragrunt-cache";
const UNIT_FILE: &str = "terragrunt.hcl";
const STACK_DIR: &str = ".terragrunt-stack";
const STACK_FILE: &str = "terragrunt.stack.hcl";
/// Lists the directories that `run --all` leaves out, as one pattern on each line.
const EXCLUDES_FILE: &str = ".terragrunt-excludes";
/// The directories that tools manage, which hold only copies of units and plans.
const TOOL_DIRS: [&str; 3] = [CACHE, ".terraform", ".git"];
/// Terragrunt writes this file into each working directory.
const WORKING_DIR_FILE: &str = ".terragrunt-module-manifest";
/// The files of `--json-out-dir` and `--out-dir`, in the order of preference.
const PLAN_FILES: [&str; 2] = ["tfplan.json", "tfplan.tfplan"];
const MAX_DEPTH: usize = 64;
const MAX_UNIT_FILE_BYTES: u64 = 1024 * 1024;

/// The directories at or below `dir` that hold one of these files. `notes` gets those that cannot be searched.
/// `depth` is the number of levels that the search has already descended.
fn dirs_with(dir: &Path, files: &[&str], depth: usize, notes: &mut Vec<String>) -> Vec<PathBuf> {
    let skipped = |path: &Path, reason: &str| format!("{} was not searched for plans: {reason}", path.display());
    let mut paths: Vec<PathBuf> = match std::fs::read_dir(dir) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(error) => {
            notes.push(skipped(dir, &error.to_string()));
            Vec::new()
        }
    };
    paths.sort();

    let mut found = Vec::new();
    if files.iter().any(|name| dir.join(name).is_file()) {
        found.push(dir.to_owned());
    }
    let is_tool_dir = |path: &Path| TOOL_DIRS.iter().any(|name| path.ends_with(name));
    for path in paths.iter().filter(|path| path.is_dir() && !is_tool_dir(path)) {
        if path.is_symlink() {
            notes.push(skipped(path, "it is a symbolic link"));
        } else if depth == MAX_DEPTH {
            notes.push(skipped(path, "it is nested too deeply"));
        } else {
            found.extend(dirs_with(path, files, depth + 1, notes));
        }
    }
    found
}

/// The working directories of a unit, the most recently used first.
pub(super) fn working_dirs(unit: &Path) -> Vec<PathBuf> {
    let mut dirs = dirs_with(&unit.join(CACHE), &[WORKING_DIR_FILE], 0, &mut Vec::new());
    let used = |dir: &PathBuf| dir.join(WORKING_DIR_FILE).metadata().and_then(|file| file.modified()).ok();
    dirs.sort_by_key(|dir| std::cmp::Reverse(used(dir)));
    dirs
}

/// All units at or below a directory.
pub(super) fn units(dir: &Path) -> Vec<PathBuf> {
    dirs_with(dir, &[UNIT_FILE], 0, &mut Vec::new())
}

/// The units that `run --all` plans in `root`, relative to it.
pub(super) fn planned_units(root: &Path) -> Vec<PathBuf> {
    let excludes = text_file::read(&root.join(EXCLUDES_FILE), MAX_UNIT_FILE_BYTES).unwrap_or_default();
    let pattern = |line: &str| Pattern::new(line.trim().trim_start_matches("./").trim_end_matches('/')).ok();
    let patterns: Vec<Pattern> = excludes.lines().filter_map(pattern).collect();
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    let is_listed = |unit: &Path| patterns.iter().any(|pattern| pattern.matches_path_with(unit, options));

    let all = units(root);
    let planned = all.iter().filter(|unit| is_planned(unit, &all)).filter_map(|unit| unit.strip_prefix(root).ok());
    planned.filter(|unit| !is_listed(unit) && !is_hidden(unit)).map(Path::to_owned).collect()
}

/// Whether a directory's own file lets Terragrunt plan it. A root file only holds settings for the units below it.
fn is_planned(unit: &Path, all_units: &[PathBuf]) -> bool {
    let text = text_file::read(&unit.join(UNIT_FILE), MAX_UNIT_FILE_BYTES);
    let file = text.map(|text| UnitFile::parse(&text)).unwrap_or_default();

    let has_units_below = all_units.iter().any(|other| other != unit && other.starts_with(unit));
    let is_module_file =
        |entry: std::fs::DirEntry| entry.path().extension().is_some_and(|end| end == "tf" || end == "tofu");
    let has_module = || std::fs::read_dir(unit).is_ok_and(|entries| entries.flatten().any(is_module_file));
    let is_root = file.may_be_root && has_units_below && !has_module();
    !is_root && !file.is_excluded
}

/// Terragrunt searches no hidden directory but that of a stack.
fn is_hidden(unit: &Path) -> bool {
    unit.iter().any(|part| part.as_encoded_bytes().starts_with(b".") && part != STACK_DIR)
}

/// The plans that `run --all` wrote into a directory. `notes` gets the parts that were not searched.
pub(super) fn plans(dir: &Path, notes: &mut Vec<String>) -> Vec<PathBuf> {
    let plan = |unit: PathBuf| PLAN_FILES.iter().map(|name| unit.join(name)).find(|path| path.is_file());
    dirs_with(dir, &PLAN_FILES, 0, notes).into_iter().filter_map(plan).collect()
}

/// `terragrunt plan -out tfplan` leaves the file in the working directory rather than in the unit.
pub(super) fn cached_plan(path: &Path) -> Option<PathBuf> {
    let name = path.file_name()?;
    working_dirs(path.parent()?).into_iter().map(|dir| dir.join(name)).find(|plan| plan.is_file())
}

/// The files from which Terragrunt may have copied one in its cache: the unit's own, or those of a local `source`.
pub(super) fn originals(copy: &Path, repository: &Path) -> Vec<PathBuf> {
    let Some(cache) = copy.ancestors().find(|dir| dir.ends_with(CACHE)) else { return Vec::new() };
    let Some(unit) = cache.parent() else { return Vec::new() };
    let Ok(path_in_cache) = copy.strip_prefix(cache) else { return Vec::new() };
    // Two levels of hashes come first.
    let path_in_source: PathBuf = path_in_cache.components().skip(2).collect();

    let mut candidates = Vec::new();
    if let Some(dir) = copied_source_dir(unit, repository) {
        candidates.push(dir.join(path_in_source));
    }
    if let Some(name) = copy.file_name() {
        candidates.push(unit.join(name));
    }
    candidates
}

/// The directory that Terragrunt copies for a unit: the part of its `source` before any `//`.
fn copied_source_dir(unit: &Path, repository: &Path) -> Option<PathBuf> {
    let text = text_file::read(&unit.join(UNIT_FILE), MAX_UNIT_FILE_BYTES).ok()?;
    let source = text.lines().find_map(source_value)?;
    let dir = source.split("//").next()?;
    let dir = dir.replace("${get_terragrunt_dir()}", ".").replace("${get_repo_root()}", &repository.to_string_lossy());
    Some(unit.join(dir))
}

/// Returns `VALUE` from a line with `source = "VALUE"`.
fn source_value(line: &str) -> Option<&str> {
    let (_, after_name) = line.split_once("source")?;
    let quoted = after_name.trim_start().strip_prefix('=')?;
    quoted.split('"').nth(1)
}

/// Moves a location in a generated directory, which no repository holds, to the file of its stack or unit.
pub(super) fn leave_generated_files(location: &mut SourceLocation) {
    for (generated, file) in [(STACK_DIR, STACK_FILE), (CACHE, UNIT_FILE)] {
        if let Some((owner, _)) = location.file.split_once(&format!("{generated}/")) {
            *location = SourceLocation { file: format!("{owner}{file}"), line: 1 };
        }
    }
}
