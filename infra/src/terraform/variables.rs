//! Converts a network to `terraform.tfvars.json`. terraform/README.md documents the variables.
//!
//! All derived values (CIDR blocks, node addresses, zone order) are written explicitly, so that Terraform builds
//! exactly the model and does not recompute them in HCL. Secrets are passed as file paths and never read here.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};

use crate::network::Network;

/// The file that holds the kvnode binary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ArtifactFile {
    pub path: String,
    /// SHA-256 of the kvnode binary in lower-case hexadecimal.
    pub sha256: String,
}

/// PEM files of the certificate that the load balancer imports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CertificateFiles {
    pub certificate: String,
    pub key: String,
    pub chain: String,
}

/// How Terraform gets the certificate of a network that imports one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateInput {
    /// kvctl has imported it.
    Arn(String),
    /// Terraform imports it, and stores the private key in its state.
    Files(CertificateFiles),
}

/// Local files and other Terraform inputs that are not part of the specification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TerraformInputs {
    /// The twelve-digit AWS account id.
    pub account: String,
    /// The kvnode binary to deploy.
    pub artifact: ArtifactFile,
    /// Maps each parameter path to the file with its secret; see [`secret_paths`].
    pub secrets: BTreeMap<String, String>,
    /// Used unless the network names a certificate in ACM.
    pub certificate: CertificateInput,
    /// Selects path-style S3 URLs, for non-AWS endpoints.
    pub s3_path_style: bool,
}

/// Paths of a network's secrets below `/CLUSTER/`, in order.
#[must_use]
pub fn secret_paths(network: &Network) -> Vec<String> {
    let of_nodes = network
        .nodes()
        .iter()
        .flat_map(|node| ["certificate.pem", "key.pem"].map(|file| format!("nodes/{}/{file}", node.name)));
    ["ca.pem", "gossip-keyring", "tokens"].map(str::to_owned).into_iter().chain(of_nodes).collect()
}

/// Returns all Terraform variables for a network.
///
/// `snapshot_on_destroy` is omitted, because its default is what users expect when they remove a zone.
#[must_use]
pub fn build_variables(network: &Network, files: &TerraformInputs) -> Value {
    let draft = network.draft();
    let (certificate_arn, certificate_files) = match &files.certificate {
        _ if !network.imports_certificate() => (draft.certificate_arn(), None),
        CertificateInput::Arn(arn) => (Some(arn.as_str()), None),
        CertificateInput::Files(files) => (None, Some(files)),
    };
    let mut variables = json!({
        "project": draft.project,
        "environment": draft.environment,
        "region": draft.region,
        "profile": draft.profile,
        "account": files.account,
        "vpc_cidr": network.vpc().to_string(),
        "zones": zone_variables(network),
        "replicas": draft.replicas,
        "partitions": draft.partitions,
        "engine": draft.engine,
        "node_settings": draft.node_settings,
        "ports": { "api": draft.ports.api, "peer": draft.ports.peer, "gossip": draft.ports.gossip },
        "accept_zone_outage": draft.accept_zone_outage,
        "instance_type": draft.instance_type,
        "image": draft.image,
        "volume_gib": draft.volume_gib,
        "client_cidrs": draft.client_cidrs,
        "rules": draft.rules,
        "routes": draft.routes,
        "tags": draft.tags,
        "flow_log_days": draft.flow_log_days,
        "tls_policy": draft.tls_policy,
        "nat": draft.nat,
        "load_balancer": draft.load_balancer,
        "client_port": draft.client_port,
        "alias": network.alias(),
        "kms_key": draft.kms_key,
        "permissions_boundary": draft.permissions_boundary,
        "certificate_arn": certificate_arn,
        "certificate_files": certificate_files,
        "artifact": files.artifact,
        "secrets": files.secrets,
        "s3_path_style": files.s3_path_style,
    });

    variables["request_certificate"] = json!(network.requests_certificate());
    variables["node_policies"] = json!(draft.node_policies);
    variables["session_kms_key"] = json!(draft.session_kms_key);
    add_optional_variables(&mut variables, network);
    variables
}

