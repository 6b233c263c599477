//! Reads specification files: the one that `-f` names, and the copies in the state directory.
//!
//! The former may be a pipe, or change while a command runs. So it is read once, and then passed on as a [`SpecFile`].

use std::io::{self, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use infra::spec::{self, MAX_BYTES, SpecError, Specification};
use kvnode_api::tokens::TokenDefinition;

use super::declared_tokens;
use crate::advice::quote_path;
use crate::error::CommandError;
use crate::nodes::node_settings;
use crate::nodes::shared_settings::NodeSettings;
use crate::user_file;

/// The content of the file that `-f` names.
#[derive(Debug, Clone)]
pub(crate) struct SpecFile {
    pub(crate) specification: Specification,
    /// `None` if the file lacks the key, which leaves the nodes' settings as they are.
    pub(crate) node_settings: Option<NodeSettings>,
    /// `None` if the file lacks the key, which leaves the tokens as they are.
    pub(crate) tokens: Option<Vec<TokenDefinition>>,
    /// The release of the nodes, such as `0.10.0`. `None` if the file lacks the key.
    pub(crate) version: Option<String>,
    path: PathBuf,
    text: String,
    /// Whether it came from standard input or a pipe, which no later command can read.
    is_stream: bool,
}

impl SpecFile {
    /// Reads a file, or standard input for `-`.
    ///
    /// # Errors
    /// The file is missing, too large or invalid, or a pipe has delivered no settings.
    pub(crate) fn read(path: &Path) -> Result<Self, CommandError> {
        Self::parse(path, read_input(path)?)
    }

    /// Like [`Self::read`], for text that was already read from `path`.
    ///
    /// # Errors
    /// The text is invalid, or a pipe has delivered no settings. All problems are listed with their line numbers.
    pub(crate) fn parse(path: &Path, text: String) -> Result<Self, CommandError> {
        let file = Self::parse_parts(path, text, node_settings::find_problem, |_| None);
        let file = file.map_err(|error| invalid_file_error(path, &error))?;
        file.refuse_empty_stream()?;
        Ok(file)
    }

    /// Like [`Self::read`], and also finds what only a command that applies the file refuses. The inner error has the
    /// file's problems.
    ///
    /// # Errors
    /// The file is missing or too large, or a pipe has delivered no settings.
    pub(crate) fn validate(path: &Path) -> Result<Result<Self, SpecError>, CommandError> {
        let check_setting = |name: &str, value: &str| {
            node_settings::find_problem(name, value).or_else(|| node_settings::find_start_problem(name, value))
        };
        let file =
            Self::parse_parts(path, read_input(path)?, check_setting, declared_tokens::find_refusal_of_new_cluster);
        if let Ok(file) = &file {
            file.refuse_empty_stream()?;
        }
        Ok(file)
    }

    fn parse_parts(
        path: &Path,
        text: String,
        check_setting: impl Fn(&str, &str) -> Option<String>,
        check_tokens: impl Fn(&[TokenDefinition]) -> Option<String>,
    ) -> Result<Self, SpecError> {
        let is_stream = is_stdin(path) || path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo());
        let cluster = spec::parse_with_node_settings(&text, check_setting);
        match (cluster, declared_tokens::parse(&text, check_tokens), spec::parse_version(&text)) {
            (Ok((specification, node_settings)), Ok(tokens), Ok(version)) => {
                Ok(Self { specification, node_settings, tokens, version, path: path.to_owned(), text, is_stream })
            }
            (cluster, tokens, version) => {
                Err(SpecError::merge([cluster.err(), tokens.err(), version.err()].into_iter().flatten()))
            }
        }
    }

    /// An empty file means the default cluster, but an empty pipe usually means that its writer failed.
    fn refuse_empty_stream(&self) -> Result<(), CommandError> {
        if self.is_stream && self.is_empty() {
            return Err(CommandError::usage(format!("{} is empty", self.name()))
                .hint("nothing was changed; check the command that prints the specification"));
        }
        Ok(())
    }

    /// Returns every warning that needs nothing but the file.
    pub(crate) fn all_warnings(&self) -> Vec<String> {
        let mut warnings = self.unused_settings_warnings();
        if self.is_empty() {
            warnings.push(format!("{} is empty, so it describes the default cluster", self.name()));
        }
        warnings.extend(self.node_settings.iter().flat_map(node_settings::warnings));
        warnings.extend(declared_tokens::expiry_warnings(self.tokens.as_deref().unwrap_or_default()));
        warnings
    }

    /// Describes the settings that have no effect, or less than they seem to have.
    pub(crate) fn unused_settings_warnings(&self) -> Vec<String> {
        let name = self.name();
        let mut warnings = Vec::new();
        if self.overrides_nodes_per_zone() {
            warnings.push(format!(
                "`nodes_per_zone` in {name} has no effect, because every zone sets `nodes`; change or remove those"
            ));
        }
        warnings.extend(self.policy_warnings().iter().map(|warning| format!("{name}: {warning}")));
        warnings
    }

    /// Parses the specification in the saved plan at `path`, which no command could take as its `-f`.
    pub(crate) fn of_saved_plan(path: &Path, text: String) -> Result<Self, CommandError> {
        Ok(Self { is_stream: true, ..Self::parse(path, text)? })
    }

    /// Checks the settings for a command that rolls them out, and returns its warnings.
    ///
    /// # Errors
    /// kvnode cannot start with them.
    pub(crate) fn check_node_settings(&self) -> Result<Vec<String>, CommandError> {
        let Some(settings) = &self.node_settings else { return Ok(Vec::new()) };
        let parsed = spec::parse_with_node_settings(&self.text, node_settings::find_start_problem);
        parsed.map_err(|error| invalid_file_error(&self.path, &error))?;
        Ok(node_settings::warnings(settings))
    }

    /// Whether it has no other key than `tokens`.
    pub(crate) fn has_only_tokens(&self) -> bool {
        let document = spec::read_yaml(&self.text);
        let keys = document.as_ref().and_then(serde_json::Value::as_object);
        self.is_empty() || keys.is_some_and(|keys| keys.keys().all(|key| key == "tokens"))
    }

    /// Returns its name for messages.
    pub(crate) fn name(&self) -> String {
        describe(&self.path)
    }

    /// Returns the value of `-f` for a suggested command.
    pub(crate) fn argument(&self) -> String {
        if self.is_stream { "FILE".to_owned() } else { quote_path(&self.path) }
    }

    /// Resolves a path in the specification: relative to the file, or for a stream to the current directory.
    pub(crate) fn resolve_path(&self, path: impl AsRef<Path>) -> PathBuf {
        let base = if self.is_stream { PathBuf::new() } else { self.path.with_file_name("") };
        let path = base.join(path);
        std::path::absolute(&path).unwrap_or(path)
    }

    /// Whether it has no key outside its comments. That means the default cluster, but more often results from a failed
    /// template or copy.
    pub(crate) fn is_empty(&self) -> bool {
        !self.text.lines().any(|line| line.split('#').next().is_some_and(|code| code.contains(':')))
    }

    /// Whether `nodes_per_zone` has no effect, because every zone sets `nodes`.
    pub(crate) fn overrides_nodes_per_zone(&self) -> bool {
        spec::overrides_nodes_per_zone(&self.text)
    }

    /// Describes the empty values in the exceptions of `denied` rows.
    pub(crate) fn policy_warnings(&self) -> Vec<String> {
        if self.is_empty() { Vec::new() } else { spec::policy_warnings(&self.text) }
    }
}

