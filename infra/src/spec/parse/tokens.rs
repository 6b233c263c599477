//! Reads `tokens`, the API tokens that a cluster should have.
//!
//! They are not part of a specification, because the cluster keeps them and not the state. This crate does not know
//! what a token is, so the caller checks and converts the values.

use super::open_reader;
use crate::spec::SpecError;
use crate::spec::tree::{YamlItem, YamlReader};

const KEYS: [&str; 6] = ["name", "hash", "allow", "expires", "rate", "pacing"];
const REQUIRED_KEYS: [&str; 3] = ["name", "hash", "allow"];

/// One item of `tokens`, as it is written.
#[derive(Debug)]
pub struct DeclaredToken {
    pub name: String,
    pub hashes: Vec<String>,
    pub allow: Vec<String>,
    pub expires: Option<String>,
    pub rate: Option<String>,
    pub pacing: Option<String>,
}

/// Returns the converted items of `tokens`, or `None` without that key. `convert` fails with the keys of an item
/// and their problems. `check_all` describes what is wrong with the converted items as a whole.
///
/// # Errors
/// All problems at once, each with its line.
pub fn parse_tokens<T>(
    text: &str,
    mut convert: impl FnMut(&DeclaredToken) -> Result<T, Vec<(&'static str, String)>>,
    check_all: impl FnOnce(&[T]) -> Option<String>,
) -> Result<Option<Vec<T>>, SpecError> {
    let mut reader = open_reader(text)?;
    let root = reader.open_root();
    let items = root.and_then(|root| reader.list(&root, "tokens", "begin each token with `- name:`, or write []"));

    let mut converted = Vec::new();
    for item in items.iter().flatten() {
        match read_item(&mut reader, item).map(|token| convert(&token)) {
            Some(Ok(token)) => converted.push(token),
            Some(Err(problems)) => {
                for (key, problem) in problems {
                    let path = format!("{}.{key}", item.path);
                    if !reader.has_problem_at(&path) {
                        reader.add_problem(&path, problem, "");
                    }
                }
            }
            None => {}
        }
    }

    if let Some(problem) = check_all(&converted) {
        reader.add_problem("tokens", problem, "");
    }
    reader.finish(Ok(items.map(|_| converted)))
}

fn read_item(reader: &mut YamlReader, item: &YamlItem) -> Option<DeclaredToken> {
    let section = reader.item(item, &KEYS)?;
    for missing in REQUIRED_KEYS.iter().filter(|key| !section.has(key)) {
        let fix = "to make an entry: kvctl token generate NAME --out FILE";
        reader.add_problem(&format!("{}.{missing}", item.path), format!("{missing} is missing"), fix);
    }

    // A missing or unreadable value is reported and becomes empty, so that the other keys are still checked.
    let hashes = reader.joined_text(&section, "hash", "list the new hash, and then the old one").unwrap_or_default();
    // A limit without a value is an error, because an unset template variable must not remove it.
    let [expires, rate, pacing] = ["expires", "rate", "pacing"].map(|key| reader.text(&section, key));
    Some(DeclaredToken {
        name: reader.text(&section, "name").unwrap_or_default(),
        hashes: hashes.split(',').map(str::to_owned).collect(),
        allow: reader.string_list(&section, "allow", "write it as [read:config/, write:shop/]").unwrap_or_default(),
        expires,
        rate,
        pacing,
    })
}