/// Adds the variables that are omitted when unset, so that Terraform's defaults apply.
fn add_optional_variables(variables: &mut Value, network: &Network) {
    let draft = network.draft();
    if let Some(days) = draft.backup_days {
        variables["backup_days"] = json!(days);
    }

    let existing = network.existing();
    for (name, value) in [
        ("backups", &draft.backups),
        ("alerts", &draft.alerts),
        ("vpc_id", &existing.vpc_id),
        ("instance_profile", &existing.instance_profile),
        ("flow_log_role", &existing.flow_log_role),
    ] {
        if let Some(value) = value {
            variables[name] = json!(value);
        }
    }
}

fn zone_variables(network: &Network) -> BTreeMap<&str, Value> {
    let mut zones = BTreeMap::new();
    for (position, zone) in network.zones().iter().enumerate() {
        let zone_nodes = network.nodes().iter().filter(|node| node.zone == zone.name);
        let nodes: BTreeMap<&str, String> =
            zone_nodes.map(|node| (node.name.as_str(), node.address.to_string())).collect();
        let mut value = json!({
            "private_cidr": zone.private.to_string(),
            "public_cidr": zone.public.to_string(),
            "nodes": nodes,
            "position": position,
        });
        if let Some((private, public)) = network.subnet_ids(zone) {
            value["private_subnet"] = json!(private);
            value["public_subnet"] = json!(public);
        }
        zones.insert(zone.name.as_str(), value);
    }
    zones
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::{AwsZoneSpec, NetworkSpec, RuleSpec};

    /// Variables of terraform/variables.tf that are not written, and why.
    const OMITTED_VARIABLES: [(&str, &str); 9] = [
        ("secrets_version", "the module notices a changed file"),
        ("keys_only_in_vpc", "it depends on the deployed role"),
        ("prometheus", "kvctl adds it"),
        ("muted_alarms", "kvctl mutes no alarm"),
        ("start_retired", "it depends on the deployed role"),
        ("kvctl", "kvctl adds it"),
        ("keep_backup_bucket", "it depends on the state"),
        ("snapshot_on_destroy", "the default is what is desired"),
        ("unmanaged_nodes", "only stages set it"),
    ];

    fn files(network: &Network) -> TerraformInputs {
        TerraformInputs {
            account: "123456789012".to_owned(),
            artifact: ArtifactFile { path: "/bin/kvnode".to_owned(), sha256: "ab".repeat(32) },
            secrets: secret_paths(network).into_iter().map(|path| (path.clone(), format!("/state/{path}"))).collect(),
            certificate: CertificateInput::Files(CertificateFiles {
                certificate: "/state/lb.pem".to_owned(),
                key: "/state/lb-key.pem".to_owned(),
                chain: "/state/ca.pem".to_owned(),
            }),
            s3_path_style: false,
        }
    }

    fn variables_of(draft: NetworkSpec) -> Value {
        let network = Network::parse(draft).expect("it can be built");
        let files = files(&network);
        build_variables(&network, &files)
    }

    #[test]
    fn default_network_variables_include_derived_values() {
        let written = variables_of(NetworkSpec::default());
        let lines = written.as_object().expect("an object").iter().map(|(name, value)| format!("{name} = {value}"));
        let text = lines.collect::<Vec<_>>().join("\n").replace(",\"us-east", ",\n  \"us-east");
        insta::assert_snapshot!(text, @r#"
        accept_zone_outage = false
        account = "123456789012"
        alias = null
        artifact = {"path":"/bin/kvnode","sha256":"abababababababababababababababababababababababababababababababab"}
        certificate_arn = null
        certificate_files = {"certificate":"/state/lb.pem","chain":"/state/ca.pem","key":"/state/lb-key.pem"}
        client_cidrs = ["0.0.0.0/0"]
        client_port = null
        engine = "sled"
        environment = "dev"
        flow_log_days = 30
        image = "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64"
        instance_type = "m6i.large"
        kms_key = null
        load_balancer = null
        nat = null
        node_policies = []
        node_settings = ""
        partitions = 256
        permissions_boundary = null
        ports = {"api":8080,"gossip":7947,"peer":7946}
        profile = null
        project = "kvstore"
        region = "us-east-1"
        replicas = 3
        request_certificate = false
        routes = []
        rules = []
        s3_path_style = false
        secrets = {"ca.pem":"/state/ca.pem","gossip-keyring":"/state/gossip-keyring","nodes/a1/certificate.pem":"/state/nodes/a1/certificate.pem","nodes/a1/key.pem":"/state/nodes/a1/key.pem","nodes/b1/certificate.pem":"/state/nodes/b1/certificate.pem","nodes/b1/key.pem":"/state/nodes/b1/key.pem","nodes/c1/certificate.pem":"/state/nodes/c1/certificate.pem","nodes/c1/key.pem":"/state/nodes/c1/key.pem","tokens":"/state/tokens"}
        session_kms_key = null
        tags = {}
        tls_policy = "ELBSecurityPolicy-TLS13-1-2-2021-06"
        volume_gib = 100
        vpc_cidr = "10.0.0.0/16"
        zones = {"us-east-1a":{"nodes":{"a1":"10.0.0.11"},"position":0,"private_cidr":"10.0.0.0/19","public_cidr":"10.0.96.0/19"},
          "us-east-1b":{"nodes":{"b1":"10.0.32.11"},"position":1,"private_cidr":"10.0.32.0/19","public_cidr":"10.0.128.0/19"},
          "us-east-1c":{"nodes":{"c1":"10.0.64.11"},"position":2,"private_cidr":"10.0.64.0/19","public_cidr":"10.0.160.0/19"}}
        "#);
    }

    #[test]
    fn every_variable_is_written_or_left_out_on_purpose() {
        let declared = include_str!("../../../terraform/variables.tf")
            .lines()
            .filter_map(|line| line.strip_prefix("variable \"").and_then(|rest| rest.split('"').next()));
        let mut declared: Vec<&str> = declared.collect();
        let written = variables_of(NetworkSpec::default());
        let mut known: Vec<&str> = written.as_object().expect("an object").keys().map(String::as_str).collect();
        known.extend(OMITTED_VARIABLES.iter().map(|(name, _)| *name));
        // Written only when they are set.
        known.extend(["backups", "backup_days", "alerts"]);
        known.extend(["vpc_id", "instance_profile", "flow_log_role"]);
        known.sort_unstable();
        declared.sort_unstable();
        assert_eq!(known, declared);
    }

    #[test]
    fn zones_keep_position_and_rules_keep_all_keys() {
        let rule = RuleSpec {
            group: "nodes".to_owned(),
            direction: "in".to_owned(),
            protocol: "tcp".to_owned(),
            ports: "9200-9300".to_owned(),
            peer: "monitoring".to_owned(),
            description: "a second exporter".to_owned(),
        };
        let zones = ["us-east-1c", "us-east-1a", "us-east-1b"].map(AwsZoneSpec::new).to_vec();
        let written = variables_of(NetworkSpec { zones, rules: vec![rule], ..NetworkSpec::default() });
        for (zone, position) in [("us-east-1c", 0), ("us-east-1a", 1), ("us-east-1b", 2)] {
            assert_eq!(written["zones"][zone]["position"], position, "{zone}");
        }
        let keys: Vec<&String> = written["rules"][0].as_object().expect("a rule").keys().collect();
        assert_eq!(keys, ["description", "direction", "group", "peer", "ports", "protocol"]);
    }

    #[test]
    fn certificate_is_passed_by_arn_or_files() {
        let arn = "arn:aws:acm:us-east-1:123456789012:certificate/0";
        for (certificate, zones, named, filed) in
            [(None, 3, false, true), (Some(arn), 3, true, false), (None, 1, false, false)]
        {
            let all = ["us-east-1a", "us-east-1b", "us-east-1c"].map(AwsZoneSpec::new);
            let draft = NetworkSpec {
                certificate: certificate.map(str::to_owned),
                zones: all[..zones].to_vec(),
                replicas: u8::try_from(zones).expect("few"),
                accept_zone_outage: true,
                ..NetworkSpec::default()
            };
            let written = variables_of(draft);
            let found = (!written["certificate_arn"].is_null(), !written["certificate_files"].is_null());
            assert_eq!(found, (named, filed), "{certificate:?}, {zones} zones");
        }
    }
}
