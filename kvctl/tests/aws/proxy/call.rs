//! Classifies AWS requests, and builds error responses in each service's format.

use super::message::{ProxyRequest, ProxyResponse};

/// A call that the proxy recorded.
#[derive(Debug, Clone)]
pub(crate) struct RecordedCall {
    /// The zero-based position in the call log.
    pub(crate) index: usize,
    /// The action, prefixed with `DryRun:` for a dry run. S3 calls use method and target: `PUT bucket?versioning`.
    pub(crate) action: String,
    /// The access key that signed the call.
    pub(crate) access_key: String,
    /// The region for which the call was signed.
    pub(crate) region: String,
    /// The form-encoded body for services such as EC2; otherwise empty.
    pub(crate) form: String,
    /// Whether the call may change anything. Dry runs do not.
    pub(crate) mutating: bool,
    /// Whether the call runs the script of the nodes' jobs.
    pub(crate) installs_jobs: bool,
    /// Whether the call is for the summary of the cluster's state.
    pub(crate) is_of_summary: bool,
    /// Arrival and completion times, in microseconds since the proxy was started or reset.
    pub(crate) began: u64,
    pub(crate) ended: Option<u64>,
    /// The response status. `None` while the call is in flight, or if the response was dropped.
    pub(crate) status: Option<u16>,
}

/// Returns one part of the credential scope, which consists of key, date, region and service.
fn credential_scope_part(request: &ProxyRequest, part: usize) -> Option<&str> {
    request.header("authorization")?.split("Credential=").nth(1)?.split('/').nth(part)
}

/// Returns the service named in the request's signature.
pub(crate) fn service(request: &ProxyRequest) -> String {
    credential_scope_part(request, 3).unwrap_or("s3").to_owned()
}

pub(crate) fn access_key(request: &ProxyRequest) -> String {
    credential_scope_part(request, 0).unwrap_or_default().to_owned()
}

pub(crate) fn region(request: &ProxyRequest) -> String {
    credential_scope_part(request, 2).unwrap_or_default().to_owned()
}

pub(crate) fn form_body(request: &ProxyRequest) -> String {
    parameter(request, "Action").map(|_| String::from_utf8_lossy(&request.body).into_owned()).unwrap_or_default()
}

/// Returns the action of a request in the CBOR protocol, which CloudWatch uses.
fn cbor_action(request: &ProxyRequest) -> Option<&str> {
    request.header("smithy-protocol").and(request.target.rsplit('/').next())
}

pub(crate) fn action(request: &ProxyRequest) -> String {
    if let Some(target) = request.header("x-amz-target").or(cbor_action(request)) {
        return target.rsplit('.').next().unwrap_or(target).to_owned();
    }
    match parameter(request, "Action") {
        Some(action) if is_dry_run(request) => format!("DryRun:{action}"),
        Some(action) => action,
        None => s3_action(&request.method, &request.target),
    }
}

fn s3_action(method: &str, target: &str) -> String {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let what = match path.trim_matches('/').split_once('/') {
        _ if path == "/" => "service",
        Some(_) => "object",
        None => "bucket",
    };
    let names: Vec<&str> = query.split('&').filter_map(|pair| pair.split('=').next()).collect();
    match names.into_iter().find(|name| !name.is_empty() && *name != "x-id") {
        Some(name) => format!("{method} {what}?{name}"),
        None => format!("{method} {what}"),
    }
}

/// Returns a form parameter without percent-decoding, which names and ids do not need.
pub(crate) fn parameter(request: &ProxyRequest, name: &str) -> Option<String> {
    let form = std::str::from_utf8(&request.body).ok()?;
    let pair = form.split('&').find(|pair| pair.split('=').next() == Some(name))?;
    pair.split_once('=').map(|(_, value)| value.to_owned())
}

fn is_dry_run(request: &ProxyRequest) -> bool {
    parameter(request, "DryRun").as_deref() == Some("true")
}

pub(crate) fn is_mutating(request: &ProxyRequest, action: &str) -> bool {
    if is_dry_run(request) {
        return false;
    }
    if request.header("x-amz-target").or(cbor_action(request)).is_none() && parameter(request, "Action").is_none() {
        return !matches!(request.method.as_str(), "GET" | "HEAD");
    }
    !["Describe", "Get", "List", "Filter", "Lookup"].iter().any(|prefix| action.starts_with(prefix))
}

