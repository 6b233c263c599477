//! Baselines record known findings. These are still reported, but only new findings affect the verdict.
//!
//! A baseline lists fingerprints, which contain no cloud ids. Entries that no longer match a finding are reported, so
//! that the baseline can shrink. Findings that can grow under one fingerprint are also matched by their packets. The
//! caller does the file I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::admission;
use super::exposure::coverage::BaselineGrants;
use super::finding::{Finding, FindingAcceptance, FindingStatus, VerifyReport};
use super::waive;

/// The version of a file that has only fingerprints.
pub const FORMAT: u32 = 1;
/// The version of a file that also has packets.
const FORMAT_WITH_PACKETS: u32 = 2;
/// The file size limit: about 40 000 findings with their packets.
pub const MAX_BYTES: usize = 16 * 1024 * 1024;

/// Findings known at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Baseline {
    /// The file format version.
    pub format: u32,
    /// The creation time, as RFC 3339 in UTC.
    pub taken: String,
    pub fingerprints: BTreeSet<String>,
    /// The ports and sources of each finding that can grow, by fingerprint.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub packets: BTreeMap<String, BTreeSet<String>>,
}

/// The reason why a baseline could not be parsed.
#[derive(Debug, thiserror::Error)]
pub enum BaselineError {
    #[error("the baseline has {bytes} bytes; the limit is {MAX_BYTES}")]
    TooLong { bytes: usize },
    #[error(
        "the baseline has format {format}, but this kvctl reads formats {FORMAT} and {FORMAT_WITH_PACKETS}; write a new baseline"
    )]
    OtherFormat { format: u32 },
    #[error("this is not a baseline file")]
    Unreadable {
        #[source]
        source: serde_json::Error,
    },
}

/// The result of applying a baseline to a report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BaselineComparison {
    /// All findings, with the known ones marked as accepted. The verdict ignores those.
    pub report: VerifyReport,
    /// The number of findings that the baseline accepted.
    pub known: usize,
    /// Fingerprints that are not found any more although their checks ran.
    pub stale: Vec<String>,
}

impl Baseline {
    /// Records a report's findings, except undetermined ones and expired waivers. `taken` is the current time.
    #[must_use]
    pub fn of(report: &VerifyReport, taken: &str) -> Self {
        let recorded = report
            .findings
            .iter()
            .filter(|finding| finding.status == FindingStatus::Fail && finding.id != waive::EXPIRED.id);
        let mut packets: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for finding in recorded.clone() {
            let exposed = finding.traffic.as_ref().map(|traffic| &traffic.records);
            let admitted = finding.admission.as_ref().and_then(|admission| admission.records.as_ref());
            // An empty list is written too, because an entry without a list accepts any packets.
            if let Some(records) = exposed.or(admitted) {
                packets.entry(finding.fingerprint.clone()).or_default().extend(records.iter().cloned());
            }
        }

        let fingerprints = recorded.map(|finding| finding.fingerprint.clone()).collect();
        // A baseline without packets keeps the older format, which earlier releases can read.
        let format = if packets.is_empty() { FORMAT } else { FORMAT_WITH_PACKETS };
        Self { format, taken: taken.to_owned(), fingerprints, packets }
    }

    /// Replaces the recorded source blocks that are among these sensitive values with their masks.
    pub fn mask_sources(&mut self, sensitive: &[String]) {
        for records in self.packets.values_mut() {
            *records = records.iter().map(|record| admission::mask_source(record, sensitive)).collect();
        }
    }

    /// Serializes the baseline as pretty-printed JSON.
    ///
    /// # Errors
    /// Never fails for a baseline from [`Baseline::of`] or [`Baseline::parse`].
    pub fn to_json(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string_pretty(self).map(|text| text + "\n")
    }

    /// Parses a baseline file.
    ///
    /// # Errors
    /// The text is too long, is not a baseline, or has another format version.
    pub fn parse(text: &str) -> Result<Self, BaselineError> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        if text.len() > MAX_BYTES {
            return Err(BaselineError::TooLong { bytes: text.len() });
        }
        let unreadable = |source| BaselineError::Unreadable { source };
        // Check the version first, because another version may have different fields.
        let Head { format } = serde_json::from_str(text).map_err(unreadable)?;
        if format != FORMAT && format != FORMAT_WITH_PACKETS {
            return Err(BaselineError::OtherFormat { format });
        }
        serde_json::from_str(text).map_err(unreadable)
    }
}