/// Returns the name of the cluster that a specification describes.
pub(crate) fn described_cluster(specification: &Specification) -> &str {
    match specification {
        Specification::Local(topology) => topology.cluster().as_str(),
        Specification::Hosts(hosts) => hosts.cluster().as_str(),
        Specification::Aws(network) => network.cluster(),
    }
}

/// Reads a specification in the state directory.
///
/// # Errors
/// The file is missing, too large or invalid. All problems are listed with their line numbers.
pub(crate) fn read_specification(path: &Path) -> Result<Specification, CommandError> {
    spec::parse(&read_text(path)?).map_err(|error| invalid_file_error(path, &error))
}

pub(crate) fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

/// Reads the text of a specification from standard input.
pub(crate) fn read_stdin() -> Result<String, CommandError> {
    let unreadable = |error: io::Error| CommandError::usage("cannot read standard input").because(&error);
    let mut bytes = Vec::new();
    // Reading one byte beyond the limit reveals an input that is too long.
    io::stdin().lock().take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() > MAX_BYTES {
        return Err(CommandError::usage(format!("standard input is longer than {MAX_BYTES} bytes")));
    }
    text_file::normalize(&bytes).and_then(text_file::decode_utf8).map_err(unreadable)
}

fn read_input(path: &Path) -> Result<String, CommandError> {
    if is_stdin(path) { read_stdin() } else { read_text(path) }
}

fn read_text(path: &Path) -> Result<String, CommandError> {
    user_file::read(path, MAX_BYTES as u64).map_err(|error| error.hint_if_missing("to create one: kvctl cluster init"))
}

pub(crate) fn invalid_file_error(path: &Path, error: &SpecError) -> CommandError {
    CommandError::usage(format!("{} has {error}", describe(path)))
}

fn describe(path: &Path) -> String {
    if is_stdin(path) { "standard input".to_owned() } else { path.display().to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<SpecFile, CommandError> {
        SpecFile::parse(Path::new("cluster.yaml"), text.to_owned())
    }

    #[test]
    fn problems_of_all_parts_are_reported_together_by_line() {
        let parts = [
            ["version: 0.10.0", "version: 0.10"],
            ["tokens: []", "tokens: [shop]"],
            ["replicas: 3", "replicas: many"],
            ["node_settings: {cache-size: 1GiB}", "node_settings: {cache-size: big}"],
        ];
        for wrong_parts in 0..1_usize << parts.len() {
            let choice = |index: usize| (wrong_parts >> index) & 1;
            let lines: Vec<&str> = parts.iter().enumerate().map(|(index, part)| part[choice(index)]).collect();

            let message = parse(&lines.join("\n")).err().map(|error| error.message().to_owned()).unwrap_or_default();

            let reported = message.lines().skip(1).map(|line| line.split_whitespace().nth(1)?.parse().ok());
            let expected = (0..parts.len()).filter(|index| choice(*index) == 1).map(|index| Some(index + 1));
            assert_eq!(reported.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "{message}");
        }
        assert_eq!(parse(parts[0][0]).expect("valid").version.as_deref(), Some("0.10.0"));
    }

    #[test]
    fn problem_of_the_whole_file_is_reported_once() {
        for text in ["zones: [a", "- a", "7: a"] {
            let error = parse(text).expect_err(text);
            assert!(error.message().starts_with("cluster.yaml has 1 problem\n"), "{}", error.message());
        }
    }
}
