//! Passes API requests that a peer relays to this node's API, and all other peer requests to the node.
//!
//! It is here because the node must not depend on the API. Relayed requests are refused until the API port is open.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use protocol::register::ReplicaRefusal;

use crate::api::service::Api;
use crate::node::node::Node;
use crate::peer::{PeerIdentity, PeerReply, PeerRequest, PeerService, Responder};
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;

#[derive(Clone)]
pub(super) struct RelayReceiver {
    node: Node,
    api: Arc<OnceLock<Api<Node>>>,
    tasks: Tasks,
}

impl RelayReceiver {
    pub(super) fn new(node: Node, tasks: Tasks) -> Self {
        Self { node, api: Arc::default(), tasks }
    }

    pub(super) fn open(&self, api: Api<Node>) {
        self.api.get_or_init(|| api);
    }
}

impl PeerService for RelayReceiver {
    fn handle(&self, from: &PeerIdentity, request: PeerRequest, deadline: Instant, respond: Responder) {
        let (PeerRequest::Relay(message), Some(api)) = (&request, self.api.get()) else {
            // The node handles all other requests, and refuses a relayed one that arrives before the API is open.
            return self.node.handle(from, request, deadline, respond);
        };
        let message = message.clone();
        let api = api.clone();
        self.tasks.spawn("relayed", async move {
            let Some(response) = clock::until(deadline, api.respond_to_relayed(&message)).await else {
                return respond(PeerReply::Refused(ReplicaRefusal::Expired));
            };
            respond(match response {
                Some(response) => PeerReply::Relay(response),
                // The message is malformed or the API is full. This refusal reports that nothing was executed.
                None => PeerReply::Refused(ReplicaRefusal::NotReplica),
            });
        });
    }
}