pub(crate) fn installs_jobs(request: &ProxyRequest, action: &str) -> bool {
    action == "SendCommand" && String::from_utf8_lossy(&request.body).contains("KVCTL_SHA256")
}

/// Builds an error response in the format of the request's service.
pub(crate) fn error_response(request: &ProxyRequest, status: u16, code: &str, message: &str) -> ProxyResponse {
    let error = format!("<Code>{code}</Code><Message>{message}</Message>");
    let (kind, body) = match service(request).as_str() {
        _ if request.header("x-amz-target").is_some() => {
            let document = serde_json::json!({ "__type": code, "message": message });
            ("application/x-amz-json-1.1", document.to_string())
        }
        "ec2" => {
            let errors = format!("<Errors><Error>{error}</Error></Errors>");
            ("text/xml", format!("<Response>{errors}<RequestID>p</RequestID></Response>"))
        }
        "s3" => ("application/xml", format!("<Error>{error}<RequestId>p</RequestId></Error>")),
        _ => {
            let error = format!("<Error><Type>Sender</Type>{error}</Error>");
            ("text/xml", format!("<ErrorResponse>{error}<RequestId>p</RequestId></ErrorResponse>"))
        }
    };
    ProxyResponse { status, headers: vec![("Content-Type".to_owned(), kind.to_owned())], body: body.into_bytes() }
}

/// Builds an HTML error page, such as an intermediate load balancer would send.
pub(crate) fn html_error() -> ProxyResponse {
    let body = "<html><head><title>500</title></head><body><h1>Internal Server Error<br></h1></body>";
    let headers = vec![("Content-Type".to_owned(), "text/html".to_owned())];
    ProxyResponse { status: 500, headers, body: body.as_bytes().to_vec() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: &str, target: &str, header: (&str, &str), body: &str) -> ProxyRequest {
        let headers = vec![(header.0.to_owned(), header.1.to_owned())];
        ProxyRequest { method: method.to_owned(), target: target.to_owned(), headers, body: body.as_bytes().to_vec() }
    }

    #[test]
    fn requests_are_classified_by_action_and_mutation() {
        let ec2 = ("Authorization", "AWS4-HMAC-SHA256 Credential=a/20260101/us-east-1/ec2/aws4_request, S=1");
        let none = ("x-other", "");
        for (request, name, changes) in [
            (request("POST", "/", ec2, "Action=CreateVpc&Version=1"), "CreateVpc", true),
            (request("POST", "/", ec2, "Version=1&Action=DescribeVpcs"), "DescribeVpcs", false),
            (request("POST", "/", ec2, "Action=CreateVpc&DryRun=true"), "DryRun:CreateVpc", false),
            (request("POST", "/", ("X-Amz-Target", "AmazonSSM.PutParameter"), "{}"), "PutParameter", true),
            (request("POST", "/", ("X-Amz-Target", "AmazonSSM.GetParameter"), "{}"), "GetParameter", false),
            (request("PUT", "/bucket/", none, ""), "PUT bucket", true),
            (request("PUT", "/bucket?versioning", none, ""), "PUT bucket?versioning", true),
            (request("HEAD", "/bucket/a/b", none, ""), "HEAD object", false),
            (request("PUT", "/bucket/a/b?x-id=PutObject", none, ""), "PUT object", true),
            (request("GET", "/?x-id=ListBuckets", none, ""), "GET service", false),
        ] {
            assert_eq!((action(&request).as_str(), is_mutating(&request, &action(&request))), (name, changes));
        }
        assert_eq!(service(&request("POST", "/", ec2, "")), "ec2");
    }

    #[test]
    fn error_response_uses_service_format() {
        let scope = |service: &str| format!("X Credential=a/1/us-east-1/{service}/aws4_request");
        for (service, start) in [("ec2", "<Response>"), ("iam", "<ErrorResponse>"), ("s3", "<Error>")] {
            let request = request("POST", "/", ("authorization", &scope(service)), "");
            let body = error_response(&request, 400, "Code", "words").body;
            assert!(String::from_utf8_lossy(&body).starts_with(start), "{service}");
        }
        let json = request("POST", "/", ("x-amz-target", "AmazonSSM.PutParameter"), "");
        assert_eq!(error_response(&json, 400, "Code", "words").body, br#"{"__type":"Code","message":"words"}"#);
    }
}
