//! Authorises requests to the dashboard server. It is pure, except for the secrets generated at its start.
//!
//! Only the browser that opened the printed link gets the cookie. `SameSite=Strict` keeps other sites from using it,
//! and the `Host` check stops DNS rebinding. Only a fixed list of reads is allowed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::{HeaderMap, Method, Request, StatusCode, header};
use kvnode_api::key_text;

/// The allowed `Host` names. Any port is accepted, so that `ssh -L` works.
const LOOPBACK_HOSTS: [&str; 3] = ["127.0.0.1", "localhost", "[::1]"];
/// The sign-in link's lifetime. It is short because the link stays in the terminal's history.
const LINK_LIFETIME: Duration = Duration::from_secs(300);
const KEY_PATH_PREFIX: &str = "/v1/kv/";

/// Authorises dashboard requests.
#[derive(Debug)]
pub(super) struct DashboardAuth {
    port: u16,
    /// The single-use secret in the sign-in link.
    ticket: String,
    ticket_used: AtomicBool,
    /// The secret in the cookie.
    cookie_secret: String,
}

/// An authorised request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DashboardRoute {
    /// Sets the cookie and redirects to the dashboard.
    SignIn {
        cookie: String,
    },
    /// A static file of the dashboard, by its path.
    File(String),
    /// Every node's view of the cluster and its metrics.
    Observations,
    /// A request for every node's request load in the last hour.
    Loads,
    Cluster,
    Nodes,
    Ring,
    RingHistory,
    Partitions,
    /// A request for the replicas of this key.
    Explain(Vec<u8>),
}

/// The status and message of a rejected request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RejectedRequest {
    pub(super) status: StatusCode,
    pub(super) why: &'static str,
}

const WRONG_HOST: RejectedRequest =
    reject_request(StatusCode::MISDIRECTED_REQUEST, "the dashboard is served only to 127.0.0.1 and localhost");
const ONLY_GET: RejectedRequest =
    reject_request(StatusCode::METHOD_NOT_ALLOWED, "the dashboard is read-only; only GET is allowed");
const NO_COOKIE: RejectedRequest = reject_request(
    StatusCode::FORBIDDEN,
    "this browser is not signed in; the link works only once, within five minutes. For a new link, run: kvctl \
     dashboard",
);
const UNKNOWN_PATH: RejectedRequest = reject_request(StatusCode::NOT_FOUND, "the dashboard does not use this path");

const fn reject_request(status: StatusCode, why: &'static str) -> RejectedRequest {
    RejectedRequest { status, why }
}

impl DashboardAuth {
    pub(super) fn new(port: u16) -> Self {
        Self { port, ticket: random_secret(), ticket_used: AtomicBool::new(false), cookie_secret: random_secret() }
    }

    /// Returns the sign-in link to open in a browser.
    pub(super) fn link(&self) -> String {
        format!("http://127.0.0.1:{}/?once={}", self.port, self.ticket)
    }

    /// Authorises a request by its cookie, or at `/` by the one-time ticket in the printed link. `age` is the time
    /// since that link was created.
    pub(super) fn authorize<B>(&self, request: &Request<B>, age: Duration) -> Result<DashboardRoute, RejectedRequest> {
        let uri = request.uri();
        let headers = request.headers();
        if !has_loopback_host(headers) {
            return Err(WRONG_HOST);
        }
        if request.method() != Method::GET {
            return Err(ONLY_GET);
        }

        let cookie = format!("kvctl-{}={}", self.port, self.cookie_secret);
        let is_signed_in = has_cookie(headers, &cookie);
        if uri.path() == "/" {
            if is_signed_in || self.redeem_ticket(uri.query(), age) {
                return Ok(DashboardRoute::SignIn { cookie });
            }
            return Err(NO_COOKIE);
        }
        if !is_signed_in {
            return Err(NO_COOKIE);
        }
        route(uri.path(), uri.query()).ok_or(UNKNOWN_PATH)
    }

    /// Uses up the ticket, the secret in the printed link. Returns false if `query` lacks it, or it is expired or used.
    fn redeem_ticket(&self, query: Option<&str>, link_age: Duration) -> bool {
        let ticket = query.and_then(|query| query.strip_prefix("once="));
        let is_valid = ticket.is_some_and(|ticket| ticket == self.ticket) && link_age < LINK_LIFETIME;
        if !is_valid {
            return false;
        }

        let was_used = self.ticket_used.swap(true, Ordering::SeqCst);
        !was_used
    }
}

fn route(path: &str, query: Option<&str>) -> Option<DashboardRoute> {
    if let Some(key) = path.strip_prefix(KEY_PATH_PREFIX) {
        let key = key_text::decode(key.as_bytes()).ok()?;
        // Without `explain=true` this path returns the value, which the dashboard does not show.
        return (query == Some("explain=true")).then(|| DashboardRoute::Explain(key.into_owned()));
    }
    if query.is_some() {
        return None;
    }

    let route = match path {
        "/looks.json" => DashboardRoute::Observations,
        "/loads.json" => DashboardRoute::Loads,
        "/v1/cluster" => DashboardRoute::Cluster,
        "/v1/nodes" => DashboardRoute::Nodes,
        "/v1/ring" => DashboardRoute::Ring,
        "/v1/ring/history" => DashboardRoute::RingHistory,
        "/v1/partitions" => DashboardRoute::Partitions,
        _ if kvnode_dashboard::is_dashboard_path(path) => DashboardRoute::File(path.to_owned()),
        _ => return None,
    };
    Some(route)
}

