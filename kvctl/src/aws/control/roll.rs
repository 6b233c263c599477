//! The roll driver for AWS: observes and acts through the SSM agents, and drains through the target group.
//!
//! `crate::roll` makes all decisions. A node's previous state is saved on its instance before it is changed. No secret
//! passes through a command: the instance creates its own token, and fetches certificates with its own IAM role.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use infra::apply::ApplyClock;
use infra::network::Network;
use infra::provider::aws::Aws;
use infra::provider::{Cloud, CloudFailure, FailureClass, ResourceIds};
use infra::resource::{DesiredResource, Kind, Object, Reference, Spec};
use infra::topology::{NodeName, ZoneName};
use kvnode_api::types::LeaseRequest;
use kvnode_runtime::clock;
use parking_lot::Mutex;

use super::agents::{AgentError, SsmAgents};
use super::clock::RunClock;
use super::instances;
use super::observation::{self, TargetStates};
use super::remote_command::{self, AgentRequest, AgentResponse};
use crate::nodes::action::{ActionError, LeaseRefused, OperatorLease};
use crate::nodes::lease::{self, LeaseVote};
use crate::nodes::node_settings;
use crate::nodes::observation::{ClusterObservation, NodeObservation, ObservedRing};
use crate::roll::change::{ChangeSide, RollChange};
use crate::roll::driver::{ChangeCheck, RollAction, RollDriver};
use crate::roll::settings::ObservedSettings;
use crate::state::certificate_plan::CertificatePlan;
use crate::state::{ClusterDir, secrets};

/// Wait after deregistering a target. The load balancer's nodes keep sending requests for a few seconds.
const DEREGISTRATION_WAIT: Duration = Duration::from_secs(5);
/// TTL of probe keys, so that they need no cleanup.
const PROBE_TTL: &str = "60000ms";
/// The label of a probe's SSM commands.
const PROBE_PURPOSE: &str = "kvctl: write and read";
/// The client token for creating a resource whose creation is idempotent anyway.
const NO_CLIENT_TOKEN: &str = "";

/// The inputs for finding a cluster's instances.
pub(crate) struct AwsRollTarget {
    /// The AWS provider, which reads its material from the cluster's directory.
    pub cloud: Aws,
    /// The directory with the cluster's secrets.
    pub folder: ClusterDir,
    /// The cluster's specification.
    pub network: Network,
    /// The desired resources. In an upgrade, they include the S3 object of the new binary.
    pub desired: Vec<DesiredResource>,
    /// The factor by which waits are sped up; 1 except in tests.
    pub haste: f64,
}

/// The roll driver for a cluster in AWS.
pub(crate) struct AwsRollDriver {
    cluster: AwsRollTarget,
    instances: instances::InstanceIds,
    /// The target group; none without a load balancer.
    group: Option<String>,
    change: remote_command::RestartChange,
    /// Whether the roll's configuration file is empty, which leaves the nodes' settings as they are.
    ignores_config: bool,
    /// The id of this operation's lease, which also identifies the operation.
    operation: Mutex<String>,
    /// The last ring, cached by its epoch's hash. An epoch never changes.
    ring: Mutex<Option<(String, ObservedRing)>>,
}

fn check_status(node: &NodeName, response: &AgentResponse) -> Result<(), ActionError> {
    match response.status {
        200..300 => Ok(()),
        _ => Err(ActionError { reason: format!("{node}: {}", observation::error_message(response)) }),
    }
}

fn probe_path(writer: &NodeName) -> String {
    format!("/v1/kv/kvctl.probe/{writer}?consistency=quorum")
}

impl AwsRollDriver {
    /// Creates a driver by looking up the cluster's instances and target group. `settings` are the kvnode settings
    /// that the change adds.
    ///
    /// # Errors
    /// The AWS query failed. Nothing was changed.
    pub(crate) async fn find(
        cluster: AwsRollTarget,
        change: &RollChange,
        settings: Vec<u8>,
    ) -> Result<Self, CloudFailure> {
        let kinds = [Kind::Instance, Kind::TargetGroup];
        let seen = instances::observe(&cluster.cloud, &kinds, &cluster.network, &cluster.desired).await?;
        let instances = instances::instance_ids(&seen, &cluster.network);
        let group = seen.of(Kind::TargetGroup).find(|found| found.cluster() == Some(cluster.network.cluster()));
        let group = group.map(|group| group.id.clone());
        let ignores_config = change.config.is_some() && settings.is_empty();
        let change = restart_change(&cluster, change, settings);
        Ok(Self {
            cluster,
            instances,
            group,
            change,
            ignores_config,
            operation: Mutex::default(),
            ring: Mutex::default(),
        })
    }

