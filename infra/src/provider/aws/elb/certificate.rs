//! Imported and requested ACM certificates, identified by their tags.
//!
//! An imported certificate that expires soon is reimported under the same ARN, so its users need no change. The private
//! key is fetched for each import and never cached. ACM renews a requested certificate by itself.

use aws_sdk_acm::types::{
    CertificateDetail, CertificateStatus, CertificateSummary, CertificateType, Filters, KeyAlgorithm, Tag,
    ValidationMethod,
};
use aws_smithy_types::Blob;

use super::certificate_validation;
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::changes::{any_differs, tags_to_repair};
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::rate_limit::unix_time_seconds;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::aws::material::MaterialSource;
use crate::provider::aws::operation::{ResourceContext, needs_setting, none_if_not_found};
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{CLUSTER_TAG, Certificate, DesiredResource, Kind, ROLE_TAG, Spec, Tags};

const DESCRIBE: &str = "acm:DescribeCertificate";
const LIST: &str = "acm:ListCertificates";
const IMPORT: &str = "acm:ImportCertificate";
/// A certificate that expires within this time is reimported.
const RENEWAL_WINDOW_SECONDS: i64 = 30 * 24 * 3600;

/// All key algorithms. Without this filter, ACM lists only RSA keys of up to 2048 bits.
const ALL_KEY_ALGORITHMS: [KeyAlgorithm; 7] = [
    KeyAlgorithm::EcPrime256v1,
    KeyAlgorithm::EcSecp384r1,
    KeyAlgorithm::EcSecp521r1,
    KeyAlgorithm::Rsa1024,
    KeyAlgorithm::Rsa2048,
    KeyAlgorithm::Rsa3072,
    KeyAlgorithm::Rsa4096,
];

/// Returns the ARN and tags of each certificate that has the cluster's tag.
async fn list_tagged(clients: &AwsClients, cluster: &str) -> Result<Vec<(String, Tags)>, CloudFailure> {
    // Without this filter, ACM lists only certificates with RSA keys.
    let filter = Filters::builder().set_key_types(Some(ALL_KEY_ALGORITHMS.to_vec())).build();
    let page = |token| clients.acm.list_certificates().includes(filter.clone()).set_next_token(token).send();
    let all = clients.pages(LIST, page, |response| (response.certificate_summary_list, response.next_token)).await?;

    let mut tagged = Vec::new();
    for arn in all.into_iter().filter(may_belong_to_cluster).filter_map(|summary| summary.certificate_arn) {
        let Some(tags) = read_tags(clients, &arn).await? else { continue };
        if tags.get(CLUSTER_TAG).is_some_and(|tag| tag == cluster) {
            tagged.push((arn, tags));
        }
    }
    Ok(tagged)
}

/// Returns a certificate's tags, or `None` if it was deleted after the listing.
async fn read_tags(clients: &AwsClients, arn: &str) -> Result<Option<Tags>, CloudFailure> {
    let call = || clients.acm.list_tags_for_certificate().certificate_arn(arn).send();
    let response = none_if_not_found(clients.read("acm:ListTagsForCertificate", call).await)?;
    Ok(response.map(|response| from_acm_tags(response.tags())))
}

/// Rules out certificates by their summary, because reading the tags takes one call for each certificate.
fn may_belong_to_cluster(summary: &CertificateSummary) -> bool {
    let has_rsa_key = summary.key_algorithm().is_some_and(|algorithm| algorithm.as_str().starts_with("RSA"));
    match summary.r#type() {
        // kvctl and its Terraform module request only ECDSA keys, while ACM's default is RSA.
        Some(CertificateType::AmazonIssued) => !has_rsa_key,
        Some(CertificateType::Imported) | None => true,
        Some(_) => false,
    }
}

fn is_requested(detail: &CertificateDetail) -> bool {
    detail.r#type() == Some(&CertificateType::AmazonIssued)
}

fn from_acm_tags(tags: &[Tag]) -> Tags {
    let pairs = tags.iter().map(|tag| (tag.key().to_owned(), tag.value().unwrap_or_default().to_owned()));
    pairs.filter(|(key, _)| !key.starts_with("aws:")).collect()
}

fn acm_tags(action: &str, tags: &Tags) -> Result<Vec<Tag>, CloudFailure> {
    let to_tag = |(key, value): (&String, &String)| Tag::builder().key(key).value(value).build();
    let tags: Result<_, _> = tags.iter().map(to_tag).collect();
    tags.map_err(|error| CloudFailure {
        action: action.to_owned(),
        code: "request".to_owned(),
        message: error.to_string(),
        class: FailureClass::Invalid,
    })
}

