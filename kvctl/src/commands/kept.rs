//! A cluster whose secrets are in a folder of this machine: daemons of this machine, nodes on hosts or in AWS.
//!
//! Certificates and tokens are changed in the folder; then running nodes take them up, without a restart.

use std::net::SocketAddr;

use futures_util::future::join_all;
use infra::topology::{NodeName, Topology, ZoneName};

use super::cluster::{self, HostsTarget, Layout, Provider, of_ssh};
#[cfg(feature = "aws")]
use super::cluster::{Delivery, NetworkTarget};
use crate::error::CommandError;
use crate::provider::hosts::credentials;
use crate::provider::hosts::ssh::Ssh;
use crate::provider::local::launch;
use crate::session::Session;
use crate::state::Folder;

/// A node of any provider.
pub(super) struct KeptNode {
    pub(super) name: NodeName,
    pub(super) zone: ZoneName,
    /// Its certificate is for this address.
    pub(super) api: SocketAddr,
}

impl KeptNode {
    fn new(name: &NodeName, zone: &ZoneName, api: impl Into<SocketAddr>) -> Self {
        Self { name: name.clone(), zone: zone.clone(), api: api.into() }
    }
}

/// The cluster of the context.
pub(super) enum Kept {
    /// Daemons of this machine.
    Local(Folder, Box<Topology>),
    /// Nodes on hosts.
    Hosts(Box<HostsTarget>),
    /// Machines in AWS.
    #[cfg(feature = "aws")]
    Aws(Box<NetworkTarget>),
}

/// What is changed in the folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::commands) enum Changed {
    /// The list of tokens.
    Tokens,
    /// Certificates of these nodes.
    Certificates(Vec<NodeName>),
}

/// A change that running nodes are to take up.
pub(super) enum Change<'a> {
    /// By daemons of this machine.
    Local(&'a Folder, &'a Topology),
    /// By nodes on hosts.
    Hosts(&'a HostsTarget),
    /// By machines in AWS.
    #[cfg(feature = "aws")]
    Aws(Box<Delivery<'a>>),
}

impl Kept {
    /// Finds it.
    ///
    /// # Errors
    /// There is none, or its secrets are not kept like this.
    pub(super) fn find(session: &Session) -> Result<Self, CommandError> {
        match cluster::provider(session, None, None, None)? {
            Provider::Hosts => Ok(Self::Hosts(Box::new(cluster::resolve_hosts(session, None, &Layout::default())?))),
            #[cfg(feature = "aws")]
            Provider::Aws => Ok(Self::Aws(Box::new(cluster::resolve_network(session, None, &Layout::default())?))),
            #[cfg(not(feature = "aws"))]
            Provider::Aws => Err(cluster::without_aws()),
            Provider::Local => {
                let (folder, _, topology) = cluster::existing(session, None)?;
                Ok(Self::Local(folder, Box::new(topology)))
            }
        }
    }

    /// Where its secrets are.
    pub(super) fn folder(&self) -> &Folder {
        match self {
            Self::Local(folder, _) => folder,
            Self::Hosts(target) => &target.folder,
            #[cfg(feature = "aws")]
            Self::Aws(target) => &target.folder,
        }
    }

    /// Its nodes.
    pub(super) fn nodes(&self) -> Vec<KeptNode> {
        let topology = match self {
            Self::Local(_, topology) => topology,
            Self::Hosts(target) => target.hosts.topology(),
            #[cfg(feature = "aws")]
            Self::Aws(target) => {
                let (nodes, port) = (target.network.nodes().iter(), target.network.ports().api);
                return nodes.map(|node| KeptNode::new(&node.name, &node.zone, (node.address, port))).collect();
            }
        };
        topology.nodes().iter().map(|node| KeptNode::new(&node.name, &node.zone, node.api)).collect()
    }

    /// Its nodes, if their APIs can be reached from here.
    pub(super) fn reachable(&self) -> Option<&Topology> {
        match self {
            Self::Local(_, topology) => Some(topology),
            Self::Hosts(target) => Some(target.hosts.topology()),
            #[cfg(feature = "aws")]
            Self::Aws(_) => None,
        }
    }

    /// Runs a command that changes the folder, which colleagues may share.
    ///
    /// # Errors
    /// The command's own, or a colleague has changed the cluster.
    pub(super) async fn changing<T>(
        &self,
        session: &Session,
        command: impl Future<Output = Result<T, CommandError>>,
    ) -> Result<T, CommandError> {
        #[cfg(not(feature = "aws"))]
        let _unused = session;
        #[cfg(feature = "aws")]
        if let Self::Aws(target) = self {
            return cluster::sharing(session, target, Box::pin(command)).await;
        }
        command.await
    }

    /// Makes sure, before anything is changed in the folder, that it can be brought to the nodes.
    ///
    /// # Errors
    /// It cannot; nothing was changed.
    pub(super) async fn change<'a>(&'a self, session: &'a Session, what: &Changed) -> Result<Change<'a>, CommandError> {
        #[cfg(not(feature = "aws"))]
        let _unused = (session, what);
        Ok(match self {
            Self::Local(folder, topology) => Change::Local(folder, topology),
            Self::Hosts(target) => Change::Hosts(target),
            #[cfg(feature = "aws")]
            Self::Aws(target) => Change::Aws(Box::new(Delivery::begin(session, target, what).await?)),
        })
    }
}

impl Change<'_> {
    /// Has running nodes take up what was changed; tells which did.
    ///
    /// # Errors
    /// A machine could not be reached; the others have it, and calling `cluster up` goes on.
    pub(super) async fn take_up(&self, session: &Session) -> Result<Vec<String>, CommandError> {
        let target = match self {
            Self::Local(folder, topology) => return Ok(launch::reload(folder, topology)),
            #[cfg(feature = "aws")]
            Self::Aws(delivery) => return delivery.deliver().await,
            Self::Hosts(target) => target,
        };
        let go_on = "it is changed here, but not on every host; bring it there: kvctl cluster up";
        let ssh = Ssh::find(&session.settings.search_path, &target.hosts, &target.folder);
        let ssh = ssh.map_err(|error| of_ssh(error, go_on))?;
        let ssh = &ssh;
        let delivered = target.hosts.hosts().iter().map(|host| async move {
            (host.node.name.to_string(), credentials::deliver(ssh, host, &target.folder).await)
        });
        let mut asked = Vec::new();
        for (node, running) in join_all(delivered).await {
            if running.map_err(|error| of_ssh(error, go_on))? {
                asked.push(node);
            }
        }
        Ok(asked)
    }
}
