//! Lets a file take the place of the cluster's name, as in `kvctl verify sg-rules plan.json`.
//!
//! The arguments are rewritten to their long form before a cluster is selected.

use std::ffi::OsStr;
use std::path::Path;

use clap::builder::{EnumValueParser, PossibleValue, TypedValueParser};
use clap::error::{ContextKind, ContextValue};
use infra::topology::ClusterName;

use super::{TopicArg, VerifyArgs};
use crate::advice::quote_path;
use crate::cluster::dispatch::{ClusterArguments, ClusterHandle, Target};
use crate::error::CommandError;
use crate::session::Session;
use crate::verify::{FileKind, print_failure_event};

impl VerifyArgs {
    /// Replaces a file in the place of the name by the flags that read it.
    ///
    /// # Errors
    /// The word is neither a cluster's name nor a usable file, or the flags do not fit it.
    pub(crate) fn resolve_file_argument(&mut self, session: &Session) -> Result<(), CommandError> {
        let result = self.take_file(session).and_then(|()| self.check_scope());
        if let Err(error) = &result {
            print_failure_event(session, error.exit())?;
        }
        result
    }

    fn take_file(&mut self, session: &Session) -> Result<(), CommandError> {
        let Some(word) = self.name.clone() else { return self.refuse_plan_as_specification() };
        let has_no_cluster = self.all_groups || self.changes;
        let needs_cluster = self.fix || self.undo.is_some() || self.probe || self.save_snapshot.is_some();
        // A cluster in AWS may be known only by its name, so a possible name is never refused as a file.
        let may_be_name = !has_no_cluster && word.parse::<ClusterName>().is_ok();
        let is_name = may_be_name && (needs_cluster || self.provider.is_some() || !self.from.is_empty());
        if is_name || (!has_no_cluster && is_known_cluster(session, &word)) {
            return Ok(());
        }
        let path = Path::new(&word);
        let kind = match FileKind::of(path) {
            Ok(kind) => kind,
            Err(error) if has_no_cluster || word == "-" || word.contains(['.', '/']) => return Err(error),
            Err(_) => return Ok(()),
        };

        self.name = None;
        let source = match kind {
            FileKind::Specification if self.file.is_some() => return Err(given_twice(&word, "-f")),
            FileKind::Specification => {
                self.file = Some(path.to_owned());
                return Ok(());
            }
            _ if !self.from.is_empty() => return Err(given_twice(&word, "--from")),
            FileKind::Snapshot { cluster } => {
                let is_selected = has_no_cluster || self.file.is_some() || session.settings.context.is_some();
                self.name = (!is_selected && is_known_cluster(session, &cluster)).then_some(cluster);
                "snapshot"
            }
            FileKind::Groups { source } => {
                self.suggests_clusters = self.what == TopicArg::SgRules && !needs_cluster && self.diagram.is_none();
                self.all_groups |= self.suggests_clusters;
                source
            }
        };
        self.from = vec![source.to_owned(), word];
        Ok(())
    }

    fn refuse_plan_as_specification(&self) -> Result<(), CommandError> {
        let Some(path) = &self.file else { return Ok(()) };
        match FileKind::of(path) {
            Ok(FileKind::Groups { .. } | FileKind::Snapshot { .. }) => Err(CommandError::usage(format!(
                "-f takes a cluster.yaml or a policy, and {} is neither",
                path.display()
            ))
            .hint(check_file_hint(path))),
            Ok(FileKind::Specification) | Err(_) => Ok(()),
        }
    }

    /// Refuses what the grammar had to accept, because the name might have been a file.
    fn check_scope(&self) -> Result<(), CommandError> {
        if self.all_groups || self.changes {
            return Ok(());
        }
        if self.strict || self.source_dir.is_some() {
            return Err(CommandError::usage("--strict and --source-dir do not apply to the checks of a cluster")
                .hint("omit them, or check a plan with --all-groups or --changes"));
        }
        if self.allow_missing_units {
            return Err(CommandError::usage("--allow-missing-units does not apply to the checks of a cluster")
                .hint("omit it, or check Terragrunt's plans with --all-groups or --changes"));
        }
        Ok(())
    }
}

fn is_known_cluster(session: &Session, name: &str) -> bool {
    // The lookup must not make this the cluster of later hints.
    let session = session.detached();
    let Ok(target) = Target::resolve(&session, &ClusterArguments::named(Some(name))) else { return false };
    target.check_managed().is_err() || ClusterHandle::recorded(&session, &target).is_ok()
}

fn given_twice(file: &str, flag: &str) -> CommandError {
    CommandError::usage(format!("{file} takes the place of {flag}, which is given too")).hint("omit one of them")
}

pub(super) fn check_file_hint(path: &Path) -> String {
    format!("to check that file: kvctl verify sg-rules {}", quote_path(path))
}

/// Whether a word could name a cluster, and is neither the start nor a misspelling of a group of checks. clap's own
/// measure takes `local` for `load-balancer`.
fn is_rather_a_cluster(word: &str) -> bool {
    const MAX_TYPOS: usize = 2;
    let is_close = |topic: &str| topic.starts_with(word) || strsim::damerau_levenshtein(topic, word) <= MAX_TYPOS;
    let mut topics = TopicParser.possible_values().into_iter().flatten();
    word.parse::<ClusterName>().is_ok() && !topics.any(|topic| is_close(topic.get_name()))
}

/// Parses the group of checks, and says where a file or a cluster belongs that was given in its place.
#[derive(Clone)]
pub(super) struct TopicParser;

impl TypedValueParser for TopicParser {
    type Value = TopicArg;

    fn parse_ref(
        &self,
        command: &clap::Command,
        argument: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<TopicArg, clap::Error> {
        EnumValueParser::<TopicArg>::new().parse_ref(command, argument, value).map_err(|mut error| {
            if Path::new(value).exists() {
                let tip = check_file_hint(Path::new(value)).into();
                error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
            } else if let Some(name) = value.to_str().filter(|word| is_rather_a_cluster(word)) {
                let tip = format!("to check the cluster {name}: kvctl verify all {name}").into();
                error.remove(ContextKind::SuggestedValue);
                error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
            }
            error
        })
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(
            <TopicArg as clap::ValueEnum>::value_variants().iter().filter_map(clap::ValueEnum::to_possible_value),
        ))
    }
}
