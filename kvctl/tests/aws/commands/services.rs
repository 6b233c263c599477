//! Options that use further AWS services: a requested certificate, extra policies and encrypted sessions.
//!
//! `terraform::services` runs the same checks with Terraform.

use serde_json::{Value, json};

use super::references::{UP_FILE, create_hosted_zone, domain_yaml, write_spec};
use super::run_expecting_refusal;
use crate::harness::{AwsTestBed, DOWN};

const OPTIONS: &str = "certificate: acm\nnat: none\nsession_kms_key: arn:aws:kms:us-east-1:123456789012:key/5e55\n\
    node_policies: [\"arn:aws:iam::aws:policy/CloudWatchAgentServerPolicy\"]\n";

pub(crate) fn write_options(bed: &AwsTestBed, domain: &str, zone: &str) {
    write_spec(bed, &format!("{}{OPTIONS}", domain_yaml(domain, zone)));
}

fn list_certificates(bed: &AwsTestBed) -> Vec<Value> {
    let response = bed.client().json("acm", "CertificateManager.ListCertificates", &json!({})).json();
    response["CertificateSummaryList"].as_array().cloned().unwrap_or_default()
}

/// Asserts that the options of [`write_options`] are in effect.
pub(crate) fn assert_options_applied(bed: &AwsTestBed, domain: &str) {
    let (client, certificates) = (bed.client(), list_certificates(bed));
    let [certificate] = &certificates[..] else { panic!("{certificates:?}") };
    assert_eq!(["DomainName", "Type", "Status"].map(|field| &certificate[field]), [domain, "AMAZON_ISSUED", "ISSUED"]);
    let balancer = client.cluster_balancer().value("LoadBalancerArn");
    let used = client.elb("DescribeListeners", &[("LoadBalancerArn", &balancer)]).value("CertificateArn");
    assert_eq!(certificate["CertificateArn"], used);
    let context = bed.kvctl("context show").stdout;
    assert!(context.contains(&format!("https://{domain}:8080")) && context.contains("system:/"), "{context}");
    let role = ("RoleName", "kvstore-dev-role-nodes-us-east-1");
    assert!(client.iam("ListAttachedRolePolicies", &[role]).body.contains("CloudWatchAgentServerPolicy"));
    assert!(client.iam("GetRolePolicy", &[role, ("PolicyName", "decrypt-sessions")]).body.contains("5e55"));
    assert!(client.ec2("DescribeVpcEndpoints", &[]).body.contains("us-east-1.kms"));
}

pub(crate) fn count_validation_records(bed: &AwsTestBed, zone: &str) -> usize {
    bed.client().route53(&format!("/{zone}/rrset"), "", "").body.matches("<Type>CNAME<").count()
}

fn delete_validation_record(bed: &AwsTestBed, zone: &str) {
    let body = bed.client().route53(&format!("/{zone}/rrset"), "", "").body;
    let records = body.split("<ResourceRecordSet>").filter_map(|rest| rest.split_once("</ResourceRecordSet>"));
    let record = records.map(|(record, _)| record).find(|record| record.contains("CNAME")).expect("a record");
    let change = format!("<Change><Action>DELETE</Action><ResourceRecordSet>{record}</ResourceRecordSet></Change>");
    let batch = format!("<ChangeBatch><Changes>{change}</Changes></ChangeBatch>");
    bed.client().route53(&format!("/{zone}/rrset/"), "ChangeResourceRecordSetsRequest", &batch).xml();
}

#[test]
#[ignore = "deep: aws"]
fn requested_certificate_replaces_imported_one_and_stays_renewable() {
    let Some(bed) = AwsTestBed::start() else { return };
    let zone = create_hosted_zone(&bed);
    write_spec(&bed, "nat: none\n");
    bed.kvctl(UP_FILE).exits(0);
    write_options(&bed, "kv.example.com", &zone);
    assert!(bed.enforce_printed_policy("-f cluster.yaml").to_string().contains("key/5e55"));
    bed.kvctl(UP_FILE).exits(0);
    assert_options_applied(&bed, "kv.example.com");
    delete_validation_record(&bed, &zone);
    assert!(bed.kvctl("verify load-balancer").exits(10).stdout.contains("validation record"));
    bed.kvctl("cluster up --yes").exits(0);
    bed.kvctl("verify all").exits(0);
    bed.assert_nothing_denied();
    // A printed policy covers only one of the two names.
    bed.client().configure(&json!({ "policies": {} }));
    write_options(&bed, "store.example.com", &zone);
    bed.kvctl(UP_FILE).exits(0);
    assert_options_applied(&bed, "store.example.com");
    bed.kvctl(DOWN).exits(0);
    assert!(list_certificates(&bed).is_empty());
    assert_eq!(count_validation_records(&bed, &zone), 2);
}

#[test]
fn preflight_refuses_private_zone_and_missing_endpoint_service() {
    let Some(bed) = AwsTestBed::start() else { return };
    let vpc = bed.client().ec2("CreateVpc", &[("CidrBlock", "10.9.0.0/16")]).value("vpcId");
    let body = format!(
        "<Name>example.com</Name><VPC><VPCRegion>us-east-1</VPCRegion><VPCId>{vpc}</VPCId></VPC>\
         <CallerReference>1</CallerReference><HostedZoneConfig><PrivateZone>true</PrivateZone></HostedZoneConfig>"
    );
    let created = bed.client().route53("", "CreateHostedZoneRequest", &body).body;
    let zone = created.split_once("/hostedzone/").and_then(|(_, rest)| rest.split('<').next()).expect("a zone");
    write_options(&bed, "kv.example.com", zone);
    bed.client().configure(&json!({ "zones_without_endpoints": ["us-east-1c"] }));
    run_expecting_refusal(&bed, UP_FILE, Vec::new(), 13, &["is private", "ssmmessages is not offered in us-east-1c"]);
}

#[test]
fn pinned_image_limits_glibc_and_cannot_be_refreshed() {
    let Some(bed) = AwsTestBed::start() else { return };
    let name = json!({ "Name": "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64" });
    let parameter = bed.client().json("ssm", "AmazonSSM.GetParameter", &name).json();
    let image = parameter["Parameter"]["Value"].as_str().expect("an AMI id");
    write_spec(&bed, &format!("image: {image}\n"));
    run_expecting_refusal(&bed, &format!("{UP_FILE} --refresh-image"), Vec::new(), 2, &["set a newer AMI id"]);
    if cfg!(all(target_os = "linux", target_arch = "x86_64")) {
        // Every x86-64 program needs glibc's first version. Renaming it makes the program too new for any image.
        let mut binary = std::fs::read("/bin/sh").expect("a program");
        let at = binary.windows(11).position(|name| name == b"GLIBC_2.2.5").expect("linked with glibc");
        binary[at..at + 11].copy_from_slice(b"GLIBC_2.999");
        std::fs::write(bed.file("bin/kvnode"), binary).expect("written");
        let run = bed.kvctl(UP_FILE);
        assert!(run.exit != 0 && run.stderr.contains("needs glibc 2.999, the machine has 2.34"), "{run}");
    }
}
