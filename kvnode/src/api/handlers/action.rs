//! The routing table: maps a method and a path to an [`ApiAction`] and the role that it needs.
//!
//! Routing is a pure function. A wrong method is rejected with the list of allowed ones. The table is matched by hand
//! because it is small and because a key may contain any byte, including `/`.

use http::Method;

use super::ui;
use crate::api::problem::ApiError;
use crate::api::tokens::Role;
use crate::metrics::Operation;

/// The path prefix before a key.
pub(super) const KEY_PREFIX: &str = "/v1/kv/";
/// The path of a watch. It begins with `/v1/kv`, because existing load balancers forward only such paths.
pub(super) const WATCH_PATH: &str = "/v1/kv-watch";
/// The path prefix before the name of a Terraform state.
pub(super) const STATE_PREFIX: &str = "/v1/terraform/";

/// The route of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum ApiAction {
    Get,
    /// A PUT of a key, or an update of it by POST. Both have the same role, scope and metrics.
    Write,
    Delete,
    List,
    Batch,
    Cluster,
    Health,
    Ring,
    RingHistory,
    Load,
    Nodes,
    Partitions,
    Bootstrap,
    Open,
    Drain,
    Undrain,
    ChangeRing,
    ForceRecovery,
    Repair,
    Compact,
    Reclaim,
    ReclaimProgress,
    Lease,
    RecordBackup,
    ListTokens,
    ChangeTokens,
    ExportTokens,
    Livez,
    Readyz,
    Metrics,
    Version,
    OpenApi,
    /// A dashboard file under `/ui/`, which is not part of the client API.
    Dashboard,
    Terraform(StateAction),
}

/// A request of Terraform's `http` backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum StateAction {
    Read,
    Write,
    Delete,
    Lock,
    Unlock,
}

impl StateAction {
    fn from_method(method: &Method) -> Result<Self, ApiError> {
        match method.as_str() {
            "GET" | "HEAD" => Ok(Self::Read),
            // `update_method` is only used once the resources exist, so refusing it would lose their state.
            "POST" | "PUT" | "PATCH" => Ok(Self::Write),
            "DELETE" => Ok(Self::Delete),
            "LOCK" => Ok(Self::Lock),
            "UNLOCK" => Ok(Self::Unlock),
            _ => Err(ApiError::method_not_allowed(method, "GET, HEAD, POST, PUT, PATCH, DELETE, LOCK, UNLOCK")),
        }
    }
}

/// The routes without a path parameter. Each accepts either GET and HEAD, or POST.
pub(in crate::api) const FIXED_ROUTES: [(&str, ApiAction); 30] = [
    ("/v1/kv", ApiAction::List),
    (WATCH_PATH, ApiAction::List),
    ("/v1/kv-open", ApiAction::Open),
    ("/v1/kv-tokens", ApiAction::ExportTokens),
    ("/v1/batch", ApiAction::Batch),
    ("/v1/cluster", ApiAction::Cluster),
    ("/v1/health", ApiAction::Health),
    ("/v1/ring", ApiAction::Ring),
    ("/v1/ring/history", ApiAction::RingHistory),
    ("/v1/load", ApiAction::Load),
    ("/v1/nodes", ApiAction::Nodes),
    ("/v1/partitions", ApiAction::Partitions),
    ("/v1/backup", ApiAction::RecordBackup),
    ("/v1/admin/bootstrap", ApiAction::Bootstrap),
    ("/v1/admin/drain", ApiAction::Drain),
    ("/v1/admin/undrain", ApiAction::Undrain),
    ("/v1/admin/ring", ApiAction::ChangeRing),
    ("/v1/admin/force-recover", ApiAction::ForceRecovery),
    ("/v1/admin/repair", ApiAction::Repair),
    ("/v1/admin/compact", ApiAction::Compact),
    ("/v1/admin/reclaim", ApiAction::Reclaim),
    ("/v1/reclaim", ApiAction::ReclaimProgress),
    ("/v1/admin/lease", ApiAction::Lease),
    ("/v1/admin/tokens", ApiAction::ListTokens),
    ("/v1/admin/change-tokens", ApiAction::ChangeTokens),
    ("/livez", ApiAction::Livez),
    ("/readyz", ApiAction::Readyz),
    ("/metrics", ApiAction::Metrics),
    ("/version", ApiAction::Version),
    ("/openapi.json", ApiAction::OpenApi),
];

impl ApiAction {
    /// Finds the route for a method and path.
    pub(super) fn resolve(method: &Method, path: &str) -> Result<Self, ApiError> {
        if path.starts_with(KEY_PREFIX) {
            return match *method {
                Method::GET | Method::HEAD => Ok(Self::Get),
                Method::PUT | Method::POST => Ok(Self::Write),
                Method::DELETE => Ok(Self::Delete),
                _ => Err(ApiError::method_not_allowed(method, "GET, HEAD, PUT, POST, DELETE")),
            };
        }
        if path.starts_with(STATE_PREFIX) {
            return StateAction::from_method(method).map(Self::Terraform);
        }

        let action = match FIXED_ROUTES.iter().find(|(route, _)| *route == path) {
            Some((_, action)) => *action,
            None if ui::is_dashboard_path(path) => Self::Dashboard,
            None => return Err(ApiError::no_such_resource()),
        };
        match (action.is_post(), method) {
            (true, &Method::POST) | (false, &Method::GET | &Method::HEAD) => Ok(action),
            (true, _) => Err(ApiError::method_not_allowed(method, "POST")),
            (false, _) => Err(ApiError::method_not_allowed(method, "GET, HEAD")),
        }
    }