/// Returns whether the baseline covers `finding`, and adds the entries that it matches to `used_fingerprints`.
///
/// A finding about traffic can grow to more packets under the same fingerprint, so a listed fingerprint is not enough.
/// The `grants`, which are the sets of packets that the baseline recorded, are applied to it and must cover it.
fn match_finding(
    finding: &mut Finding,
    baseline: &Baseline,
    grants: &BaselineGrants<'_>,
    used_fingerprints: &mut BTreeSet<String>,
) -> bool {
    let is_listed = baseline.fingerprints.contains(&finding.fingerprint);
    if is_listed {
        used_fingerprints.insert(finding.fingerprint.clone());
    }

    // Earlier releases recorded no packets for these findings, and such an entry accepts any.
    if let (Some(admission), Some(recorded)) = (&finding.admission, baseline.packets.get(&finding.fingerprint))
        && is_listed
        && finding.accepted.is_none()
        && let Some(excess) = admission.excess_over(recorded)
    {
        finding.summary = format!("{}; {excess}", finding.summary);
        finding.fix = format!("{}; if that traffic is intended, use --write-baseline again", finding.fix);
        return false;
    }

    let mut is_known = is_listed && finding.traffic.is_none();
    for (fingerprint, grant) in grants.matching(finding) {
        let effect = grant.apply(finding);
        if effect.is_used {
            used_fingerprints.insert((*fingerprint).to_owned());
        }
        is_known |= effect.accepts;
    }
    is_known
}

/// Marks the findings that the baseline covers as accepted, and lists its stale entries, which match no finding.
/// Findings that are already accepted keep their acceptance, and a baseline never accepts an expired waiver.
#[must_use]
pub fn compare(report: VerifyReport, baseline: &Baseline) -> BaselineComparison {
    let mut compared = BaselineComparison { report, known: 0, stale: Vec::new() };
    let grants = BaselineGrants::of(&baseline.fingerprints, &baseline.packets);
    let mut used_fingerprints = BTreeSet::new();

    for finding in compared.report.findings.iter_mut().filter(|finding| finding.status == FindingStatus::Fail) {
        let is_known = match_finding(finding, baseline, &grants, &mut used_fingerprints);
        let is_expired_waiver = finding.id == waive::EXPIRED.id;
        if is_known && finding.accepted.is_none() && !is_expired_waiver {
            let reason = format!("known since {}", baseline.taken);
            finding.accepted = Some(FindingAcceptance { by: "baseline".to_owned(), reason, until: None });
            compared.known += 1;
        }
    }

    // An unused entry is stale only if its check reached a result. A fingerprint starts with the id of its check.
    let was_checked = |fingerprint: &&String| {
        let check = fingerprint.split('/').next().unwrap_or_default();
        compared.report.is_conclusive(check)
    };
    compared.stale = baseline.fingerprints.difference(&used_fingerprints).filter(was_checked).cloned().collect();

    compared.report.sort_and_update_verdict();
    compared
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::Spec;
    use crate::verify::finding::VerifyVerdict;
    use crate::verify::tests::fixture::VerifyFixture;

    fn report(versioned: bool, private: bool) -> VerifyReport {
        let mut fixture = VerifyFixture::healthy();
        for found in &mut fixture.snapshot.observed.found {
            if let Spec::Bucket(bucket) = &mut found.spec {
                (bucket.versioned, bucket.private) = (versioned, private);
            }
        }
        fixture.report()
    }

    #[test]
    fn baseline_accepts_only_known_findings() {
        let baseline = Baseline::of(&report(false, true), "2026-01-01T00:00:00Z");
        let same = compare(report(false, true), &baseline);
        assert_eq!((same.report.verdict, same.known, same.stale.len()), (VerifyVerdict::Pass, 1, 0));
        assert_eq!(same.report.findings.len(), 1, "it is told all the same");

        let more = compare(report(false, false), &baseline);
        assert_eq!((more.report.verdict, more.known, more.stale.len()), (VerifyVerdict::Fail, 1, 0));

        let repaired = compare(report(true, true), &baseline);
        assert_eq!((repaired.report.verdict, repaired.known), (VerifyVerdict::Pass, 0));
        assert_eq!(repaired.stale, ["KV-S3-001/bucket/artifacts/versioned"]);
    }

    #[test]
    fn baseline_round_trips_through_json() {
        let baseline = Baseline::of(&report(false, false), "2026-01-01T00:00:00Z");
        let text = baseline.to_json().expect("a text");
        insta::assert_snapshot!(text, @r#"
        {
          "format": 1,
          "taken": "2026-01-01T00:00:00Z",
          "fingerprints": [
            "KV-S3-001/bucket/artifacts/versioned",
            "KV-S3-003/bucket/artifacts/private"
          ]
        }
        "#);
        assert_eq!(Baseline::parse(&text).expect("the same"), baseline);
    }

    #[test]
    fn rejects_invalid_baseline_files() {
        for (text, expected) in [
            ("", "this is not a baseline file"),
            ("{\"format\":1}", "this is not a baseline file"),
            (
                "{\"format\":3,\"new\":0}",
                "the baseline has format 3, but this kvctl reads formats 1 and 2; write a new baseline",
            ),
        ] {
            assert_eq!(Baseline::parse(text).expect_err("refused").to_string(), expected, "{text}");
        }
        let long = " ".repeat(MAX_BYTES + 1);
        assert!(matches!(Baseline::parse(&long), Err(BaselineError::TooLong { .. })));
    }
}
