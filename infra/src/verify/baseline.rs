//! Baselines record known findings. These are still reported, but only new findings affect the verdict.
//!
//! A baseline lists fingerprints, which contain no cloud ids. Entries that no longer match a finding are reported, so
//! that the baseline can shrink. Findings that can get worse under one fingerprint are also matched by their `extent`.
//! The caller does the file I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::exposure::coverage::BaselineGrants;
use super::extent::Lines;
use super::finding::{Finding, FindingAcceptance, FindingStatus, VerifyReport};
use super::waive;

/// The version of the file. Version 1 has only fingerprints, and version 2 also has inbound packets.
pub const FORMAT: u32 = 3;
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
    /// The ports and peers of each finding that can grow, by fingerprint.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub packets: BTreeMap<String, BTreeSet<String>>,
    /// The other observed values of such findings, by fingerprint.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, BTreeSet<String>>,
}

/// The reason why a baseline could not be parsed.
#[derive(Debug, thiserror::Error)]
pub enum BaselineError {
    #[error("the baseline has {bytes} bytes; the limit is {MAX_BYTES}")]
    TooLong { bytes: usize },
    #[error("the baseline has format {format}, but this kvctl reads formats 1 to {FORMAT}; write a new baseline")]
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
    /// Records a report's findings, except undetermined ones and expired waivers. `taken` is the current time. Masks
    /// stand for the observed values that show one of the `sensitive` texts.
    #[must_use]
    pub fn of(report: &VerifyReport, taken: &str, sensitive: &[String]) -> Self {
        // A suppressed finding counts as soon as its cause is accepted.
        let findings = report.findings.iter().chain(&report.suppressed);
        let recorded = findings.filter(|one| one.status == FindingStatus::Fail && one.id != waive::EXPIRED.id);

        let mut baseline = Self {
            format: FORMAT,
            taken: taken.to_owned(),
            fingerprints: BTreeSet::new(),
            packets: BTreeMap::new(),
            values: BTreeMap::new(),
        };
        for Finding { fingerprint, traffic, extent, .. } in recorded {
            baseline.fingerprints.insert(fingerprint.clone());
            let packets = traffic.as_ref().map_or_else(|| extent.packet_lines(sensitive), |one| one.records.clone());
            for (by_fingerprint, lines) in
                [(&mut baseline.packets, packets), (&mut baseline.values, extent.value_lines(sensitive))]
            {
                if !lines.is_empty() {
                    by_fingerprint.entry(fingerprint.clone()).or_default().extend(lines);
                }
            }
        }
        baseline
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
        if !(1..=FORMAT).contains(&format) {
            return Err(BaselineError::OtherFormat { format });
        }
        serde_json::from_str(text).map_err(unreadable)
    }
}

/// Applies the baseline's entries to `finding`, and returns whether they accept all of it.
///
/// The finding is edited: the `grants`, which are the recorded sets of packets, remove what they cover from an exposure
/// finding, and a finding that has got worse says so. The entries that match are added to `used_fingerprints`.
fn apply_entries(
    finding: &mut Finding,
    baseline: &Baseline,
    grants: &BaselineGrants<'_>,
    used_fingerprints: &mut BTreeSet<String>,
) -> bool {
    let is_listed = baseline.fingerprints.contains(&finding.fingerprint);
    if is_listed {
        used_fingerprints.insert(finding.fingerprint.clone());
    }

    let matching = grants.matching(finding);
    if let Some(worsening) = find_worsening(finding, baseline, matching.iter().map(|(fingerprint, _)| *fingerprint)) {
        if is_listed && finding.accepted.is_none() {
            explain_refusal(finding, baseline, &worsening);
        }
        return false;
    }

    let mut is_known = is_listed && finding.traffic.is_none();
    for (fingerprint, grant) in matching {
        let effect = grant.apply(finding);
        if effect.is_used {
            used_fingerprints.insert((*fingerprint).to_owned());
        }
        is_known |= effect.accepts;
    }
    is_known
}

/// Returns how `finding` exceeds the extent that its own entry and the `related_entries` record. A listed fingerprint
/// alone is not enough, because the finding may have got worse under it.
fn find_worsening<'a>(
    finding: &'a Finding,
    baseline: &Baseline,
    related_entries: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let entries = related_entries.chain([finding.fingerprint.as_str()]);
    let values: Lines = entries.filter_map(|entry| baseline.values.get(entry)).flatten().cloned().collect();
    let packets = baseline.packets.get(&finding.fingerprint);
    let excess = finding.extent.excess_over(packets.unwrap_or(&Lines::new()), &values);

    let is_listed = baseline.fingerprints.contains(&finding.fingerprint);
    let lacks_packets = is_listed && finding.traffic.is_some() && packets.is_none();
    excess.or_else(|| lacks_packets.then(|| "the baseline does not record its ports and sources".to_owned()))
}

/// Says in a finding why its entry in the baseline does not accept it.
fn explain_refusal(finding: &mut Finding, baseline: &Baseline, reason: &str) {
    let cause = if baseline.format < FORMAT { "an earlier kvctl wrote the baseline and recorded less; " } else { "" };
    finding.summary = format!("{}; {reason}", finding.summary);
    finding.fix = format!("{}; {cause}if this is intended, use --write-baseline again", finding.fix);
}

/// Marks the findings that the baseline covers as accepted, and lists its stale entries, which match no finding.
/// Findings that are already accepted keep their acceptance, and a baseline never accepts an expired waiver.
#[must_use]
pub fn compare(report: VerifyReport, baseline: &Baseline) -> BaselineComparison {
    let mut compared = BaselineComparison { report, known: 0, stale: Vec::new() };
    let grants = BaselineGrants::of(&baseline.packets);
    let mut used_fingerprints = BTreeSet::new();

    compared.report.include_suppressed();
    for finding in compared.report.findings.iter_mut().filter(|finding| finding.status == FindingStatus::Fail) {
        let is_known = apply_entries(finding, baseline, &grants, &mut used_fingerprints);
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
        let baseline = Baseline::of(&report(false, true), "2026-01-01T00:00:00Z", &[]);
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
        let baseline = Baseline::of(&report(false, false), "2026-01-01T00:00:00Z", &[]);
        let text = baseline.to_json().expect("a text");
        insta::assert_snapshot!(text, @r#"
        {
          "format": 3,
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
                "{\"format\":4,\"new\":0}",
                "the baseline has format 4, but this kvctl reads formats 1 to 3; write a new baseline",
            ),
        ] {
            assert_eq!(Baseline::parse(text).expect_err("refused").to_string(), expected, "{text}");
        }
        let long = " ".repeat(MAX_BYTES + 1);
        assert!(matches!(Baseline::parse(&long), Err(BaselineError::TooLong { .. })));
    }
}
