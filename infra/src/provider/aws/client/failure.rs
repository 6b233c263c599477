//! Classifies SDK errors.
//!
//! The table is based on the services' documented error codes and their reported behaviour. Unlisted codes are
//! classified by HTTP status and by the call's side effect. Nothing is retried here.

use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;

use crate::provider::{CloudFailure, FailureClass, PENDING_VERIFICATION};

/// The side effect of a call, which determines whether it can be retried after a lost response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallEffect {
    /// The call has no side effect.
    Read,
    /// Safe to repeat, like setting attributes or tags, or deleting.
    Idempotent,
    /// Repeating the call could create a duplicate resource.
    Create,
}

impl CallEffect {
    /// Returns the failure class for a call whose outcome is unknown.
    const fn unknown_outcome_class(self) -> FailureClass {
        match self {
            Self::Read | Self::Idempotent => FailureClass::Transient,
            Self::Create => FailureClass::Unknown,
        }
    }
}

/// Converts an SDK error to a classified failure.
pub(crate) fn from_sdk_error<E>(action: &str, effect: CallEffect, error: &SdkError<E, HttpResponse>) -> CloudFailure
where
    E: ProvideErrorMetadata + std::error::Error + 'static,
{
    let failure = |code: &str, message: String, class| CloudFailure {
        action: action.to_owned(),
        code: code.to_owned(),
        message,
        class,
    };
    let unreadable_response = |status: u16, class| {
        failure("unreadable answer", format!("HTTP status {status}: {}", format_causes(error)), class)
    };

    match error {
        SdkError::ServiceError(service) => {
            let status = service.raw().status().as_u16();
            let Some(code) = service.err().code() else {
                return unreadable_response(status, classify_without_code(status, effect));
            };
            let message = service.err().message().unwrap_or("no message");
            failure(code, message.to_owned(), classify(code, message, status, effect))
        }
        SdkError::ResponseError(response) => {
            unreadable_response(response.raw().status().as_u16(), effect.unknown_outcome_class())
        }
        SdkError::TimeoutError(_) => failure("timeout", format_causes(error), effect.unknown_outcome_class()),
        // The connector refused to send the request, as it does for a remote host when restricted to loopback.
        SdkError::DispatchFailure(dispatch) if dispatch.is_user() => {
            failure("refused", format_causes(error), FailureClass::Invalid)
        }
        SdkError::DispatchFailure(dispatch) if dispatch.is_io() || dispatch.is_timeout() => {
            failure("connection", format_causes(error), effect.unknown_outcome_class())
        }
        // Only the error's text reveals a missing profile, missing credentials or an expired session.
        _ if format_causes(error).to_lowercase().contains("credentials") => {
            failure("credentials", format_causes(error), FailureClass::Credentials)
        }
        SdkError::ConstructionFailure(_) => failure("request", format_causes(error), FailureClass::Invalid),
        _ => failure("dispatch", format_causes(error), effect.unknown_outcome_class()),
    }
}

/// Classifies a response without an error code, such as a proxy's error page, a `HEAD` response or unexpected XML.
fn classify_without_code(status: u16, effect: CallEffect) -> FailureClass {
    match status {
        // The call succeeded, but its response is unreadable.
        200..=299 => effect.unknown_outcome_class(),
        _ => classify("", "", status, effect),
    }
}

/// Joins the error's causes into one line, or formats the error itself if it has none.
pub(super) fn format_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut parts: Vec<String> = Vec::new();
    let mut next = error.source();
    while let Some(cause) = next {
        let text = cause.to_string();
        let repeats_previous_cause = parts.last() == Some(&text);
        if !repeats_previous_cause {
            parts.push(text);
        }
        next = cause.source();
    }
    if parts.is_empty() { error.to_string() } else { parts.join(": ") }
}

/// Maps an AWS error code to its failure class.
#[must_use]
pub(crate) fn classify(code: &str, message: &str, status: u16, effect: CallEffect) -> FailureClass {
    if let Some(class) = classify_by_code(code, message) {
        return class;
    }
    match status {
        429 => FailureClass::Throttled,
        // After an unlisted server error, the call may or may not have been applied.
        500..=599 => effect.unknown_outcome_class(),
        401 | 403 => FailureClass::Denied,
        _ if code.ends_with("NotFound") || code.contains(".NotFound") => FailureClass::Gone,
        404 => FailureClass::Gone,
        _ => FailureClass::Invalid,
    }
}

fn classify_by_code(code: &str, message: &str) -> Option<FailureClass> {
    if let Some(class) = classify_by_message(code, message) {
        return Some(class);
    }
    CODES_BY_CLASS.iter().find(|(_, codes)| codes.contains(&code)).map(|(class, _)| *class)
}