async fn read_detail(clients: &AwsClients, arn: &str) -> Result<Option<CertificateDetail>, CloudFailure> {
    let call = || clients.acm.describe_certificate().certificate_arn(arn).send();
    match clients.read(DESCRIBE, call).await {
        Ok(response) => Ok(response.certificate),
        Err(failure) if failure.class == FailureClass::Gone => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Returns a certificate's cluster tag, and the ARNs of the resources that use it.
pub(crate) async fn read_owner_and_dependents(
    clients: &AwsClients,
    arn: &str,
) -> Result<(Option<String>, Vec<String>), CloudFailure> {
    let Some(detail) = read_detail(clients, arn).await? else { return Ok((None, Vec::new())) };
    let call = || clients.acm.list_tags_for_certificate().certificate_arn(arn).send();
    let mut tags = from_acm_tags(clients.read("acm:ListTagsForCertificate", call).await?.tags());
    Ok((tags.remove(CLUSTER_TAG), detail.in_use_by.unwrap_or_default()))
}

/// Returns the cluster's certificates. Each is matched by its role tag to a desired certificate, which gives the domain
/// and the validation zone to look for.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = Vec::new();
    for (arn, tags) in list_tagged(clients, scope.cluster).await? {
        // A certificate that was deleted after the listing has no detail.
        let Some(detail) = read_detail(clients, &arn).await? else { continue };
        let desired = desired_with_role(scope, tags.get(ROLE_TAG));
        let desired_domain = desired.map(|desired| desired.domain.as_str());

        let mut found = to_observed(arn, tags, &detail, desired_domain, unix_time_seconds());
        // The zone is reported only if it has ACM's validation record, so that a missing record shows as a difference.
        if let Some(zone) = desired.and_then(|desired| desired.validation_zone.as_ref())
            && certificate_validation::exists(clients, &detail, zone).await?
            && let Spec::Certificate(spec) = &mut found.spec
        {
            spec.validation_zone = Some(zone.clone());
        }
        all.push(found);
    }
    Ok(all)
}

fn desired_with_role<'a>(scope: &'a ObservationScope<'_>, role: Option<&String>) -> Option<&'a Certificate> {
    scope
        .desired_of_kind(Kind::Certificate)
        .find(|resource| Some(&resource.key.role) == role)
        .and_then(desired_certificate)
}

fn desired_certificate(resource: &DesiredResource) -> Option<&Certificate> {
    match &resource.spec {
        Spec::Certificate(certificate) => Some(certificate),
        _ => None,
    }
}

/// Converts a certificate. Its validation zone is left for `observe` to fill in.
fn to_observed(
    arn: String,
    tags: Tags,
    detail: &CertificateDetail,
    desired_domain: Option<&str>,
    now_unix_seconds: i64,
) -> ObservedResource {
    let domain = reported_domain(detail, desired_domain);
    let is_renewed_by_acm = is_requested(detail);
    let ends_soon = !is_renewed_by_acm && expires_soon(detail, now_unix_seconds);
    let spec = Certificate { domain: domain.to_owned(), ends_soon, validation_zone: None };
    let name = tags.get("Name").cloned().unwrap_or_default();

    // `status_of` maps an expired imported certificate to `Pending`. It is reported as ready instead, so that the plan
    // reimports it rather than waiting for it.
    let condition = match status_of(detail) {
        ResourceStatus::Pending { .. } if spec.ends_soon => ResourceStatus::Ready,
        other => other,
    };
    ObservedResource { id: arn, name, tags, spec: Spec::Certificate(spec), condition }
}

/// Returns `desired_domain` if the certificate covers it, or else the domain that ACM reports. ACM may report any of
/// the certificate's names, which would show as a false difference in the plan.
fn reported_domain<'a>(detail: &'a CertificateDetail, desired_domain: Option<&'a str>) -> &'a str {
    let is_covered = |domain: &&str| {
        detail.domain_name() == Some(*domain) || detail.subject_alternative_names().iter().any(|name| name == domain)
    };
    desired_domain.filter(is_covered).or(detail.domain_name()).unwrap_or("none")
}

fn expires_soon(detail: &CertificateDetail, now: i64) -> bool {
    detail.not_after().is_some_and(|end| end.secs().saturating_sub(now) < RENEWAL_WINDOW_SECONDS)
}

fn status_of(detail: &CertificateDetail) -> ResourceStatus {
    let status = detail.status().map_or("unknown", CertificateStatus::as_str);
    match status {
        "ISSUED" => ResourceStatus::Ready,
        "FAILED" | "INACTIVE" | "REVOKED" | "VALIDATION_TIMED_OUT" => ResourceStatus::Failed {
            reason: detail.failure_reason().map_or(status, |reason| reason.as_str()).to_lowercase(),
        },
        // ACM does not renew a certificate that has expired.
        "EXPIRED" if is_requested(detail) => ResourceStatus::Failed { reason: status.to_lowercase() },
        "PENDING_VALIDATION" => ResourceStatus::Pending { state: "pending validation in public DNS".to_owned() },
        _ => ResourceStatus::Pending { state: status.to_lowercase() },
    }
}

/// Imports a new certificate, or reimports the one at `existing_arn`. ACM accepts tags only for a new one. Returns the
/// ARN in ACM's response, if it has one.
async fn import(
    clients: &AwsClients,
    domain: &str,
    existing_arn: Option<&str>,
    tags: Option<Vec<Tag>>,
    material: &dyn MaterialSource,
) -> Result<Option<String>, CloudFailure> {
    let pem = material.certificate(domain).map_err(|error| error.into_failure(IMPORT))?;
    let chain = (!pem.chain_pem.is_empty()).then(|| Blob::new(pem.chain_pem));
    let call = clients
        .acm
        .import_certificate()
        .set_certificate_arn(existing_arn.map(str::to_owned))
        .certificate(Blob::new(pem.certificate_pem))
        .private_key(Blob::new(pem.key_pem.expose()))
        .set_certificate_chain(chain)
        .set_tags(tags);
    let effect = if existing_arn.is_some() { CallEffect::Idempotent } else { CallEffect::Create };
    Ok(clients.call(IMPORT, effect, call.send()).await?.certificate_arn)
}

/// Asks ACM to issue a certificate for `domain`, and returns its ARN.
async fn request(cx: ResourceContext<'_>, domain: &str, token: &str) -> Result<String, CloudFailure> {
    let action = "acm:RequestCertificate";
    let call = cx
        .clients
        .acm
        .request_certificate()
        .domain_name(domain)
        .validation_method(ValidationMethod::Dns)
        .key_algorithm(KeyAlgorithm::EcPrime256v1)
        .idempotency_token(token)
        .set_tags(Some(acm_tags(action, &cx.resource.tags)?));
    let response = cx.clients.call(action, CallEffect::Create, call.send()).await?;
    response.certificate_arn.ok_or_else(|| incomplete_response(action, "ARN", FailureClass::Unknown))
}

pub(crate) async fn create(
    cx: ResourceContext<'_>,
    spec: &Certificate,
    token: &str,
    material: &dyn MaterialSource,
) -> Result<String, CloudFailure> {
    let is_issued_by_acm = spec.validation_zone.is_some();
    if is_issued_by_acm {
        return request(cx, &spec.domain, token).await;
    }
    let tags = acm_tags(IMPORT, &cx.resource.tags)?;
    let existing_arn = None;
    let arn = import(cx.clients, &spec.domain, existing_arn, Some(tags), material).await?;
    arn.ok_or_else(|| incomplete_response(IMPORT, "ARN", FailureClass::Unknown))
}

pub(crate) async fn find(cx: ResourceContext<'_>, _spec: &Certificate) -> Result<Vec<String>, CloudFailure> {
    let Some(cluster) = cx.resource.tags.get(CLUSTER_TAG) else {
        return Ok(Vec::new());
    };
    let tagged = list_tagged(cx.clients, cluster).await?;
    let has_role = |tags: &Tags| tags.get(ROLE_TAG) == Some(&cx.resource.key.role);
    Ok(tagged.into_iter().filter(|(_, tags)| has_role(tags)).map(|(arn, _)| arn).collect())
}

/// Writes the DNS validation record, reimports a certificate that expires soon, and repairs the tags, each if needed.
/// `changes` is `None` for a new certificate. `material` supplies the certificate and key to import.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &Certificate,
    changes: Option<&[FieldDifference]>,
    material: &dyn MaterialSource,
) -> Result<(), CloudFailure> {
    if needs_setting(changes, "validation record")
        && let Some(zone) = &spec.validation_zone
    {
        let detail = read_detail(cx.clients, id).await?;
        certificate_validation::write(cx.clients, detail.as_ref(), zone).await?;
    }

    let mut tags_to_write = tags_to_repair(cx.resource, changes);
    if any_differs(changes, &["ends soon"]) {
        // A reimport cannot carry tags, and some AWS-compatible endpoints drop the old ones, so all are written again.
        let import_tags = None;
        import(cx.clients, &spec.domain, Some(id), import_tags, material).await?;
        tags_to_write.clone_from(&cx.resource.tags);
    }
    add_tags(cx.clients, id, &tags_to_write).await
}

