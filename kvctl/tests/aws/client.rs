//! A minimal AWS client for the emulator: hand-built, unsigned requests, one per connection.
//!
//! It uses neither the SDK nor `infra`, so that kvctl's results are checked independently.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

use crate::xml::{self, XmlElement};

/// The region of all tests.
pub(crate) const REGION: &str = "us-east-1";
/// The emulated account's id.
pub(crate) const ACCOUNT: &str = "123456789012";
/// Timeout of an emulator response. moto's slowest one takes two seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A client for the emulator, or for the proxy in front of it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EmulatorClient {
    pub(crate) address: SocketAddr,
    access_key: &'static str,
    region: &'static str,
}

#[derive(Debug, Clone)]
pub(crate) struct EmulatorResponse {
    pub(crate) status: u16,
    pub(crate) body: String,
}

impl EmulatorResponse {
    /// Returns the error code, or an empty string if the response is not an error.
    pub(crate) fn code(&self) -> String {
        if let Some(root) = xml::parse(&self.body) {
            return root.find("Code").map(|code| code.text.clone()).unwrap_or_default();
        }
        let document: Value = serde_json::from_str(&self.body).unwrap_or_default();
        document["__type"].as_str().unwrap_or_default().rsplit('#').next().unwrap_or_default().to_owned()
    }

    /// Parses the body as XML. Panics if the request failed or the body is invalid.
    pub(crate) fn xml(&self) -> XmlElement {
        assert_eq!(self.status, 200, "{}", self.body);
        xml::parse(&self.body).unwrap_or_else(|| panic!("not XML: {}", self.body))
    }

    /// Parses the body as JSON. Panics if the request failed or the body is invalid.
    pub(crate) fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.body);
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.body))
    }

    /// Returns the text of the first element called `name`. Panics if there is none or the request failed.
    pub(crate) fn value(&self, name: &str) -> String {
        let root = self.xml();
        root.find(name).unwrap_or_else(|| panic!("no {name} in {}", self.body)).text.clone()
    }
}

impl EmulatorClient {
    /// Creates a client with an unrestricted access key.
    pub(crate) fn at(address: SocketAddr) -> Self {
        Self { address, access_key: "administrator", region: REGION }
    }

    pub(crate) const fn in_region(self, region: &'static str) -> Self {
        Self { region, ..self }
    }

    pub(crate) fn ec2(&self, action: &str, parameters: &[(&str, &str)]) -> EmulatorResponse {
        self.query("ec2", "2016-11-15", action, parameters)
    }

    pub(crate) fn elb(&self, action: &str, parameters: &[(&str, &str)]) -> EmulatorResponse {
        self.query("elasticloadbalancing", "2015-12-01", action, parameters)
    }

    pub(crate) fn iam(&self, action: &str, parameters: &[(&str, &str)]) -> EmulatorResponse {
        self.query("iam", "2010-05-08", action, parameters)
    }

    pub(crate) fn cloudwatch(&self, action: &str, parameters: &[(&str, &str)]) -> EmulatorResponse {
        self.query("monitoring", "2010-08-01", action, parameters)
    }

    pub(crate) fn sns(&self, action: &str, parameters: &[(&str, &str)]) -> EmulatorResponse {
        self.query("sns", "2010-03-31", action, parameters)
    }

    fn query(&self, service: &str, version: &str, action: &str, parameters: &[(&str, &str)]) -> EmulatorResponse {
        let mut form = format!("Action={action}&Version={version}");
        for (name, value) in parameters {
            form.push_str(&format!("&{name}={}", percent_encode(value)));
        }
        let kind = "application/x-www-form-urlencoded; charset=utf-8";
        self.send("POST", "/", service, &[("Content-Type", kind)], form.as_bytes())
    }

    /// Calls a JSON-protocol action, such as `AmazonSSM.GetParameter` of `ssm`.
    pub(crate) fn json(&self, service: &str, target: &str, document: &Value) -> EmulatorResponse {
        let headers = [("Content-Type", "application/x-amz-json-1.1"), ("X-Amz-Target", target)];
        self.send("POST", "/", service, &headers, document.to_string().as_bytes())
    }

    /// Calls `GetParameter` with the permissions of an instance's role.
    pub(crate) fn parameter_for(&self, instance: &str, name: &str) -> EmulatorResponse {
        let headers = [("Content-Type", "application/x-amz-json-1.1"), ("X-Amz-Target", "AmazonSSM.GetParameter")];
        let document = serde_json::json!({ "Name": name, "WithDecryption": true });
        self.send_as(instance, "POST", "/", "ssm", &headers, document.to_string().as_bytes())
    }