    /// Whether the path takes POST rather than GET.
    pub(in crate::api) fn is_post(self) -> bool {
        matches!(self.operation(), Operation::Batch | Operation::Admin)
    }

    /// Returns the required role, or `None` for a public route. `batch` also requires the write role for writes.
    pub(super) fn role(self) -> Option<Role> {
        match self {
            Self::Livez | Self::Readyz | Self::Version | Self::Dashboard => None,
            Self::Metrics => Some(Role::Metrics),
            // Recording a backup needs only the role that making one does.
            Self::RecordBackup | Self::Terraform(StateAction::Read) => Some(Role::Read),
            Self::ListTokens => Some(Role::Admin),
            Self::Terraform(_) => Some(Role::Write),
            Self::Write | Self::Delete => Some(Role::Write),
            _ if matches!(self.operation(), Operation::Admin) => Some(Role::Admin),
            _ => Some(Role::Read),
        }
    }

    /// Whether the route takes `?node=NAME`, which has another node handle the request.
    pub(super) fn is_relayable(self) -> bool {
        // Load balancers forward these, and must not reach the relay through them.
        let is_forwarded = matches!(self, Self::Open | Self::ExportTokens);
        self == Self::Metrics || (!is_forwarded && matches!(self.operation(), Operation::View | Operation::Admin))
    }

    /// Whether this is a client operation on keys.
    pub(super) fn is_on_keys(self) -> bool {
        matches!(self, Self::Get | Self::Write | Self::Delete | Self::List | Self::Batch | Self::Terraform(_))
    }

    /// Returns the operation label for metrics and logs.
    pub(super) fn operation(self) -> Operation {
        match self {
            Self::Get => Operation::Get,
            Self::Write => Operation::Put,
            Self::Delete => Operation::Delete,
            Self::List => Operation::List,
            Self::Batch => Operation::Batch,
            Self::Terraform(StateAction::Read) => Operation::Get,
            Self::Terraform(StateAction::Delete) => Operation::Delete,
            Self::Terraform(_) => Operation::Put,
            Self::Cluster
            | Self::Health
            | Self::Ring
            | Self::RingHistory
            | Self::Load
            | Self::ReclaimProgress
            | Self::ListTokens
            | Self::ExportTokens
            | Self::Nodes
            | Self::Partitions => Operation::View,
            Self::Bootstrap
            | Self::Open
            | Self::Drain
            | Self::Undrain
            | Self::ChangeRing
            | Self::ForceRecovery
            | Self::Repair
            | Self::Compact
            | Self::Reclaim
            | Self::RecordBackup
            | Self::ChangeTokens
            | Self::Lease => Operation::Admin,
            Self::Livez | Self::Readyz | Self::Metrics | Self::Version | Self::OpenApi | Self::Dashboard => {
                Operation::Probe
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_resolve_and_wrong_methods_list_the_allowed_ones() {
        fn check(method: &str, path: &str, expected: Result<ApiAction, &str>) {
            let method = method.parse().expect("a method");
            let resolved = ApiAction::resolve(&method, path).map_err(|refused| refused.into_problem(None).detail);
            assert_eq!(resolved, expected.map_err(str::to_owned), "{method} {path}");
        }
        check("GET", "/v1/kv/a/b", Ok(ApiAction::Get));
        check("HEAD", "/v1/kv/", Ok(ApiAction::Get));
        check("PUT", "/v1/kv//", Ok(ApiAction::Write));
        check("DELETE", "/v1/kv/../x", Ok(ApiAction::Delete));
        check("GET", "/v1/kv", Ok(ApiAction::List));
        check("POST", "/v1/batch", Ok(ApiAction::Batch));
        check("HEAD", "/readyz", Ok(ApiAction::Readyz));
        check("GET", "/ui", Ok(ApiAction::Dashboard));
        check("GET", "/ui/style.css", Ok(ApiAction::Dashboard));
        check("GET", "/ui/../v1/kv", Err("unknown path"));
        check("POST", "/ui/", Err("POST is not one of GET, HEAD"));
        check("POST", "/v1/kv/a", Ok(ApiAction::Write));
        check("PATCH", "/v1/kv/a", Err("PATCH is not one of GET, HEAD, PUT, POST, DELETE"));
        check("PATCH", "/v1/kv", Err("PATCH is not one of GET, HEAD"));
        check("GET", "/v1/admin/drain", Err("GET is not one of POST"));
        check("GET", "/v1/kvx", Err("unknown path"));
        check("GET", "/", Err("unknown path"));
        check("GET", "/livez/", Err("unknown path"));
    }
}