    /// Cleans up on the instances. Call it after the last observation or action.
    pub(crate) async fn leave(&self) {
        self.agents().clean_up().await;
    }

    fn agents(&self) -> SsmAgents<'_> {
        SsmAgents { clients: self.cluster.cloud.clients(), instances: &self.instances }
    }

    fn node(&self, name: &str) -> Result<&NodeName, ActionError> {
        let found = self.instances.keys().find(|node| node.as_str() == name);
        found.ok_or_else(|| ActionError { reason: format!("there is no node {name}") })
    }

    /// Returns the load balancer's target states, or `None` if there is no load balancer.
    async fn target_states(&self) -> Result<TargetStates, CloudFailure> {
        let Some(group) = &self.group else { return Ok(None) };
        let targets = self.cluster.cloud.targets(group).await?;
        Ok(Some(targets.iter().filter_map(observation::target_state).collect()))
    }

    /// Fetches the ring from the node with the highest epoch, or from the next one if that node does not respond.
    async fn ring(&self, nodes: &BTreeMap<NodeName, (ZoneName, NodeObservation)>) -> Option<ObservedRing> {
        let mut candidates: Vec<_> = nodes.iter().filter_map(observation::parse_epoch).collect();
        candidates.sort_by_key(|(epoch, ..)| std::cmp::Reverse(*epoch));
        for (epoch, epoch_hash, node) in candidates {
            // A request through SSM is slow, so the last ring is reused while its epoch is unchanged.
            if let Some(ring) = self.cached_ring(epoch, &epoch_hash) {
                return Some(ring);
            }

            if let Some(ring) = self.fetch_ring(node).await {
                *self.ring.lock() = Some((epoch_hash, ring.clone()));
                return Some(ring);
            }
        }
        None
    }

    fn cached_ring(&self, epoch: u64, epoch_hash: &str) -> Option<ObservedRing> {
        let (cached_hash, ring) = self.ring.lock().clone()?;
        (cached_hash == epoch_hash && ring.epoch == epoch).then_some(ring)
    }

    /// Returns `None` if the node sends no valid response.
    async fn fetch_ring(&self, node: &NodeName) -> Option<ObservedRing> {
        let requests = [AgentRequest::get("/v1/partitions"), AgentRequest::get("/v1/ring")];
        let reply = self.agents().send_requests([node], &requests, "kvctl: who holds what").await.remove(node);
        let report = reply?.ok()?;
        observation::parse_ring(&report)
    }

    /// Sends one request to one node and returns the response, whatever its status.
    async fn request(
        &self,
        node: &NodeName,
        request: AgentRequest,
        purpose: &str,
    ) -> Result<AgentResponse, ActionError> {
        let mut results = self.agents().send_requests([node], &[request], purpose).await;
        let result = results.remove(node).unwrap_or(Err(AgentError::NoInstance));
        let mut report = result.map_err(|error| ActionError::because(node.as_str(), &error))?;
        report.responses.pop().ok_or_else(|| ActionError { reason: format!("{node} sent no response") })
    }

    /// Takes the node out of the load balancer, if there is one, and then requests its drain.
    async fn drain(&self, node: &NodeName) -> Result<(), ActionError> {
        if let Some(id) = self.registration(node) {
            match self.cluster.cloud.delete(Kind::TargetRegistration, &id).await {
                Ok(()) => {
                    // The load balancer keeps sending requests for a few seconds.
                    let time_scale = self.cluster.haste;
                    RunClock::start(time_scale).sleep(DEREGISTRATION_WAIT).await;
                }
                // The node is already out of the load balancer.
                Err(failure) if failure.class == FailureClass::Gone => {}
                Err(failure) => {
                    return Err(ActionError::because("the load balancer is still sending it requests", &failure));
                }
            }
        }
        self.set_draining(node, "/v1/admin/drain").await
    }

    /// Registers the node, then undrains it. This order is safe: the load balancer health-checks a target before using
    /// it.
    async fn undrain(&self, node: &NodeName) -> Result<(), ActionError> {
        self.register(node).await?;
        self.set_draining(node, "/v1/admin/undrain").await
    }

    /// Puts a node into the target group, if there is one, and does not wait until it is healthy.
    ///
    /// # Errors
    /// AWS rejected the call. It is safe to retry.
    pub(crate) async fn register(&self, node: &NodeName) -> Result<(), ActionError> {
        if let Some((resource, ids)) = self.target(node) {
            let made = self.cluster.cloud.create(&resource, &ids, NO_CLIENT_TOKEN).await;
            made.map_err(|failure| ActionError::because("the load balancer does not accept it", &failure))?;
        }
        Ok(())
    }

    async fn set_draining(&self, node: &NodeName, path: &str) -> Result<(), ActionError> {
        let response = self.request(node, AgentRequest::post(path, None), "kvctl: whether a node takes work").await?;
        // A stopped node serves no requests, and starts undrained.
        if response.is_node_stopped() { Ok(()) } else { check_status(node, &response) }
    }

    /// Id of a node's registration with the load balancer.
    fn registration(&self, node: &NodeName) -> Option<String> {
        let instance = self.instances.get(node)?.as_ref()?;
        Some(format!("{}/{instance}/{}", self.group.as_ref()?, self.cluster.network.ports().api))
    }

    /// Returns the desired resource that registers a node with the load balancer, and the AWS ids of the target group
    /// and the instance that it refers to.
    fn target(&self, node: &NodeName) -> Option<(DesiredResource, ResourceIds)> {
        let group = self.group.clone()?;
        let instance = self.instances.get(node)?.clone()?;
        let mut registrations = self.cluster.desired.iter().filter_map(|resource| match &resource.spec {
            Spec::TargetRegistration(spec) => Some((resource, spec)),
            _ => None,
        });
        let belongs_to_node = |instance: &Reference| instance.key().is_some_and(|key| key.role == node.as_str());
        let (resource, spec) = registrations.find(|(_, spec)| belongs_to_node(&spec.instance))?;

        let mut ids = ResourceIds::new();
        if let Some(key) = spec.target_group.key() {
            ids.insert(key.clone(), group);
        }
        if let Some(key) = spec.instance.key() {
            ids.insert(key.clone(), instance);
        }
        Some((resource.clone(), ids))
    }

    /// Restarts a node with the roll's change (`New`), or with the state saved on its instance (`Old`).
    async fn restart(&self, node: &NodeName, side: ChangeSide) -> Result<(), ActionError> {
        // The instance fetches a new binary and certificate from AWS, so they must be there first.
        if side == ChangeSide::New {
            self.upload_binary()
                .await
                .map_err(|failure| ActionError::because("cannot upload the binary to the bucket", &failure))?;
            if self.change.certificate {
                self.renew_certificate(node).await?;
            }
        }

        let operation = self.operation.lock().clone();
        let region = self.cluster.network.region();
        let roll_back = side == ChangeSide::Old;
        let script = remote_command::restart_script(region, node.as_str(), &operation, &self.change, roll_back);
        self.control(node, &script).await
    }

    async fn control(&self, node: &NodeName, script: &str) -> Result<(), ActionError> {
        self.agents().restart(node, script).await.map_err(|error| ActionError::because(node.as_str(), &error))
    }

    /// Returns the nodes' settings, and whether this identity may not run commands on the instances. Only a restart writes
    /// an instance's settings, so its file shows what the node runs with.
    pub(crate) async fn read_settings(&self) -> (ObservedSettings, bool) {
        let script = remote_command::settings_script(self.cluster.network.region());
        let texts = self.agents().read_text(self.instances.keys(), &script).await;
        let is_denied = texts.values().any(|text| text.as_ref().is_err_and(AgentError::is_denied));

        let parse = |text: Result<String, AgentError>| {
            node_settings::parse(&text.map_err(|error| error.to_string())?).map(Into::into)
        };
        (texts.into_iter().map(|(node, text)| (node, parse(text))).collect(), is_denied)
    }

    /// Has the canary's own binary check the new settings, which come from `file`.
    async fn check_settings(&self, canary: &NodeName, file: &Path) -> ChangeCheck {
        let script = remote_command::check_settings_script(self.cluster.network.region(), &self.change);
        let mut complaints = self.agents().read_text([canary], &script).await;
        match complaints.remove(canary).unwrap_or(Err(AgentError::NoInstance)) {
            Ok(text) if text.is_empty() => ChangeCheck::Accepted,
            Ok(text) => ChangeCheck::Rejected(format!("{canary} rejects {}: {}", file.display(), text.trim())),
            Err(error) => ChangeCheck::Unchecked(format!("the configuration: {canary}: {error}")),
        }
    }

    /// Uploads the binary to the cluster's bucket, as `cluster up` does, unless it is already there.
    async fn upload_binary(&self) -> Result<(), CloudFailure> {
        let is_upgrade = !self.change.sha256.is_empty();
        if !is_upgrade {
            return Ok(());
        }

        // In an upgrade, the desired resources include the binary's S3 object and its bucket.
        let Some((resource, object)) = binary_object(&self.cluster.desired) else { return Ok(()) };
        let Reference::Key(bucket) = &object.bucket else { return Ok(()) };
        let ids = ResourceIds::from([(bucket.clone(), self.change.bucket.clone())]);
        if self.cluster.cloud.find(resource, &ids).await?.is_empty() {
            self.cluster.cloud.create(resource, &ids, NO_CLIENT_TOKEN).await?;
        }
        Ok(())
    }

    /// Issues a new certificate in the cluster's directory, and uploads it to Parameter Store for the instance.
    async fn renew_certificate(&self, node: &NodeName) -> Result<(), ActionError> {
        let network = &self.cluster.network;
        secrets::renew_planned(&self.cluster.folder, &CertificatePlan::of_network(network).only(|other| other == node))
            .map_err(|error| ActionError::because("cannot issue a new certificate", &error))?;
        for file in ["certificate.pem", "key.pem"] {
            let secret_name = format!("nodes/{node}/{file}");
            let renewed = self.cluster.cloud.renew_parameter(&network.parameter(&secret_name), &secret_name).await;
            renewed.map_err(|failure| ActionError::because("cannot deliver the new certificate", &failure))?;
        }
        Ok(())
    }

    /// Each of these nodes writes a key of its own, then each reads what all have written.
    async fn probe(&self, node_names: &[String]) -> Result<(), ActionError> {
        let nodes: Vec<&NodeName> = node_names.iter().map(|name| self.node(name)).collect::<Result<_, _>>()?;
        // The value is new each time, so that a key left by an earlier probe cannot pass for this one.
        let value = format!("{:x}", clock::wall_micros());

        self.write_probe_keys(&nodes, &value).await?;
        self.read_probe_keys(&nodes, &value).await
    }

    /// Has each node write its name and `value` to its own probe key.
    async fn write_probe_keys(&self, nodes: &[&NodeName], value: &str) -> Result<(), ActionError> {
        let writes = nodes.iter().map(|node| {
            let body = format!("{node} {value}").into_bytes();
            self.request(node, AgentRequest::put(format!("{}&ttl={PROBE_TTL}", probe_path(node)), body), PROBE_PURPOSE)
        });
        for (node, written) in nodes.iter().zip(join_all(writes).await) {
            check_status(node, &written?)?;
        }
        Ok(())
    }

    /// Reads every node's probe key through every node. Each key must hold its writer's name and `value`.
    async fn read_probe_keys(&self, nodes: &[&NodeName], value: &str) -> Result<(), ActionError> {
        let reads: Vec<AgentRequest> = nodes.iter().map(|node| AgentRequest::get(probe_path(node))).collect();
        for (reader, report) in self.agents().send_requests(nodes.iter().copied(), &reads, PROBE_PURPOSE).await {
            let report = report.map_err(|error| ActionError::because(reader.as_str(), &error))?;
            for (writer, response) in nodes.iter().zip(&report.responses) {
                let mismatch = match response.status {
                    200 if response.text() == format!("{writer} {value}") => continue,
                    200 => "something else".to_owned(),
                    _ => observation::error_message(response),
                };
                return Err(ActionError {
                    reason: format!("{reader} could not read back what {writer} wrote: {mismatch}"),
                });
            }
        }
        Ok(())
    }

    async fn request_lease(
        &self,
        nodes: impl IntoIterator<Item = &NodeName>,
        request: LeaseRequest,
    ) -> Vec<(NodeName, LeaseVote)> {
        let body = serde_json::to_vec(&request).expect("invariant: texts and a number serialize");
        let requests = [AgentRequest::post(remote_command::LEASE_PATH, Some(body))];
        let reported = self.agents().send_requests(nodes, &requests, "kvctl: the operators' lease").await;
        reported.into_iter().map(|(node, reported)| (node, observation::parse_lease_vote(reported))).collect()
    }
}