async fn add_tags(clients: &AwsClients, arn: &str, tags: &Tags) -> Result<(), CloudFailure> {
    if tags.is_empty() {
        return Ok(());
    }

    let action = "acm:AddTagsToCertificate";
    let tags = acm_tags(action, tags)?;
    let call = clients.acm.add_tags_to_certificate().certificate_arn(arn).set_tags(Some(tags)).send();
    clients.call(action, CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(read_detail(clients, id).await?.map_or(ResourceStatus::Gone, |detail| status_of(&detail)))
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = clients.acm.delete_certificate().certificate_arn(id).send();
    clients.call("acm:DeleteCertificate", CallEffect::Idempotent, call).await.map(drop)
}

#[cfg(test)]
mod tests {
    use aws_smithy_types::DateTime;

    use super::*;

    const NOW: i64 = 1_800_000_000;

    fn detail(domain: Option<&str>, names: &[&str], end: i64, status: &str) -> CertificateDetail {
        CertificateDetail::builder()
            .set_domain_name(domain.map(str::to_owned))
            .set_subject_alternative_names(Some(names.iter().map(|name| (*name).to_owned()).collect()))
            .not_after(DateTime::from_secs(end))
            .status(status.into())
            .build()
    }

    #[test]
    fn reports_desired_domain_if_certificate_covers_it() {
        for (domain, names, desired, expected) in [
            (Some("lb.example.com"), vec![], Some("lb.example.com"), "lb.example.com"),
            (Some("kvstore"), vec!["lb.example.com"], Some("lb.example.com"), "lb.example.com"),
            (Some("kvstore"), vec!["other.example.com"], Some("lb.example.com"), "kvstore"),
            (Some("kvstore"), vec![], None, "kvstore"),
            (None, vec![], Some("lb.example.com"), "none"),
        ] {
            let detail = detail(domain, &names, NOW + 2 * RENEWAL_WINDOW_SECONDS, "ISSUED");
            let found = to_observed("arn:c".to_owned(), Tags::new(), &detail, desired, NOW);
            assert_eq!(
                found.spec,
                Spec::Certificate(Certificate { domain: expected.to_owned(), ends_soon: false, validation_zone: None })
            );
            assert_eq!(found.condition, ResourceStatus::Ready);
        }
    }

    #[test]
    fn expiring_certificate_is_flagged_and_updatable() {
        for (end, status, ends_soon, ready) in [
            (NOW + RENEWAL_WINDOW_SECONDS, "ISSUED", false, true),
            (NOW + RENEWAL_WINDOW_SECONDS - 1, "ISSUED", true, true),
            (NOW - 1, "EXPIRED", true, true),
            (NOW + 2 * RENEWAL_WINDOW_SECONDS, "PENDING_VALIDATION", false, false),
            (NOW + 2 * RENEWAL_WINDOW_SECONDS, "REVOKED", false, false),
        ] {
            let detail = detail(Some("d"), &[], end, status);
            let found = to_observed("arn:c".to_owned(), Tags::new(), &detail, None, NOW);
            assert_eq!(
                found.spec,
                Spec::Certificate(Certificate { domain: "d".to_owned(), ends_soon, validation_zone: None }),
                "{status}"
            );
            assert_eq!(found.condition == ResourceStatus::Ready, ready, "{status}");
        }
    }

    #[test]
    fn requested_certificate_is_never_reimported_and_fails_when_expired() {
        for (status, expected) in
            [("ISSUED", ResourceStatus::Ready), ("EXPIRED", ResourceStatus::Failed { reason: "expired".to_owned() })]
        {
            let mut detail = detail(Some("d"), &[], NOW, status);
            detail.r#type = Some(CertificateType::AmazonIssued);
            let found = to_observed("arn:c".to_owned(), Tags::new(), &detail, None, NOW);
            assert!(matches!(found.spec, Spec::Certificate(Certificate { ends_soon: false, .. })));
            assert_eq!(found.condition, expected);
        }
    }

    #[test]
    fn skips_requested_rsa_certificates() {
        let of = |kind: Option<CertificateType>| {
            CertificateSummary::builder().set_type(kind).key_algorithm("RSA-2048".into()).build()
        };
        assert!(may_belong_to_cluster(&of(Some(CertificateType::Imported))));
        assert!(may_belong_to_cluster(&of(None)), "an endpoint that does not say");
        assert!(!may_belong_to_cluster(&of(Some(CertificateType::AmazonIssued))));
    }
}
