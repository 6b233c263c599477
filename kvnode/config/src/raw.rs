//! Unvalidated settings: strings with their source locations, for use in error messages.
//!
//! `parse` validates them, with the same rules for flags, variables and the file.

use std::collections::BTreeMap;
use std::fmt;

/// The source location of a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettingLocation {
    /// The setting was given as this command-line flag.
    Flag(String),
    /// The setting was given as this environment variable.
    Variable(String),
    /// In the configuration file, at a line and column counted from 1.
    File { path: String, line: usize, column: usize },
    /// The setting was not given.
    Absent,
}

impl fmt::Display for SettingLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(name) => write!(f, "--{name}"),
            Self::Variable(name) => f.write_str(name),
            Self::File { path, line, column } => write!(f, "{path}:{line}:{column}"),
            Self::Absent => f.write_str("missing"),
        }
    }
}

/// An unparsed value: one string, or any number of them for a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawValue {
    pub texts: Vec<String>,
    pub place: SettingLocation,
}

/// All values given, by setting name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RawSettings {
    values: BTreeMap<&'static str, RawValue>,
}

impl RawSettings {
    /// Sets a value; a later call for the same setting replaces it (so read the file first, then the flags).
    pub fn set(&mut self, name: &'static str, texts: Vec<String>, place: SettingLocation) {
        self.values.insert(name, RawValue { texts, place });
    }

    #[must_use]
    pub fn get(&self, name: &str) -> Option<&RawValue> {
        self.values.get(name)
    }
}

/// An invalid setting and its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError {
    pub place: SettingLocation,
    pub setting: String,
    /// Describes the error and the expected value.
    pub problem: String,
}

impl std::error::Error for ConfigError {}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            // The flag or variable already names the setting.
            SettingLocation::Flag(_) | SettingLocation::Variable(_) => write!(f, "{}: {}", self.place, self.problem),
            SettingLocation::File { .. } | SettingLocation::Absent => {
                write!(f, "{}: {}: {}", self.place, self.setting, self.problem)
            }
        }
    }
}
