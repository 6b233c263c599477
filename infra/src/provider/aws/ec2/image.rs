//! Looks up machine images, by AMI id or by the SSM parameter that holds one.
//!
//! A lookup by id also finds deprecated images, which a filter would miss.

use aws_sdk_ec2::types::Image;
use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;

use super::tags::incomplete_response;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::rate_limit::unix_time_seconds;
use crate::provider::aws::operation::none_if_not_found;
use crate::provider::{CloudFailure, FailureClass};

const SECONDS_PER_DAY: i64 = 24 * 60 * 60;

/// The identity and age of an AMI.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageSummary {
    pub id: String,
    pub name: String,
    /// Whole days since the image was created, if EC2 reports that.
    pub age_days: Option<i64>,
}

/// Describes an image, if it exists.
///
/// # Errors
/// A read failed.
pub async fn describe_image(clients: &AwsClients, image: &str) -> Result<Option<ImageSummary>, CloudFailure> {
    Ok(look_up_image(clients, image).await?.and_then(|image| {
        let created = image.creation_date().and_then(|date| DateTime::from_str(date, Format::DateTime).ok());
        let age_days = created.map(|created| (unix_time_seconds() - created.secs()) / SECONDS_PER_DAY);
        Some(ImageSummary { id: image.image_id?, name: image.name.unwrap_or_default(), age_days })
    }))
}

/// Returns the image for an AMI id or public SSM parameter, if it exists.
pub(crate) async fn look_up_image(clients: &AwsClients, id_or_parameter: &str) -> Result<Option<Image>, CloudFailure> {
    let Some(id) = resolve_image_id(clients, id_or_parameter).await? else { return Ok(None) };

    let response = clients.read("ec2:DescribeImages", || clients.ec2.describe_images().image_ids(&id).send()).await;
    let is_no_such_image =
        |failure: &CloudFailure| failure.class == FailureClass::Gone || failure.code.starts_with("InvalidAMIID");
    match response {
        Ok(response) => Ok(response.images.unwrap_or_default().into_iter().next()),
        Err(failure) if is_no_such_image(&failure) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Returns an AMI id as it is, or reads it from the SSM parameter. Returns `None` if the parameter does not exist.
async fn resolve_image_id(clients: &AwsClients, id_or_parameter: &str) -> Result<Option<String>, CloudFailure> {
    let is_parameter_name = id_or_parameter.starts_with('/');
    if !is_parameter_name {
        return Ok(Some(id_or_parameter.to_owned()));
    }

    let action = "ssm:GetParameter";
    let call = || clients.ssm.get_parameter().name(id_or_parameter).send();
    let Some(response) = none_if_not_found(clients.read(action, call).await)? else { return Ok(None) };
    let value = response.parameter.and_then(|parameter| parameter.value);
    let id = value.ok_or_else(|| incomplete_response(action, "value", FailureClass::Invalid))?;
    Ok(Some(id))
}