/// Recognises the errors that end once an earlier change has taken effect. Most have an ambiguous code, so their
/// message decides. Returns `None` for any other error.
fn classify_by_message(code: &str, message: &str) -> Option<FailureClass> {
    match code {
        // EC2 reports a permission error for an address whose NAT gateway is still being deleted.
        "AuthFailure" if message.contains("permission to access the specified resource") => Some(FailureClass::InUse),
        // A volume cannot be attached while it grows.
        "OperationNotPermitted" if message.contains("modification state") => Some(FailureClass::InUse),
        // A new instance profile takes 10 to 60 seconds to propagate to EC2.
        "InvalidParameterValue" if message.contains("Invalid IAM Instance Profile") => Some(FailureClass::NotYet),
        // The profile has propagated, but its role has not.
        "InvalidParameterValue" if message.contains("has no associated IAM Roles") => Some(FailureClass::NotYet),
        // SNS still holds the tags of a topic of this name that was just deleted, or is changing them.
        "StaleTag" | "ConcurrentAccess" => Some(FailureClass::NotYet),
        // AWS validates a new account at its first launch in a region, which usually takes minutes.
        PENDING_VERIFICATION => Some(FailureClass::NotYet),
        // A new flow log role has not propagated yet.
        "InvalidParameter" if message.contains("Unable to assume") => Some(FailureClass::NotYet),
        // The load balancer service does not see a newly attached internet gateway yet.
        "InvalidSubnet" if message.contains("has no internet gateway") => Some(FailureClass::NotYet),
        _ => None,
    }
}

/// The error codes of each class. `InternalError` and similar codes are omitted, because their outcome is unknown.
const CODES_BY_CLASS: [(FailureClass, &[&str]); 10] = [
    // An earlier attempt with this token was accepted, and an input outside the plan has changed since, such as the AMI
    // behind a public parameter. Look for the resource that it created.
    (FailureClass::Unknown, &["IdempotentParameterMismatch"]),
    (
        FailureClass::Throttled,
        &[
            "RequestLimitExceeded",
            "Throttled",
            "Throttling",
            "ThrottlingException",
            "ThrottledException",
            "TooManyRequestsException",
            "RequestThrottled",
            "EC2ThrottledException",
            "SlowDown",
            "PriorRequestNotComplete",
            "TooManyUpdates",
        ],
    ),
    (
        FailureClass::Credentials,
        &[
            "AuthFailure",
            "ExpiredToken",
            "ExpiredTokenException",
            "RequestExpired",
            "InvalidClientTokenId",
            "SignatureDoesNotMatch",
            "UnrecognizedClientException",
            "InvalidAccessKeyId",
            "IncompleteSignature",
            "MissingAuthenticationToken",
            "TokenRefreshRequired",
            "OptInRequired",
            "RequestTimeTooSkewed",
            "InvalidSignatureException",
            "IncompleteSignatureException",
            "MissingAuthenticationTokenException",
            "InvalidToken",
        ],
    ),
    (
        FailureClass::Denied,
        &["UnauthorizedOperation", "AccessDenied", "AccessDeniedException", "NotAuthorized", "Forbidden"],
    ),
    (
        FailureClass::InUse,
        &[
            "DependencyViolation",
            "ResourceInUse",
            "ResourceInUseException",
            "InvalidIPAddress.InUse",
            "VolumeInUse",
            "InvalidNetworkInterface.InUse",
            "DeleteConflict",
            "Resource.AlreadyAssociated",
            "BucketNotEmpty",
            "InvalidGroup.InUse",
            "IncorrectState",
            "IncorrectModificationState",
            "IncorrectInstanceState",
            "InvalidStateTransition",
            "OperationInProgress",
            "ConcurrentModification",
            "ConcurrentModificationException",
            "ConflictException",
            "OperationAborted",
            "OperationAbortedException",
            "AssociationInProgress",
        ],
    ),
    (
        FailureClass::Exists,
        &[
            "InvalidGroup.Duplicate",
            "InvalidPermission.Duplicate",
            "RouteAlreadyExists",
            "NetworkAclEntryAlreadyExists",
            "EntityAlreadyExists",
            "EntityAlreadyExistsException",
            "ResourceAlreadyExistsException",
            "FlowLogAlreadyExists",
            "DuplicateLoadBalancerName",
            "DuplicateListener",
            "DuplicateTargetGroupName",
            "PriorityInUse",
            "BucketAlreadyOwnedByYou",
            "ParameterAlreadyExists",
        ],
    ),
    (
        FailureClass::Quota,
        &[
            "VpcLimitExceeded",
            "AddressLimitExceeded",
            "NatGatewayLimitExceeded",
            "RulesPerSecurityGroupLimitExceeded",
            "SecurityGroupLimitExceeded",
            "SubnetLimitExceeded",
            "InternetGatewayLimitExceeded",
            "RouteTableLimitExceeded",
            "RouteLimitExceeded",
            "NetworkAclLimitExceeded",
            "NetworkAclEntryLimitExceeded",
            "InstanceLimitExceeded",
            "VcpuLimitExceeded",
            "VolumeLimitExceeded",
            "TooManyLoadBalancers",
            "TooManyTargetGroups",
            "TooManyListeners",
            "TooManyRules",
            "LimitExceeded",
            "LimitExceededException",
            "ParameterLimitExceeded",
            "TooManyBuckets",
            "ServiceQuotaExceededException",
            "VpcEndpointLimitExceeded",
            "FlowLogLimitExceeded",
        ],
    ),
    (
        FailureClass::Capacity,
        &[
            "InsufficientInstanceCapacity",
            "InsufficientHostCapacity",
            "InsufficientFreeAddressesInSubnet",
            "InsufficientAddressCapacity",
            "InsufficientVolumeCapacity",
            "Unsupported",
        ],
    ),
    (FailureClass::Transient, &["Unavailable", "ServiceUnavailable", "ServiceUnavailableException"]),
    (
        FailureClass::Gone,
        &[
            "NoSuchEntity",
            "NoSuchEntityException",
            "NoSuchBucket",
            "NoSuchKey",
            "InvalidNatGatewayID",
            "ResourceNotFoundException",
            "NoSuchResourceException",
        ],
    ),
];

