//! The endpoints of a cluster that is watched for a long time, by `top` or the dashboard.
//!
//! A context lists the nodes that existed when it was written. Nodes that join later are added at the addresses they
//! advertise, and dropped when they leave. A context that leads through a load balancer or a tunnel is left as it is.

use std::collections::BTreeSet;
use std::time::Duration;

use kvclient::Client;
use kvnode_api::types::HealthDocument;
use parking_lot::Mutex;

use crate::context::ClusterContext;
use crate::error::CommandError;
use crate::session::Session;

/// A client whose endpoints follow the members of its cluster.
pub(crate) struct EndpointTracker<'a> {
    session: &'a Session,
    context: ClusterContext,
    timeout: Duration,
    state: Mutex<TrackedClient>,
}

struct TrackedClient {
    client: Client,
    /// The endpoints that the client was created with. The client itself may hold tunnel endpoints instead.
    endpoints: Vec<String>,
    /// The members' endpoints in the first assessment.
    initial_members: Option<BTreeSet<String>>,
}

impl<'a> EndpointTracker<'a> {
    /// Starts with a client of the endpoints that the context lists.
    ///
    /// # Errors
    /// The files of the context cannot be used.
    pub(crate) fn new(session: &'a Session, context: ClusterContext, timeout: Duration) -> Result<Self, CommandError> {
        let state = Mutex::new(TrackedClient {
            client: session.client_of(&context, timeout)?,
            endpoints: context.endpoints.clone(),
            initial_members: None,
        });
        Ok(Self { session, context, timeout, state })
    }

    pub(crate) fn client(&self) -> Client {
        self.state.lock().client.clone()
    }

    /// Updates the endpoints from the members of an assessment.
    pub(crate) fn follow(&self, health: &HealthDocument) {
        let members: BTreeSet<String> = health.nodes.iter().map(|node| format!("https://{}", node.api)).collect();
        let mut state = self.state.lock();
        let initial_members = state.initial_members.get_or_insert_with(|| members.clone());
        let endpoints = updated_endpoints(&self.context.endpoints, initial_members, &members);
        // Nodes in AWS advertise private addresses, and are reached through the load balancer or tunnels instead.
        if endpoints == state.endpoints || self.context.aws.is_some() {
            return;
        }

        let context = ClusterContext { endpoints, ..self.context.clone() };
        // After a failure the old client stays in use, and the next assessment tries again.
        if let Ok(client) = self.session.client_of(&context, self.timeout) {
            state.client = client;
            state.endpoints = context.endpoints;
        }
    }
}

/// Returns `given` plus the members that joined, minus those that left. Members that the context omitted from the start
/// stay omitted, because they may be unreachable from this machine.
fn updated_endpoints(given: &[String], initial_members: &BTreeSet<String>, members: &BTreeSet<String>) -> Vec<String> {
    let reaches_members_directly = given.iter().any(|endpoint| initial_members.contains(endpoint));
    if !reaches_members_directly {
        return given.to_vec();
    }

    let has_left = |endpoint: &str| initial_members.contains(endpoint) && !members.contains(endpoint);
    let kept = given.iter().filter(|endpoint| !has_left(endpoint));
    let joined = members.difference(initial_members).filter(|endpoint| !given.contains(endpoint));
    kept.chain(joined).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_endpoints_follow_the_members() {
        let check = |given: &str, first: &str, members: &str| {
            let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
            updated_endpoints(&words(given), &BTreeSet::from_iter(words(first)), &BTreeSet::from_iter(words(members)))
                .join(" ")
        };
        assert_eq!(check("a1 b1", "a1 b1 c1", "a1 b1 c1"), "a1 b1");
        assert_eq!(check("a1 b1", "a1 b1 c1", "a2 b1 c1"), "b1 a2");
        assert_eq!(check("balancer", "a1 b1", "a1 a2 b1"), "balancer");
    }
}