/// Finds the binary's S3 object among the desired resources.
fn binary_object(desired: &[DesiredResource]) -> Option<(&DesiredResource, &Object)> {
    desired.iter().find_map(|resource| match &resource.spec {
        Spec::Object(object) if !object.is_support_file() => Some((resource, object)),
        _ => None,
    })
}

/// Converts a roll's change to the inputs of the restart script. For an upgrade, they locate the new binary in S3.
fn restart_change(cluster: &AwsRollTarget, change: &RollChange, settings: Vec<u8>) -> remote_command::RestartChange {
    let parameter_store_root = cluster.network.parameter("");
    let mut inputs = remote_command::RestartChange {
        settings,
        proxies: infra::user_data::default_trusted_proxy(&cluster.network),
        certificate: change.certificates,
        parameters: parameter_store_root.trim_end_matches('/').to_owned(),
        ..remote_command::RestartChange::default()
    };
    if change.program.is_some()
        && let Some((_, object)) = binary_object(&cluster.desired)
    {
        // The object refers to its bucket by resource key, but the script needs the bucket's name.
        let bucket = cluster.desired.iter().find(|resource| object.bucket == Reference::Key(resource.key.clone()));
        inputs.bucket = bucket.map(|bucket| bucket.name.clone()).unwrap_or_default();
        inputs.object.clone_from(&object.path);
        inputs.sha256.clone_from(&object.sha256);
    }
    inputs
}

