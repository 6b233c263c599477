//! The Route 53 record by which ACM issues and renews a requested certificate.
//!
//! All of an account's certificates for one name share the record, in every region. So it is never deleted: that could
//! stop the renewal of a certificate that does not belong to the cluster.

use aws_sdk_acm::types::CertificateDetail;
use aws_sdk_route53::types::{ChangeAction, ResourceRecord, ResourceRecordSet, RrType};

use super::alias::{build_failure, change_record, find_record};
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::operation::not_visible_yet;
use crate::resource::Alias;

const TTL_SECONDS: i64 = 300;

/// Returns the record's name and value, which ACM reports a few seconds after the request.
fn required_record<'a>(certificate: &'a CertificateDetail, zone: &str) -> Option<(Alias, &'a str)> {
    let record = certificate.domain_validation_options().iter().find_map(|option| option.resource_record())?;
    Some((Alias { zone: zone.to_owned(), name: record.name().trim_end_matches('.').to_owned() }, record.value()))
}

/// Returns whether `zone` has the certificate's validation record.
pub(super) async fn exists(
    clients: &AwsClients,
    certificate: &CertificateDetail,
    zone: &str,
) -> Result<bool, CloudFailure> {
    let Some((zone_and_name, value)) = required_record(certificate, zone) else { return Ok(false) };
    let Some(record) = find_record(clients, &zone_and_name).await? else { return Ok(false) };
    Ok(record.resource_records().iter().any(|entry| Alias::same_host(entry.value(), value)))
}

/// Writes the validation record. `certificate` is `None` while a new certificate is not visible.
pub(super) async fn write(
    clients: &AwsClients,
    certificate: Option<&CertificateDetail>,
    zone: &str,
) -> Result<(), CloudFailure> {
    let Some((zone_and_name, value)) = certificate.and_then(|certificate| required_record(certificate, zone)) else {
        return Err(not_visible_yet("acm:DescribeCertificate", "the certificate's validation record"));
    };
    let value = ResourceRecord::builder().value(value).build().map_err(build_failure)?;
    let record = ResourceRecordSet::builder()
        .name(&zone_and_name.name)
        .r#type(RrType::Cname)
        .ttl(TTL_SECONDS)
        .resource_records(value)
        .build()
        .map_err(build_failure)?;
    change_record(clients, &zone_and_name, ChangeAction::Upsert, record).await
}
