//! The dry run of a restore: compares a verified backup with the cluster, and changes nothing.
//!
//! Both are in byte order, so one page of the cluster is in memory at a time. Clients may write meanwhile, which makes
//! the counts a forecast.

use std::collections::VecDeque;

use formats::backup::decoded;
use kvclient::line::Line;
use kvclient::{Client, Form, ListQuery};
use serde::Serialize;

use crate::cluster::bulk::{self, Pages};
use crate::error::CommandError;
use crate::ui::counted;
use crate::ui::progress::Task;

/// What a restore would do, in keys.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Preview {
    /// Absent from the cluster.
    pub(crate) created: u64,
    /// Present, and left alone.
    pub(crate) kept: u64,
    /// Present, and replaced because of `--overwrite`.
    pub(crate) overwritten: u64,
    /// Those of the present keys whose value differs from the backup's.
    pub(crate) differing: u64,
    /// Skipped, because they have expired.
    pub(crate) expired: u64,
}

/// `next` yields the backup's keys in order; all of them have the prefix `common`.
pub(super) async fn compare(
    client: Client,
    common: &[u8],
    overwrite: bool,
    task: &Task,
    mut next: impl FnMut() -> Result<Option<(Vec<u8>, Line)>, CommandError>,
) -> Result<Preview, CommandError> {
    let query = ListQuery { prefix: common.to_vec(), form: Some(Form::Records), ..ListQuery::default() };
    let (mut pages, mut preview) = (Pages::new(client, query), Preview::default());
    let mut present: VecDeque<(Vec<u8>, Option<String>)> = VecDeque::new();
    while let Some((key, line)) = next()? {
        while present.back().is_none_or(|(last, _)| *last < key) {
            let Some(items) = pages.next().await? else { break };
            present = items.into_iter().map(|item| (decoded(&item.key), item.value)).collect();
            task.waiting(&counted(preview.created + preview.kept + preview.overwritten, "key"));
        }
        while present.front().is_some_and(|(first, _)| *first < key) {
            present.pop_front();
        }
        match present.front().filter(|(first, _)| *first == key) {
            _ if bulk::has_expired(&line) => preview.expired += 1,
            None => preview.created += 1,
            Some((_, value)) => {
                *(if overwrite { &mut preview.overwritten } else { &mut preview.kept }) += 1;
                preview.differing += u64::from(value.as_ref() != Some(&line.value));
            }
        }
    }
    Ok(preview)
}
