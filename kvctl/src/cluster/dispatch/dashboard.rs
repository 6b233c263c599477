//! Gives the dashboard what only the provider of a cluster knows.
//!
//! The cluster is loaded again for each question, because it may be changed or deleted while the dashboard runs.

use futures_util::future::LocalBoxFuture;

use super::inspect::inspect;
use super::target::Target;
use crate::lifecycle::health::dashboard::{ClusterManager, ManagedState, ProviderView};
use crate::lifecycle::layout::Provider;
use crate::lifecycle::unfinished::Unfinished;
use crate::session::Session;
use crate::{aws, hosts, local};

pub(crate) struct DashboardManager<'a> {
    session: &'a Session,
    target: &'a Target,
    provider: Provider,
}

impl<'a> DashboardManager<'a> {
    /// Returns `None` for a cluster that this machine knows only by its API.
    pub(crate) fn of(session: &'a Session, target: &'a Target) -> Option<Self> {
        Some(Self { session, target, provider: target.provider().ok()? })
    }
}

impl ClusterManager for DashboardManager<'_> {
    fn state(&self) -> Option<ManagedState> {
        let cluster = inspect(self.session, self.target).ok()?;
        // A cluster that does not exist is inspected as `up` would create it.
        if !cluster.dir.root().exists() {
            return None;
        }

        let unfinished = Unfinished::load(&cluster.dir);
        Some(ManagedState { dir: cluster.dir, specification: cluster.desired, unfinished })
    }

    /// After a failure the dashboard keeps the nodes' own advice, as `cluster status` does for a remote cluster.
    fn assess(&self) -> LocalBoxFuture<'_, ProviderView> {
        let Self { session, target: Target { request, .. }, provider } = self;
        Box::pin(async move {
            let assessment = match provider {
                Provider::Local => local::assess(session, request).await.map(Some),
                Provider::Hosts => hosts::assess(session, request).await.map(Some),
                Provider::Aws => aws::assess(session, request).await,
            };
            assessment.map(ProviderView::of).unwrap_or_default()
        })
    }
}
