//! The user's side of a mirror: progress, the list of a dry run, the confirmation and the undo file.
//!
//! It also converts between the errors of the mirror and those of a command.

use std::cell::{Cell, RefCell};

use futures_util::future::LocalBoxFuture;
use kvnode_api::key_text;
use kvnode_api::types::{ListItem, times};
use kvnode_runtime::clock;
use mirror::{DifferenceKind, ErrorKind, KeyCounts, Operator, Progress};
use serde_json::{Value, json};

use crate::data::bulk::undo::UndoWriter;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::OutputMode;
use crate::ui::progress::ProgressTask;

pub(super) fn to_command_error(mirror::Error { kind, message, hint }: mirror::Error) -> CommandError {
    let exit = match kind {
        ErrorKind::Unavailable => Exit::Partial,
        ErrorKind::Credentials => Exit::Credentials,
        ErrorKind::Usage => Exit::Usage,
        ErrorKind::Refused | ErrorKind::HandedOver => Exit::Refused,
        ErrorKind::Interrupted => Exit::Interrupted,
    };
    let hint = hint.or_else(|| (exit == Exit::Partial).then(|| "run the command again".to_owned()));
    hint.into_iter().fold(CommandError::new(exit, message), CommandError::hint)
}

pub(super) fn to_mirror_error(error: &CommandError) -> mirror::Error {
    mirror::Error::new(ErrorKind::Refused, error.message())
}

pub(super) fn describe_writes(KeyCounts { create, overwrite, delete, .. }: &KeyCounts) -> String {
    format!("{create} to create, {overwrite} to overwrite, {delete} to delete")
}

pub(super) struct TerminalOperator<'a> {
    session: &'a Session,
    cluster: String,
    is_dry_run: bool,
    task: RefCell<Option<ProgressTask>>,
    /// A follower shows the progress only of the passes with which it catches up.
    is_in_sync: Cell<bool>,
    undo: RefCell<Option<UndoWriter<'a>>>,
    has_saved_undo_file: Cell<bool>,
    /// The differences of a dry run with `-o json`, which prints one document at the end.
    differences: RefCell<Vec<Value>>,
    /// The error with which one of this value's methods has ended the run.
    failure: RefCell<Option<CommandError>>,
}

impl<'a> TerminalOperator<'a> {
    pub(super) fn new(
        session: &'a Session,
        is_dry_run: bool,
        undo: Option<UndoWriter<'a>>,
    ) -> Result<Self, CommandError> {
        // A run that ends in order releases its lease, so that the next one need not wait for its writes.
        if !is_dry_run {
            session.interruption.end_orderly();
        }
        Ok(Self {
            session,
            cluster: session.context()?.0,
            is_dry_run,
            task: RefCell::default(),
            is_in_sync: Cell::new(false),
            undo: RefCell::new(undo),
            has_saved_undo_file: Cell::new(false),
            differences: RefCell::default(),
            failure: RefCell::default(),
        })
    }

    /// Ends the progress display, and converts the result of the run.
    pub(super) fn conclude<T>(&self, result: Result<T, mirror::Error>) -> Result<T, CommandError> {
        self.task.take();
        result.map_err(|error| match self.failure.take() {
            Some(failure) => failure,
            None if self.is_dry_run && error.kind == ErrorKind::Unavailable => {
                error.hint.into_iter().fold(CommandError::new(Exit::Undetermined, error.message), CommandError::hint)
            }
            None => to_command_error(error),
        })
    }

    pub(super) fn has_saved_undo_file(&self) -> bool {
        self.has_saved_undo_file.get()
    }

    pub(super) fn take_differences(&self) -> Option<Vec<Value>> {
        (self.is_dry_run && self.session.settings.output == OutputMode::Json).then(|| self.differences.take())
    }

    fn keep_failure(&self, result: Result<(), CommandError>) -> Result<(), mirror::Error> {
        result.map_err(|error| to_mirror_error(self.failure.borrow_mut().insert(error)))
    }

    fn show(&self, text: &str) {
        if !self.is_in_sync.get() {
            self.task.borrow_mut().get_or_insert_with(|| self.session.ui.progress().task("mirror")).waiting(text);
        }
    }

    /// Prints a follower's new state. A closed output must not end the follower.
    fn announce(&self, failure: Option<&str>) {
        self.task.take();
        self.is_in_sync.set(failure.is_none());

        let time = times::moment(clock::wall_micros()).unwrap_or_default();
        let (event, text) = match failure {
            None => ("in_sync", format!("{time}  in sync")),
            Some(reason) => ("behind", format!("{time}  behind, and trying again: {reason}")),
        };
        let ui = &self.session.ui;
        let _closed = match self.session.is_machine_readable() {
            true => ui.json_line(&json!({ "event": event, "time": time, "reason": failure })),
            false => ui.line(text),
        };
    }

    fn list(&self, kind: DifferenceKind, key: &[u8]) -> Result<(), CommandError> {
        let (ui, key) = (&self.session.ui, key_text::encode(key));
        let difference = json!({ "action": kind, "key": key });
        match self.session.settings.output {
            OutputMode::Table => ui.line(format!("{:<9}  {key}", difference["action"].as_str().unwrap_or_default())),
            OutputMode::Jsonl => ui.json_line(&difference),
            OutputMode::Json => {
                self.differences.borrow_mut().push(difference);
                Ok(())
            }
        }
    }

    fn confirm_and_save(&self, counts: &KeyCounts, needs_confirmation: bool) -> Result<(), CommandError> {
        let Session { ui, interruption, .. } = self.session;
        let writes = format!("{}: {}", self.cluster, describe_writes(counts));
        if counts.differences() > 0 && !self.is_in_sync.get() {
            self.task.take();
            ui.note(&writes);
        }
        if needs_confirmation {
            // The prompt blocks, so it would not notice a request to stop.
            interruption.end_at_once();
            let confirmed = ui.confirm(&format!("This overwrites or deletes keys in {}", self.cluster), &self.cluster);
            interruption.end_orderly();
            confirmed?;
        }

        if let Some(undo) = self.undo.take() {
            undo.finish()?;
            self.has_saved_undo_file.set(true);
        }
        Ok(())
    }
}

impl Operator for TerminalOperator<'_> {
    fn report(&self, progress: Progress<'_>) {
        match progress {
            Progress::Comparing(keys) => self.show(&format!("{keys} keys compared")),
            Progress::Writing { done, total } => self.show(&format!("{done} of {total} keys written")),
            Progress::WaitingForLease => self.show("another run has the lease"),
            Progress::WaitingForWrites(seconds) => {
                self.show(&format!("a write of an earlier run may still arrive for {seconds} s"));
            }
            Progress::InSync => self.announce(None),
            Progress::Behind(reason) => self.announce(Some(reason)),
        }
    }

    fn note_difference(
        &self,
        kind: DifferenceKind,
        key: &[u8],
        replaced: Option<ListItem>,
    ) -> Result<(), mirror::Error> {
        if self.is_dry_run {
            return self.keep_failure(self.list(kind, key));
        }
        match (self.undo.borrow_mut().as_mut(), replaced) {
            (Some(undo), Some(item)) => self.keep_failure(undo.add(item)),
            _ => Ok(()),
        }
    }

    fn approve(&self, counts: &KeyCounts, needs_confirmation: bool) -> Result<(), mirror::Error> {
        self.keep_failure(self.confirm_and_save(counts, needs_confirmation))
    }

    fn interruption(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.session.interruption.wait())
    }
}
