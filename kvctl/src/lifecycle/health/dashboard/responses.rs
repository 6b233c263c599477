//! The responses of the dashboard server: its static files, and data from the nodes.
//!
//! No part of a request is forwarded; each query is a method of kvctl's own client. Any node may answer for the
//! cluster. Metrics and loads are requested from every node, also from those that join later.

use futures_util::future::join_all;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Bytes;
use kvclient::{Client, Error, Options};
use serde::Serialize;
use serde_json::json;

use super::auth::{DashboardRoute, RejectedRequest};
use super::observer::ClusterObserver;
use crate::lifecycle::health::relay;

pub(super) type DashboardResponse = Response<Full<Bytes>>;

/// Redirects from the printed link to the dashboard. The link may be opened from another site, and browsers send a
/// `SameSite=Strict` cookie only on a same-site navigation.
const SIGN_IN_PAGE: &str = "<!doctype html><html lang=\"en\"><title>kvstore</title>\
                        <meta http-equiv=\"refresh\" content=\"0; url=ui/\"><a href=\"ui/\">the cluster</a></html>";

impl ClusterObserver<'_> {
    pub(super) async fn respond(&self, route: DashboardRoute) -> DashboardResponse {
        let client = self.client_for(&route).await;

        match route {
            DashboardRoute::SignIn { cookie } => sign_in_response(&cookie),
            DashboardRoute::File(path) => {
                kvnode_dashboard::serve_file(&path, kvnode_dashboard::DashboardHost::Kvctl).unwrap_or_default()
            }
            DashboardRoute::Observations => json_response(StatusCode::OK, &self.observe().await),
            DashboardRoute::Loads => {
                // The dashboard shows the loads that are available, so nodes that do not respond are left out.
                let views = self.survey().await.map(|survey| survey.views).unwrap_or_default();
                let loads = join_all(views.iter().map(|view| view.client.load())).await;
                let loads: Vec<_> = loads.into_iter().filter_map(Result::ok).collect();
                json_response(StatusCode::OK, &json!({ "loads": loads }))
            }
            DashboardRoute::Cluster => forward_result(client.cluster().await),
            DashboardRoute::Nodes => forward_result(client.nodes().await.map(|nodes| json!({ "nodes": nodes }))),
            DashboardRoute::Ring => forward_result(client.ring().await),
            DashboardRoute::RingHistory => {
                forward_result(client.ring_history().await.map(|epochs| json!({ "epochs": epochs })))
            }
            DashboardRoute::Partitions => forward_result(client.partitions().await),
            DashboardRoute::Explain(key) => forward_result(client.explain(&key, Options::default()).await),
        }
    }

    /// Returns the client that queries the nodes for `route`. A single endpoint may lead to a node outside the ring, so
    /// queries about the ring are then relayed to a member, if one can be found.
    async fn client_for(&self, route: &DashboardRoute) -> Client {
        let client = self.endpoints.client();
        let is_about_ring =
            matches!(route, DashboardRoute::Ring | DashboardRoute::RingHistory | DashboardRoute::Partitions);
        if is_about_ring && client.endpoints().len() == 1 {
            return relay::prefer_ring_member(client.clone()).await.unwrap_or(client);
        }
        client
    }
}

fn sign_in_response(cookie: &str) -> DashboardResponse {
    let mut response = build_response(StatusCode::OK, "text/html; charset=utf-8", SIGN_IN_PAGE);
    let cookie = HeaderValue::try_from(format!("{cookie}; Path=/; HttpOnly; SameSite=Strict"));
    response.headers_mut().extend(cookie.ok().map(|cookie| (header::SET_COOKIE, cookie)));
    response
}

fn forward_result(response: Result<impl Serialize, Error>) -> DashboardResponse {
    match response {
        Ok(document) => json_response(StatusCode::OK, &document),
        Err(Error::Refused { problem, .. }) => {
            json_response(StatusCode::from_u16(problem.status).unwrap_or(StatusCode::BAD_GATEWAY), &problem)
        }
        Err(error) => json_response(StatusCode::BAD_GATEWAY, &json!({ "detail": error.to_string() })),
    }
}

impl From<RejectedRequest> for DashboardResponse {
    fn from(refused: RejectedRequest) -> Self {
        build_response(refused.status, "text/plain; charset=utf-8", format!("{}\n", refused.why))
    }
}

fn json_response(status: StatusCode, document: &impl Serialize) -> DashboardResponse {
    build_response(status, "application/json", serde_json::to_vec(document).expect("invariant: API bodies serialize"))
}

fn build_response(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> DashboardResponse {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