/// Whether there is exactly one `Host` header, and it names a loopback host, with or without a port.
fn has_loopback_host(headers: &HeaderMap) -> bool {
    let mut hosts = headers.get_all(header::HOST).iter();
    let Some(Ok(host)) = hosts.next().map(http::HeaderValue::to_str) else { return false };
    if hosts.next().is_some() {
        return false;
    }

    let is_port_suffix = |suffix: &str| match suffix.strip_prefix(':') {
        Some(port) => port.bytes().all(|byte| byte.is_ascii_digit()),
        None => suffix.is_empty(),
    };
    LOOPBACK_HOSTS.iter().any(|name| host.strip_prefix(name).is_some_and(is_port_suffix))
}

fn has_cookie(headers: &HeaderMap, cookie: &str) -> bool {
    let lines = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(';')).any(|shown| shown.trim() == cookie)
}

/// 256 random bits as text.
fn random_secret() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send_request(
        gate: &DashboardAuth,
        line: &str,
        headers: &[(&str, &str)],
    ) -> Result<DashboardRoute, RejectedRequest> {
        let (method, uri) = line.split_once(' ').expect("method and path");
        let request = Request::builder().method(method).uri(uri);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        gate.authorize(&request.body(()).expect("a request"), Duration::ZERO)
    }

    #[test]
    fn link_works_once_and_cookie_authorizes_later_requests() {
        let (gate, host) = (DashboardAuth::new(7), ("host", "127.0.0.1:7"));
        let link = gate.link();
        let enter = format!("GET {}", link.strip_prefix("http://127.0.0.1:7").expect("the address"));
        assert_eq!(send_request(&gate, "GET /ui/", &[host]), Err(NO_COOKIE));
        assert_eq!(send_request(&gate, "GET /?once=guess", &[host]), Err(NO_COOKIE), "a guess uses nothing up");
        let late = Request::get(&link).header(host.0, host.1).body(()).expect("a request");
        assert_eq!(gate.authorize(&late, LINK_LIFETIME), Err(NO_COOKIE), "a link that was left lying");
        let Ok(DashboardRoute::SignIn { cookie }) = send_request(&gate, &enter, &[host]) else {
            panic!("{link} leads nowhere")
        };
        assert_eq!(send_request(&gate, &enter, &[host]), Err(NO_COOKIE), "the second browser");
        let with = |cookie: &str| send_request(&gate, "GET /v1/ring", &[host, ("cookie", cookie)]);
        assert_eq!(with(&format!("other=1; {cookie}")), Ok(DashboardRoute::Ring));
        assert_eq!(with(&cookie.replace("kvctl-7", "kvctl-8")), Err(NO_COOKIE));
        assert_eq!(with(&cookie[..cookie.len() - 1]), Err(NO_COOKIE));
        assert!(send_request(&gate, &enter, &[host, ("cookie", &cookie)]).is_ok(), "the same browser may go back");
    }

    #[test]
    fn other_hosts_and_methods_are_refused() {
        let gate = DashboardAuth::new(7);
        let cookie = format!("kvctl-7={}", gate.cookie_secret);
        let check = |method: &str, hosts: &[&str], expected: Result<DashboardRoute, RejectedRequest>| {
            let headers = hosts.iter().map(|host| ("host", *host)).chain([("cookie", &*cookie)]);
            assert_eq!(
                send_request(&gate, &format!("{method} /v1/ring"), &headers.collect::<Vec<_>>()),
                expected,
                "{hosts:?}"
            );
        };
        for own in ["127.0.0.1:7", "localhost:7", "localhost", "[::1]:9000"] {
            check("GET", &[own], Ok(DashboardRoute::Ring));
        }
        for other in
            ["example.org:7", "localhost.example.org", "127.0.0.1.example.org:7", "", "127.0.0.10", "127.0.0.1:7x"]
        {
            check("GET", &[other], Err(WRONG_HOST));
        }
        check("GET", &[], Err(WRONG_HOST));
        check("GET", &["127.0.0.1:7", "localhost:7"], Err(WRONG_HOST));
        for method in ["POST", "PUT", "DELETE", "HEAD", "OPTIONS"] {
            check(method, &["127.0.0.1:7"], Err(ONLY_GET));
        }
    }

    #[test]
    fn only_dashboard_routes_are_allowed() {
        let check = |path: &str, query: Option<&str>, expected: Option<DashboardRoute>| {
            assert_eq!(route(path, query), expected, "{path} {query:?}");
        };
        check("/ui/", None, Some(DashboardRoute::File("/ui/".to_owned())));
        check("/looks.json", None, Some(DashboardRoute::Observations));
        check("/loads.json", None, Some(DashboardRoute::Loads));
        check("/v1/partitions", None, Some(DashboardRoute::Partitions));
        check("/v1/partitions", Some("x=1"), None);
        check("/v1/kv/a%2Fb", Some("explain=true"), Some(DashboardRoute::Explain(b"a/b".to_vec())));
        check("/v1/kv/a", None, None);
        check("/v1/kv/a", Some("explain=false"), None);
        check("/v1/kv/%4", Some("explain=true"), None);
        for path in ["/v1/kv", "/v1/admin/drain", "/v1/batch", "/ui/../v1/kv", "/metrics", "//"] {
            check(path, None, None);
        }
    }
}
