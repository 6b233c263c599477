//! The Grafana dashboard, built from two tables: values that should be zero, and charts.
//!
//! A new panel is a new row. Only built-in panel types are used, and the data source is chosen when the dashboard is
//! opened.

use serde_json::{Value, json};

/// Width of Grafana's grid.
const GRID_COLUMNS: usize = 24;
const STAT_HEIGHT: usize = 4;
const CHART_HEIGHT: usize = 8;
const CHARTS_IN_A_ROW: usize = 3;

/// The stat panels: title, colour for values above zero, and query.
const STAT_PANELS: [(&str, &str, &str); 4] = [
    ("Partitions without a quorum", "red", r#"max(kvnode_partitions{state="unavailable"})"#),
    ("Partitions one failure from losing quorum", "orange", "max(kvnode_partitions_at_risk)"),
    ("Unreachable nodes", "orange", r#"count(up{job="kvnode"}) - sum(up{job="kvnode"})"#),
    ("Stores waiting for a rebuild", "orange", "sum(kvnode_store_put_aside)"),
];

/// The charts: title, Grafana unit, the label that distinguishes the series, and query.
const CHARTS: [(&str, &str, &str, &str); 12] = [
    ("Requests", "reqps", "op", "sum by (op) (rate(kvnode_http_requests_total[$__rate_interval]))"),
    ("Answers", "reqps", "code", "sum by (code) (rate(kvnode_http_requests_total[$__rate_interval]))"),
    (
        "Latency, p99",
        "s",
        "op",
        "histogram_quantile(0.99, sum by (op, le) (rate(kvnode_http_request_duration_seconds_bucket[$__rate_interval])))",
    ),
    (
        "Disk sync latency",
        "s",
        "node",
        "rate(kvnode_log_sync_seconds_total[$__rate_interval]) / rate(kvnode_log_syncs_total[$__rate_interval])",
    ),
    ("Pending hints (hinted handoff)", "bytes", "node", "kvnode_hints_bytes"),
    ("Transfers between nodes", "Bps", "node", "rate(kvnode_transferred_bytes_total[$__rate_interval])"),
    ("Store size", "bytes", "node", "kvnode_store_bytes"),
    ("Records", "short", "node", "kvnode_store_records"),
    ("Time until certificate expiry", "dtdurations", "node", "kvnode_certificate_end_seconds - time()"),
    (
        "Processor",
        "percentunit",
        "node",
        r#"1 - avg by (node) (rate(node_cpu_seconds_total{job="host", mode="idle"}[$__rate_interval]))"#,
    ),
    ("Available memory", "bytes", "node", r#"node_memory_MemAvailable_bytes{job="host"}"#),
    (
        "Free disk",
        "bytes",
        "node",
        r#"min by (node) (node_filesystem_avail_bytes{job="host", mountpoint=~"/|/var|/var/lib|/var/lib/kvnode"})"#,
    ),
];

/// Returns the dashboard JSON for Grafana to import.
pub(super) fn grafana_json() -> Value {
    let with_id_and_source = |(mut panel, id): (Value, u32)| {
        panel["id"] = json!(id);
        panel["datasource"] = json!({ "type": "prometheus", "uid": "${source}" });
        panel
    };
    json!({
        "uid": "kvstore",
        "title": "kvstore",
        "schemaVersion": 39,
        "refresh": "30s",
        "time": { "from": "now-1h", "to": "now" },
        "templating": { "list": [{ "name": "source", "label": "Prometheus", "type": "datasource", "query": "prometheus" }] },
        "panels": stat_panels().chain(chart_panels()).zip(1..).map(with_id_and_source).collect::<Vec<_>>(),
    })
}

/// Lays out the top row: values that are green at zero, and otherwise take their warning colour.
fn stat_panels() -> impl Iterator<Item = Value> {
    STAT_PANELS.iter().enumerate().map(|(index, (title, colour, query))| {
        let width = GRID_COLUMNS / STAT_PANELS.len();
        let steps = json!([{ "color": "green", "value": null }, { "color": colour, "value": 1 }]);
        json!({
            "type": "stat",
            "title": title,
            "gridPos": { "x": index * width, "y": 0, "w": width, "h": STAT_HEIGHT },
            "targets": [{ "refId": "A", "expr": query, "instant": true }],
            "fieldConfig": { "defaults": { "thresholds": { "mode": "absolute", "steps": steps } } },
            "options": { "colorMode": "background", "graphMode": "none" },
        })
    })
}

/// Lays the charts out in rows below the stat panels.
fn chart_panels() -> impl Iterator<Item = Value> {
    CHARTS.iter().enumerate().map(|(index, (title, unit, label, query))| {
        let width = GRID_COLUMNS / CHARTS_IN_A_ROW;
        let row = index / CHARTS_IN_A_ROW;
        let x = index % CHARTS_IN_A_ROW * width;
        let y = STAT_HEIGHT + row * CHART_HEIGHT;
        // Grafana replaces `{{label}}` with the label's value.
        let legend_template = format!("{{{{{label}}}}}");
        json!({
            "type": "timeseries",
            "title": title,
            "gridPos": { "x": x, "y": y, "w": width, "h": CHART_HEIGHT },
            "targets": [{ "refId": "A", "expr": query, "legendFormat": legend_template }],
            "fieldConfig": { "defaults": { "unit": unit, "min": 0 } },
        })
    })
}