    /// Calls Route 53 under `/hostedzone`, with `body` wrapped in a `request` element. An empty `request` sends a GET.
    pub(crate) fn route53(&self, path: &str, request: &str, body: &str) -> EmulatorResponse {
        let path = format!("/2013-04-01/hostedzone{path}");
        if request.is_empty() {
            return self.send("GET", &path, "route53", &[], b"");
        }
        let body = format!("<{request} xmlns=\"https://route53.amazonaws.com/doc/2013-04-01/\">{body}</{request}>");
        self.send("POST", &path, "route53", &[("Content-Type", "application/xml")], body.as_bytes())
    }

    pub(crate) fn s3(&self, method: &str, path: &str, body: &str) -> EmulatorResponse {
        self.send(method, path, "s3", &[], body.as_bytes())
    }

    /// Calls S3 with the permissions of an instance's role.
    pub(crate) fn s3_for(&self, instance: &str, method: &str, path: &str) -> EmulatorResponse {
        self.send_as(instance, method, path, "s3", &[], b"")
    }

    /// Changes how the strict emulator behaves; see `emulator/strict/core.py` for the names.
    pub(crate) fn configure(&self, settings: &Value) {
        let reply = self.send("POST", "/strict/settings", "ec2", &[], settings.to_string().as_bytes());
        assert_eq!(reply.status, 200, "{}", reply.body);
    }

    pub(crate) fn settings(&self) -> Value {
        self.send("GET", "/strict/settings", "ec2", &[], b"").json()
    }

    /// From now on, requests signed with `access_key` may do only what the IAM policy allows.
    pub(crate) fn enforce(&self, access_key: &str, policy: &Value) {
        self.configure(&serde_json::json!({ "policies": { access_key: policy } }));
    }

    /// Returns the permissions denied since the last reset, as `ACTION on resource: ARN`.
    pub(crate) fn denied(&self) -> BTreeSet<String> {
        serde_json::from_value(self.send("GET", "/strict/denied", "ec2", &[], b"").json()).expect("a list of strings")
    }

    /// Makes the account one that people already use; see `emulator/strict/neighbours.py`.
    pub(crate) fn add_neighbours(&self) {
        self.send("POST", "/strict/neighbours", "ec2", &[], b"{}").json();
    }

    /// Describes each change to the neighbours since they were added.
    pub(crate) fn changed_neighbours(&self) -> Vec<String> {
        serde_json::from_value(self.send("GET", "/strict/neighbours", "ec2", &[], b"").json()).expect("strings")
    }

    /// Describes the load balancer of the default cluster.
    pub(crate) fn cluster_balancer(&self) -> EmulatorResponse {
        self.elb("DescribeLoadBalancers", &[("Names.member.1", "kvstore-dev-alb")])
    }

    /// Returns a copy that uses another access key.
    pub(crate) fn signing_as(self, access_key: &'static str) -> Self {
        Self { access_key, ..self }
    }

    /// Starts a fake machine in the given directory for each running instance; see `emulator/strict/stand_ins.py`.
    pub(crate) fn boot(&self, dir: &str) {
        let document = serde_json::json!({ "folder": dir });
        let reply = self.send("POST", "/strict/boot", "ec2", &[], document.to_string().as_bytes());
        assert_eq!(reply.status, 200, "{}", reply.body);
    }

    /// Clears all resources and settings.
    pub(crate) fn reset(&self) {
        let reply = self.send("POST", "/strict/reset", "ec2", &[], b"");
        assert_eq!(reply.status, 200, "{}", reply.body);
    }

    fn send(&self, method: &str, path: &str, service: &str, headers: &[(&str, &str)], body: &[u8]) -> EmulatorResponse {
        self.send_as(self.access_key, method, path, service, headers, body)
    }

    fn send_as(
        &self,
        key: &str,
        method: &str,
        path: &str,
        service: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> EmulatorResponse {
        let region = self.region;
        let exchange = || -> std::io::Result<Vec<u8>> {
            let mut stream = TcpStream::connect(self.address)?;
            stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
            let mut head = format!("{method} {path} HTTP/1.0\r\nHost: {}\r\n", self.address);
            head.push_str(&format!(
                "Authorization: AWS4-HMAC-SHA256 Credential={key}/20260101/{region}/{service}/aws4_request, \
                 SignedHeaders=host, Signature=0\r\n"
            ));
            for (name, value) in headers {
                head.push_str(&format!("{name}: {value}\r\n"));
            }
            head.push_str(&format!("Content-Length: {}\r\n\r\n", body.len()));
            stream.write_all(head.as_bytes())?;
            stream.write_all(body)?;
            let mut response = Vec::new();
            stream.read_to_end(&mut response)?;
            Ok(response)
        };
        let response = exchange().unwrap_or_else(|error| panic!("{method} {path} at {}: {error}", self.address));
        let text = String::from_utf8_lossy(&response);
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
        EmulatorResponse { status, body: body.to_owned() }
    }
}

fn percent_encode(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => encoded.push(char::from(byte)),
            _ => encoded.push_str(&format!("%{byte:02X}")),
        }
    }
    encoded
}