impl RollDriver for AwsRollDriver {
    async fn observe(&self) -> ClusterObservation {
        let requests =
            [AgentRequest::get("/v1/cluster"), AgentRequest::get("/readyz?verbose"), AgentRequest::get("/metrics")];
        let agents = self.agents();
        let sending = agents.send_requests(self.instances.keys(), &requests, "kvctl: a look at a node");
        let (reported, target_states) = tokio::join!(sending, self.target_states());

        let mut nodes = BTreeMap::new();
        for (name, observed) in observation::node_observations(reported, &target_states, &self.instances) {
            if let Some(node) = self.cluster.network.nodes().iter().find(|node| node.name == name) {
                nodes.insert(name, (node.zone.clone(), observed));
            }
        }
        let ring = self.ring(&nodes).await;
        ClusterObservation { nodes, ring }
    }

    async fn perform(&self, action: &RollAction) -> Result<(), ActionError> {
        let region = self.cluster.network.region();
        match action {
            RollAction::Drain { node } => self.drain(self.node(node)?).await,
            RollAction::Undrain { node } => self.undrain(self.node(node)?).await,
            RollAction::Restart { node, side } => self.restart(self.node(node)?, *side).await,
            RollAction::Probe { through } => self.probe(through).await,
            RollAction::Stop { node } => self.control(self.node(node)?, &remote_command::stop_script(region)).await,
            RollAction::Start { node } => self.control(self.node(node)?, &remote_command::start_script(region)).await,
            RollAction::ConfirmPatch { node } => Err(ActionError::cannot_patch(node)),
        }
    }

