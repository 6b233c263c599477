//! The configuration file: TOML, one flat table, keys named like the flags. Unknown keys and wrong types are errors
//! with line and column, all reported together.
//!
//! The caller reads the file, and `parse` validates the values.

use toml_edit::{Document, Item, Value};

use super::flags::SETTINGS;
use super::raw::{ConfigError, RawSettings, SettingLocation};

/// Pairs of a flag alias and the setting that it stands for.
pub(crate) const ALIASES: [(&str, &str); 1] = [("engine", "storage-engine")];
const MAX_TYPO_DISTANCE: usize = 3;

/// Parses a file's text, adding valid keys to `settings` and problems to `errors`.
pub fn collect_settings(path: &str, text: &str, settings: &mut RawSettings, errors: &mut Vec<ConfigError>) {
    let document = match Document::parse(text) {
        Ok(document) => document,
        Err(error) => {
            let offset = error.span().map_or(0, |span| span.start);
            let problem = error.message().trim().replace('\n', "; ");
            errors.push(ConfigError { place: location_at(path, text, offset), setting: "TOML".to_owned(), problem });
            return;
        }
    };

    for (name, item) in document.as_table().iter() {
        let offset = document.as_table().key(name).and_then(toml_edit::Key::span).map_or(0, |span| span.start);
        let place = location_at(path, text, offset);

        let name = match ALIASES.iter().find(|(alias, _)| *alias == name) {
            Some((_, setting)) if document.as_table().contains_key(setting) => {
                let problem = format!("this is another name for {setting}, which is set too; remove one of them");
                errors.push(ConfigError { place, setting: name.to_owned(), problem });
                continue;
            }
            Some((_, setting)) => setting,
            None => name,
        };

        match read_setting(name, item) {
            Ok((setting, texts)) => settings.set(setting, texts, place),
            Err(problem) => errors.push(ConfigError { place, setting: name.to_owned(), problem }),
        }
    }
}

fn read_setting(name: &str, item: &Item) -> Result<(&'static str, Vec<String>), String> {
    let Some((setting, is_list)) = SETTINGS.iter().find(|(setting, _)| *setting == name) else {
        return Err(match suggest_setting(name) {
            Some(nearest) => format!("no such setting; did you mean {nearest}?"),
            None => "no such setting; kvnode --help lists them".to_owned(),
        });
    };
    let value = item.as_value().ok_or_else(|| "expected a value, found a table".to_owned())?;

    // A list may also be written as one string, such as "a,b", which `parse` splits later.
    if *is_list && !value.is_str() {
        let array = value.as_array().ok_or_else(|| "expected a list of strings, [\"…\"]".to_owned())?;
        let texts: Option<Vec<String>> = array.iter().map(|entry| entry.as_str().map(str::to_owned)).collect();
        return texts.map(|texts| (*setting, texts)).ok_or_else(|| "expected a list of strings, [\"…\"]".to_owned());
    }
    match value {
        Value::String(text) => Ok((setting, vec![text.value().clone()])),
        Value::Integer(number) => Ok((setting, vec![number.value().to_string()])),
        _ => Err("expected a string or a whole number".to_owned()),
    }
}

/// Suggests a setting for a mistyped name, if one is similar enough.
fn suggest_setting(name: &str) -> Option<&'static str> {
    let name = name.replace('_', "-");
    let names = SETTINGS.iter().map(|(setting, _)| *setting).chain(ALIASES.map(|(alias, _)| alias));
    let (distance, setting) = names.map(|setting| (strsim::levenshtein(&name, setting), setting)).min()?;
    (distance <= MAX_TYPO_DISTANCE).then_some(setting)
}

fn location_at(path: &str, text: &str, offset: usize) -> SettingLocation {
    let before = &text.as_bytes()[..offset.min(text.len())];
    let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
    let column = before.iter().rev().take_while(|byte| **byte != b'\n').count() + 1;
    SettingLocation::File { path: path.to_owned(), line, column }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> (RawSettings, String) {
        let (mut settings, mut errors) = (RawSettings::default(), Vec::new());
        collect_settings("kvnode.toml", text, &mut settings, &mut errors);
        (settings, errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
    }

    #[test]
    fn valid_keys_are_read_with_location() {
        let (settings, errors) = check("name = \"a1\"\nreplicas = 3\njoin = [\"h:1\", \"i:2\"]\n");
        assert_eq!(errors, "");
        let join = settings.get("join").expect("given");
        assert_eq!(join.texts, ["h:1", "i:2"]);
        assert_eq!(join.place.to_string(), "kvnode.toml:3:1");
        assert_eq!(settings.get("replicas").expect("given").texts, ["3"]);
    }

    #[test]
    fn all_errors_are_reported_with_location() {
        let (_, errors) = check("nmae = \"a1\"\nreplicas = [3]\njoin = 7\nqqqqqqqqqqqq = 1\n[zone]\n");
        insta::assert_snapshot!(errors, @r#"
        kvnode.toml:1:1: nmae: no such setting; did you mean name?
        kvnode.toml:2:1: replicas: expected a string or a whole number
        kvnode.toml:3:1: join: expected a list of strings, ["…"]
        kvnode.toml:4:1: qqqqqqqqqqqq: no such setting; kvnode --help lists them
        kvnode.toml:5:2: zone: expected a value, found a table
        "#);
    }

    #[test]
    fn every_alias_of_a_flag_works_in_the_file() {
        let command = <crate::flags::CommandLine as clap::CommandFactory>::command();
        let aliases = command.get_arguments().flat_map(|flag| {
            flag.get_all_aliases().into_iter().flatten().map(|alias| (alias, flag.get_long().unwrap_or_default()))
        });
        assert_eq!(aliases.collect::<Vec<_>>(), ALIASES);
        let (settings, errors) = check("engine = \"fjall\"\n");
        assert_eq!(errors, "");
        assert_eq!(settings.get("storage-engine").expect("given").texts, ["fjall"]);
        let (_, errors) = check("engine = \"fjall\"\nstorage-engine = \"sled\"\n");
        assert!(errors.starts_with("kvnode.toml:1:1: engine: this is another name for storage-engine"), "{errors}");
    }

    #[test]
    fn syntax_error_has_location() {
        let (_, errors) = check("name = \"a1\"\nzone == 3\n");
        assert!(errors.starts_with("kvnode.toml:2:7: TOML: "), "{errors}");
    }
}