#[cfg(test)]
mod tests {
    use aws_smithy_types::body::SdkBody;
    use aws_smithy_types::error::ErrorMetadata;

    use super::*;

    #[test]
    fn classifies_responses_without_code() {
        for (status, effect, class) in [
            (200, CallEffect::Create, FailureClass::Unknown),
            (200, CallEffect::Read, FailureClass::Transient),
            (502, CallEffect::Create, FailureClass::Unknown),
            (503, CallEffect::Read, FailureClass::Transient),
            (403, CallEffect::Read, FailureClass::Denied),
            (404, CallEffect::Read, FailureClass::Gone),
            (400, CallEffect::Read, FailureClass::Invalid),
        ] {
            let response = HttpResponse::new(status.try_into().unwrap(), SdkBody::empty());
            let error = SdkError::service_error(ErrorMetadata::builder().build(), response);
            let failure = from_sdk_error("s3:GetBucketVersioning", effect, &error);
            assert_eq!((failure.code.as_str(), failure.class), ("unreadable answer", class), "{status} {effect:?}");
        }
    }

    #[test]
    fn classifies_error_codes() {
        let table = [
            ("RequestLimitExceeded", "", 503, CallEffect::Create, FailureClass::Throttled),
            ("Throttling", "Rate exceeded", 400, CallEffect::Read, FailureClass::Throttled),
            (
                "AuthFailure",
                "You do not have permission to access the specified resource.",
                400,
                CallEffect::Idempotent,
                FailureClass::InUse,
            ),
            (
                "AuthFailure",
                "AWS was not able to validate the provided access credentials",
                401,
                CallEffect::Read,
                FailureClass::Credentials,
            ),
            ("ExpiredToken", "", 403, CallEffect::Create, FailureClass::Credentials),
            ("UnauthorizedOperation", "", 403, CallEffect::Create, FailureClass::Denied),
            ("DependencyViolation", "", 400, CallEffect::Idempotent, FailureClass::InUse),
            ("InvalidVpcID.NotFound", "", 400, CallEffect::Read, FailureClass::Gone),
            ("NatGatewayNotFound", "", 400, CallEffect::Read, FailureClass::Gone),
            ("NoSuchBucket", "", 404, CallEffect::Read, FailureClass::Gone),
            ("ResourceNotFoundException", "", 400, CallEffect::Read, FailureClass::Gone),
            ("InternalError", "", 500, CallEffect::Create, FailureClass::Unknown),
            ("InternalError", "", 500, CallEffect::Read, FailureClass::Transient),
            (
                "InvalidParameterValue",
                "Invalid IAM Instance Profile name",
                400,
                CallEffect::Create,
                FailureClass::NotYet,
            ),
            (
                "InvalidParameterValue",
                "Value (p) for parameter iamInstanceProfile.name is invalid. IAM Instance Profile \"p\" has no associated \
                 IAM Roles",
                400,
                CallEffect::Create,
                FailureClass::NotYet,
            ),
            (
                "InvalidParameterValue",
                "Value (x) for parameter y is invalid",
                400,
                CallEffect::Create,
                FailureClass::Invalid,
            ),
            ("VpcLimitExceeded", "", 400, CallEffect::Create, FailureClass::Quota),
            ("InsufficientInstanceCapacity", "", 500, CallEffect::Create, FailureClass::Capacity),
            ("IdempotentParameterMismatch", "", 400, CallEffect::Create, FailureClass::Unknown),
            ("InvalidSignatureException", "Signature expired", 400, CallEffect::Create, FailureClass::Credentials),
            ("InvalidParameter", "Unable to assume given IAM role", 400, CallEffect::Create, FailureClass::NotYet),
            ("InvalidParameter", "Value (x) is invalid", 400, CallEffect::Create, FailureClass::Invalid),
            ("InvalidSubnet", "VPC vpc-1 has no internet gateway", 400, CallEffect::Create, FailureClass::NotYet),
            ("SomethingNew", "", 400, CallEffect::Create, FailureClass::Invalid),
        ];
        for (code, message, status, effect, class) in table {
            assert_eq!(classify(code, message, status, effect), class, "{code} {message}");
        }
    }
}
