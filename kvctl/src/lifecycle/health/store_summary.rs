//! The keys, free disk space and engine of a node, as `cluster status` and `node list` show them.
//!
//! Only the node itself reports them. They are unknown if no node reaches it.

use kvnode_api::types::NodeReport;
use serde::Serialize;

use crate::ui::table::format_bytes;

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct StoreSummary {
    /// The number of records that are not tombstones.
    keys: Option<u64>,
    disk_free_bytes: Option<u64>,
    engine: Option<String>,
}

impl StoreSummary {
    pub(crate) fn from_report(report: &NodeReport) -> Self {
        let disk_free_bytes = report.disk.map(|disk| disk.free_bytes);
        Self { keys: Some(report.keys), disk_free_bytes, engine: report.engine.clone() }
    }

    /// The cells of the columns `keys`, `free` and `engine`.
    pub(crate) fn cells(&self) -> [String; 3] {
        let cells =
            [self.keys.map(|keys| keys.to_string()), self.disk_free_bytes.map(format_bytes), self.engine.clone()];
        cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
    }
}
