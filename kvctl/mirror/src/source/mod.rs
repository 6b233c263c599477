//! The sources of a mirror: a kvstore `cluster`, `etcd`, `consul`, or a backup. The two foreign ones share `http`.
//!
//! A source lists its keys in byte order, or fails. It never returns a listing that it knows to be stale or incomplete.

pub(crate) mod cluster;
mod consul;
mod etcd;
mod http;
mod streams;

use futures_util::{StreamExt, TryStreamExt, stream};
use kvclient::Client;
use kvclient::line::Line;

pub use self::consul::ConsulSource;
pub use self::etcd::EtcdSource;
pub use self::http::Variables;
pub(crate) use self::streams::{ChangeFeed, Notice};
use self::streams::{Listing, flatten, require_identity};
use crate::error::Error;

/// The keys of a verified backup that have the mirror's prefix. They can be read once.
pub struct BackupSource<'a> {
    pub next_line: &'a dyn Fn() -> Option<Result<Line, Error>>,
    pub was_read_without_quorum: bool,
}

pub enum Source<'a> {
    Cluster(Client),
    Etcd(EtcdSource),
    Consul(ConsulSource),
    Backup(BackupSource<'a>),
}

impl Source<'_> {
    pub(crate) fn is_backup(&self) -> bool {
        matches!(self, Self::Backup(_))
    }

    /// Returns a text that changes if another cluster takes the source's place.
    pub(crate) async fn identity(&self) -> Result<String, Error> {
        match self {
            Self::Cluster(client) => cluster::identity(client, Error::of_source).await,
            Self::Etcd(etcd) => etcd.identity().await,
            Self::Consul(consul) => consul.identity().await,
            Self::Backup(_) => Ok("backup".to_owned()),
        }
    }

    pub(crate) async fn check_identity(&self, expected: &str) -> Result<(), Error> {
        require_identity(&self.identity().await?, expected)
    }

    /// Returns why the source's listing may lack keys without saying so.
    pub(crate) fn hiding_reason(&self) -> Option<&'static str> {
        match self {
            Self::Consul(consul) if consul.may_hide_keys() => Some(consul::HIDING_REASON),
            Self::Backup(backup) if backup.was_read_without_quorum => Some("the backup was read without a quorum"),
            _ => None,
        }
    }

    pub(crate) fn list<'a>(&'a self, prefix: &'a [u8]) -> Listing<'a, Line> {
        match self {
            Self::Cluster(client) => cluster::list(client, prefix, Error::of_source)
                .map(|listed| listed.and_then(|(key, item)| Ok((key, cluster::to_line(item)?))))
                .boxed_local(),
            Self::Etcd(etcd) => etcd.list(prefix),
            Self::Consul(consul) => flatten(stream::once(consul.list(prefix))),
            Self::Backup(backup) => stream::iter(std::iter::from_fn(backup.next_line))
                .map_ok(|line| (formats::backup::decode_key(&line.key), line))
                .boxed_local(),
        }
    }

    /// Returns once the feed will report every later change.
    pub(crate) async fn watch<'a>(&'a self, prefix: &'a [u8], identity: &'a str) -> Result<ChangeFeed<'a>, Error> {
        match self {
            Self::Cluster(client) => cluster::watch_source(client, prefix, identity).await,
            Self::Etcd(etcd) => etcd.watch(prefix, identity).await,
            Self::Consul(consul) => consul.watch(prefix).await,
            Self::Backup(_) => Err(Error::usage("a backup cannot be followed")),
        }
    }
}