    async fn lease(&self, lease: &OperatorLease, duration: Duration) -> Result<(), LeaseRefused> {
        self.operation.lock().clone_from(&lease.id);
        lease::acquire(lease, duration, async |request| self.request_lease(self.instances.keys(), request).await).await
    }

    async fn check_lease(&self) -> Result<(), LeaseRefused> {
        lease::check(async |request| self.request_lease(self.instances.keys(), request).await).await
    }

    async fn release(&self, lease: &OperatorLease) {
        self.request_lease(self.instances.keys(), lease.request(0)).await;
    }

    async fn release_on(&self, node: &str, lease: &OperatorLease) {
        self.request_lease(self.node(node).ok(), lease.request(0)).await;
    }

    fn nodes(&self) -> Vec<NodeName> {
        self.instances.keys().cloned().collect()
    }

    async fn check(&self, change: &RollChange, nodes: &[NodeName]) -> ChangeCheck {
        if change.program.is_some() {
            return ChangeCheck::before_upload();
        }
        match nodes.first().zip(change.config.as_deref()) {
            Some((canary, file)) if !self.ignores_config => self.check_settings(canary, file).await,
            _ => ChangeCheck::Accepted,
        }
    }

    async fn settings(&self) -> ObservedSettings {
        if self.ignores_config { ObservedSettings::new() } else { self.read_settings().await.0 }
    }
}
