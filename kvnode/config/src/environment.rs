//! Settings from the environment: `--listen-api` is `KVNODE_LISTEN_API`.
//!
//! An empty variable counts as unset, because templates produce those. Unknown variables are not errors, because
//! Kubernetes sets `KVNODE_PORT` and others for a Service named `kvnode`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use super::flags::SETTINGS;
use super::raw::{ConfigError, RawSettings, SettingLocation};

const PREFIX: &str = "KVNODE_";
pub const CONFIG_VARIABLE: &str = "KVNODE_CONFIG";
/// Variables of the daemon that are not settings.
const OTHER_VARIABLES: [&str; 2] = [CONFIG_VARIABLE, "KVNODE_LOG_FILE"];
const MAX_TYPO_DISTANCE: usize = 2;

/// The `KVNODE_*` variables that have a value.
pub struct SettingVariables(BTreeMap<String, OsString>);

impl SettingVariables {
    pub fn new(environment: impl IntoIterator<Item = (OsString, OsString)>) -> Self {
        let named = environment.into_iter().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
        Self(named.filter(|(name, value)| name.starts_with(PREFIX) && !value.is_empty()).collect())
    }

    #[must_use]
    pub fn config_file(&self) -> Option<PathBuf> {
        self.0.get(CONFIG_VARIABLE).map(PathBuf::from)
    }

    #[must_use]
    pub fn client_dir(&self) -> Option<PathBuf> {
        self.0.get("KVNODE_CLIENT_DIR").map(PathBuf::from)
    }

    /// Adds the variables to `settings`, and their problems to `errors`.
    pub fn collect(&self, settings: &mut RawSettings, errors: &mut Vec<ConfigError>) {
        for (variable, setting) in known_variables() {
            let Some(value) = self.0.get(&variable) else { continue };
            let place = SettingLocation::Variable(variable);
            match value.to_str() {
                Some(text) => settings.set(setting, vec![text.trim().to_owned()], place),
                None => errors.push(ConfigError {
                    place,
                    setting: setting.to_owned(),
                    problem: "expected UTF-8 text".to_owned(),
                }),
            }
        }
    }

    /// Returns a warning for each unknown variable that resembles a known one.
    #[must_use]
    pub fn typo_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for name in self.0.keys() {
            let known = known_variables().map(|(variable, _)| variable).chain(OTHER_VARIABLES.map(str::to_owned));
            let nearest = known.map(|variable| (strsim::levenshtein(name, &variable), variable)).min();
            // A variable at distance 0 is itself a known one.
            if let Some((distance, nearest)) = nearest
                && (1..=MAX_TYPO_DISTANCE).contains(&distance)
            {
                warnings.push(format!("{name} is ignored; did you mean {nearest}?"));
            }
        }
        warnings
    }
}

/// Lists each variable with its setting. Aliases come first, so that the main name overrides them.
fn known_variables() -> impl Iterator<Item = (String, &'static str)> {
    let names = super::file::ALIASES.into_iter().chain(SETTINGS.iter().map(|(setting, _)| (*setting, *setting)));
    names.map(|(name, setting)| (format!("{PREFIX}{}", name.to_uppercase().replace('-', "_")), setting))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> SettingVariables {
        SettingVariables::new(pairs.iter().map(|(name, value)| (name.into(), value.into())))
    }

    #[test]
    fn errors_name_the_variable_and_empty_ones_are_unset() {
        let (mut settings, mut errors) = (RawSettings::default(), Vec::new());
        variables(&[("KVNODE_DATA_DIR", "d"), ("KVNODE_NAME", ""), ("KVNODE_ZONE", "b\n"), ("KVNODE_ENGINE", "x")])
            .collect(&mut settings, &mut errors);
        let errors = crate::parse::parse(&settings, errors).expect_err("no such engine");
        let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
        assert_eq!(errors, ["KVNODE_ENGINE: expected sled or fjall or memory, found \"x\""]);
    }

    #[test]
    fn typos_get_a_warning_and_service_links_do_not() {
        let names = ["KVNODE_DATADIR", "KVNODE_PORT", "KVNODE_SERVICE_HOST", "KVNODE_LOG_FILE", "KVNODE_JOIN"];
        let warnings = variables(&names.map(|name| (name, "x"))).typo_warnings();
        assert_eq!(warnings, ["KVNODE_DATADIR is ignored; did you mean KVNODE_DATA_DIR?"]);
    }
}
