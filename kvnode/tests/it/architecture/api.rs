//! Import rules of the REST API: the transport calls the handlers, and both build on the modules beside them.

use super::imports::{
    ImportRules, assert_no_violations, check_import, forbidden_imports, forbidden_imports_within, import_cycles,
};
use crate::sources::{SourceFile, crate_sources};

const API: ImportRules = &[
    ("limits", &[]),
    ("outbox", &["limits"]),
    ("session", &["limits", "outbox"]),
    ("item_json", &[]),
    ("response", &["item_json", "limits", "session"]),
    ("problem", &["KV_EPOCH", "types"]),
    ("body", &["limits", "problem"]),
    (
        "handlers",
        &[
            "KV_ACKS",
            "KV_CONSISTENCY",
            "KV_EPOCH",
            "KV_EXPIRES",
            "body",
            "item_json",
            "key_text",
            "limits",
            "outbox",
            "problem",
            "response",
            "session",
            "tokens",
            "types",
        ],
    ),
    (
        "transport",
        &["body", "handlers::headers", "handlers::service", "limits", "outbox", "problem", "response", "session"],
    ),
    ("mod", &["*"]),
];

/// The import rules of the `kvnode-api` crate.
const CONTRACT: ImportRules = &[
    ("audit", &[]),
    ("credentials", &["tokens"]),
    ("disk", &[]),
    ("headers", &[]),
    ("key_text", &[]),
    ("limits", &[]),
    ("media", &[]),
    ("put", &["media", "times", "value_text"]),
    ("record_line", &[]),
    ("terraform", &[]),
    ("times", &[]),
    ("tokens", &["key_text", "times"]),
    ("types", &["times"]),
    ("value_text", &[]),
    ("version", &["types"]),
    ("health", &["credentials", "times", "tokens", "types"]),
    ("lib", &[]),
];

/// Crates and types that only the transport may name.
const NETWORK: &[&str] = &["h2", "hyper_util", "rustls", "tokio_rustls", "TcpListener", "TcpStream"];

fn network_outside_the_transport(sources: &[SourceFile]) -> Vec<String> {
    let is_checked = |source: &&SourceFile| {
        let inside = source.path.strip_prefix("kvnode/src/api/");
        !source.is_test() && inside.is_some_and(|inside| !inside.starts_with("transport/"))
    };
    let mut broken = Vec::new();
    for source in sources.iter().filter(is_checked) {
        broken.extend(
            NETWORK.iter().filter(|name| source.mentions(name)).map(|name| format!("{} says {name}", source.path)),
        );
    }
    broken
}

#[test]
fn imports_go_one_way() {
    let daemon = crate_sources(&["kvnode"]);
    assert_no_violations("forbidden imports", &forbidden_imports_within("api", API, &daemon));
    assert_no_violations("only the transport uses the network", &network_outside_the_transport(&daemon));
    assert_no_violations("forbidden imports", &forbidden_imports(CONTRACT, &crate_sources(&["kvnode/api"])));
}

#[test]
fn transport_and_handlers_have_no_import_cycle() {
    // The OpenAPI generator and the handlers' annotations name each other, and are compiled only for tests.
    let mut product = crate_sources(&["kvnode"]);
    product.retain(|source| !source.path.contains("handlers/openapi"));
    assert_eq!(import_cycles("api::handlers", &product), Vec::<Vec<String>>::new());
    assert_eq!(import_cycles("api::transport", &crate_sources(&["kvnode"])), Vec::<Vec<String>>::new());
}

#[test]
fn each_kind_of_wrong_import_fails() {
    let check = |file: &str, text, expected: &[&str]| {
        check_import("api", API, &format!("kvnode/src/api/{file}"), text, expected);
    };
    check("transport/http2.rs", "use crate::api::handlers::service::Api;", &[]);
    check("transport/http2.rs", "use crate::api::handlers::kv;", &["imports api::handlers::kv"]);
    check("transport/http2.rs", "use super::super::tokens::Role;", &["imports api::tokens::Role"]);
    check("handlers/kv.rs", "use crate::api::transport::idle;", &["imports api::transport::idle"]);
    // The public re-exports are no way around the rules.
    check("handlers/kv.rs", "use crate::api::connection;", &["imports api::connection"]);
    check("response.rs", "use super::handlers::service;", &["imports api::handlers::service"]);
    check("outbox.rs", "use super::transport::idle;", &["imports api::transport::idle"]);
    check("novelty.rs", "", &["has module novelty, without a row in its table"]);
    check_import("", CONTRACT, "kvnode/api/src/types.rs", "use crate::tokens::Role;", &["imports tokens::Role"]);

    let tls = |file: &str| network_outside_the_transport(&[SourceFile::from_text(file, "use rustls::ServerConfig;")]);
    assert_eq!(tls("kvnode/src/api/handlers/kv.rs"), ["kvnode/src/api/handlers/kv.rs says rustls"]);
    assert!(tls("kvnode/src/api/transport/connection.rs").is_empty());
}
