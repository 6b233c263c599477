//! Serves the dashboard at `/ui/` from files embedded in the binary (`assets`).
//!
//! The files contain no data, so they need no token. The dashboard asks the user for one, or runs behind
//! `kvctl dashboard`, which has one. The response headers forbid other origins and any other scripts.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use http_body_util::Full;

/// The path of the dashboard.
pub(crate) const DASHBOARD_PATH: &str = "/ui/";
/// The redirect target for `/ui`. It is relative, because a proxy may serve the node under a path prefix.
const REDIRECT_TARGET: &str = "ui/";
/// The path without its trailing slash, which is redirected.
const PATH_WITHOUT_SLASH: &str = "/ui";

/// The path, content type and contents of each file.
const FILES: [(&str, &str, &str); 7] = [
    (DASHBOARD_PATH, "text/html; charset=utf-8", include_str!("../assets/index.html")),
    ("/ui/style.css", "text/css; charset=utf-8", include_str!("../assets/style.css")),
    ("/ui/icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
    ("/ui/app.js", JAVASCRIPT_TYPE, include_str!("../assets/app.js")),
    ("/ui/ask.js", JAVASCRIPT_TYPE, include_str!("../assets/ask.js")),
    ("/ui/judge.js", JAVASCRIPT_TYPE, include_str!("../assets/judge.js")),
    ("/ui/draw.js", JAVASCRIPT_TYPE, include_str!("../assets/draw.js")),
];
const JAVASCRIPT_TYPE: &str = "text/javascript; charset=utf-8";

/// The commands that the scripts suggest by themselves. `kvctl dashboard` sends each with the name of its cluster.
pub const COMMANDS: [&str; 3] = ["kvctl backup DIRECTORY", "kvctl cluster status", "kvctl dashboard"];

/// The Content-Security-Policy: same-origin resources only, no framing and no form submission.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const HEADERS: [(HeaderName, HeaderValue); 4] = [
    (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
    (header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY)),
    (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    (header::REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
];

/// The server that hosts the dashboard, which determines the nodes that it can query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DashboardHost {
    /// A node serves the dashboard, and reports its own state and its view of the other nodes.
    Node,
    /// `kvctl dashboard`, which queries every node with its own token.
    Kvctl,
}

/// The HTML attribute from which the dashboard learns which server hosts it.
const SERVED_BY_NODE: &str = "data-server=\"node\"";
const SERVED_BY_KVCTL: &str = "data-server=\"kvctl\"";

/// Whether a path belongs to the dashboard.
#[must_use]
pub fn is_dashboard_path(path: &str) -> bool {
    path == PATH_WITHOUT_SLASH || FILES.iter().any(|(known, ..)| *known == path)
}

/// Returns the response for a dashboard path, or `None` for any other path.
#[must_use]
pub fn serve_file(path: &str, server: DashboardHost) -> Option<Response<Full<Bytes>>> {
    if path == PATH_WITHOUT_SLASH {
        let mut response = Response::new(Full::default());
        *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
        response.headers_mut().insert(header::LOCATION, HeaderValue::from_static(REDIRECT_TARGET));
        return Some(response);
    }

    let (_, content_type, text) = FILES.iter().find(|(known, ..)| *known == path)?;
    let text = match server {
        // An HTML attribute names the dashboard's server. In the embedded file, that is the node.
        DashboardHost::Kvctl if path == DASHBOARD_PATH => {
            Bytes::from(text.replacen(SERVED_BY_NODE, SERVED_BY_KVCTL, 1))
        }
        _ => Bytes::from_static(text.as_bytes()),
    };

    let mut response = Response::new(Full::new(text));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().extend(HEADERS);
    Some(response)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// An XML namespace, which is never fetched.
    const SVG: &str = "http://www.w3.org/2000/svg";

    #[test]
    fn assets_have_no_external_urls_or_inline_scripts() {
        for (path, _, text) in FILES {
            let text = text.replace(SVG, "");
            for forbidden in ["http:", "https:", "\"//", "'//", "innerHTML", "insertAdjacentHTML", "eval(", " style=\""]
            {
                assert!(!text.contains(forbidden), "{path} has {forbidden}");
            }
        }
        let page = FILES[0].2;
        assert_eq!(page.matches("<script").count(), page.matches("<script type=\"module\" src=\"").count());
        let handler = page.split_whitespace().find(|word| word.starts_with("on") && word.contains('='));
        assert_eq!(handler, None, "an attribute such as onclick would be a script");
    }

    #[test]
    fn all_referenced_files_are_embedded() {
        let quoted = FILES.iter().flat_map(|(_, _, text)| text.split('"'));
        let files = quoted.map(|word| word.trim_start_matches("./"));
        let files: Vec<&str> = files.filter(|word| ["js", "css", "svg"].iter().any(|end| is_file(word, end))).collect();
        assert!(files.len() >= 5, "{files:?}");
        for name in files {
            assert!(serve_file(&format!("{DASHBOARD_PATH}{name}"), DashboardHost::Node).is_some(), "{name}");
        }
    }

    #[test]
    fn all_suggested_commands_are_listed() {
        let scripts = FILES.iter().filter(|(_, content_type, _)| *content_type == JAVASCRIPT_TYPE);
        let commands = scripts.flat_map(|(_, _, text)| text.split("command(\"").skip(1));
        let commands: BTreeSet<&str> = commands.filter_map(|rest| rest.split('"').next()).collect();
        assert_eq!(commands, BTreeSet::from(COMMANDS));
    }

    fn is_file(word: &str, end: &str) -> bool {
        word.strip_suffix(end)
            .and_then(|name| name.strip_suffix('.'))
            .is_some_and(|name| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_lowercase()))
    }

    #[test]
    fn index_has_server_marker_and_one_canonical_path() {
        assert_eq!(FILES[0].2.matches(SERVED_BY_NODE).count(), 1);
        assert!(serve_file("/ui/index.html", DashboardHost::Node).is_none(), "each file has one address");
        let moved = serve_file("/ui", DashboardHost::Node).expect("a redirect");
        assert_eq!(moved.headers()[header::LOCATION], "ui/");
    }
}
