//! Waivers: verification findings that are accepted until a date, with a reason.
//!
//! Only the syntax of check ids is validated, and the current date is not read. `verify::waive` applies waivers to a
//! report.

use std::fmt;

use ipnet::IpNet;

use super::spec::{NetworkSpec, WaiverSpec};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

/// Accepting more findings than this calls for a baseline file.
pub(crate) const MAX_WAIVERS: usize = 100;
/// The check whose waivers can name sources.
const CHECK_WITH_SOURCES: &str = "KV-OPEN-005";
const MAX_REASON_LENGTH: usize = 255;
/// Maximum length of a waiver's `resource`, in characters.
const MAX_RESOURCE_LENGTH: usize = 255;

/// A calendar date, ordered chronologically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Day {
    year: u16,
    month: u8,
    day: u8,
}

impl Day {
    /// Parses `YYYY-MM-DD`, or the date of an RFC 3339 timestamp. Returns `None` for an invalid date.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let digits = |range: std::ops::Range<usize>| {
            let part = text.get(range)?;
            if part.bytes().all(|byte| byte.is_ascii_digit()) { part.parse::<u16>().ok() } else { None }
        };
        let has_dashes = text.get(4..5)? == "-" && text.get(7..8)? == "-";
        let ends_after_date = text.get(10..).is_some_and(|rest| rest.is_empty() || rest.starts_with(['T', 't', ' ']));
        if !has_dashes || !ends_after_date {
            return None;
        }

        let year = digits(0..4)?;
        let month = u8::try_from(digits(5..7)?).ok()?;
        let day = u8::try_from(digits(8..10)?).ok()?;
        let is_leap_year = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
        let days_in_month = match month {
            1 | 3 | 5 | 7 | 8 | 10 | 12 => 31,
            4 | 6 | 9 | 11 => 30,
            2 if is_leap_year => 29,
            2 => 28,
            _ => return None,
        };
        (1..=days_in_month).contains(&day).then_some(Self { year, month, day })
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}-{:02}", self.year, self.month, self.day)
    }
}

/// A verification finding that is temporarily accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiver {
    /// The id of the waived check.
    pub check: String,
    /// Whole segments of the finding's fingerprint (`instance/a1`), or the resource's name; `None` matches all.
    pub resource: Option<String>,
    pub reason: String,
    /// The last day on which the waiver applies.
    pub until: Day,
}

impl Waiver {
    /// Splits a waiver's resource, such as `bastion/tcp/22/from/CIDR+CIDR`, into the part before `/from/` and the
    /// source blocks. A resource without `/from/`, or of a check other than `CHECK_WITH_SOURCES`, is returned whole
    /// with `None`. The error is the text of a block that is malformed or has host bits set.
    pub(crate) fn split_sources<'a>(check: &str, resource: &'a str) -> Result<(&'a str, Option<Vec<IpNet>>), &'a str> {
        if check != CHECK_WITH_SOURCES {
            return Ok((resource, None));
        }
        let Some((group, blocks)) = resource.rsplit_once("/from/") else { return Ok((resource, None)) };

        let parse_block =
            |text: &'a str| text.parse::<IpNet>().ok().filter(|block| *block == block.trunc()).ok_or(text);
        let sources = blocks.split('+').map(parse_block).collect::<Result<Vec<_>, _>>()?;
        // When waivers are applied, the empty name matches every group.
        let group = if group == "*" { "" } else { group };
        Ok((group, Some(sources)))
    }
}

/// Parses the waivers, and records an error for each invalid one.
pub(super) fn parse(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) -> Vec<Waiver> {
    if draft.waivers.len() > MAX_WAIVERS {
        let reason = format!("found {} waivers; the limit is {MAX_WAIVERS}", draft.waivers.len());
        errors.push(validation_error("waivers", reason, "use a baseline: kvctl verify --write-baseline FILE"));
    }
    let specs = draft.waivers.iter().enumerate();
    specs.filter_map(|(index, spec)| parse_waiver(spec, &format!("waivers[{index}]"), errors)).collect()
}

fn parse_waiver(spec: &WaiverSpec, path: &str, errors: &mut Vec<ValidationError>) -> Option<Waiver> {
    let errors_before = errors.len();
    let mut refuse =
        |field: &str, reason: String, fix: &str| errors.push(validation_error(format!("{path}.{field}"), reason, fix));

    if !is_check_id(&spec.check) {
        refuse("check", format!("{:?} is not the id of a check", spec.check), "for example KV-SG-004");
    }

    let resource = spec.resource.trim();
    check_resource(&spec.check, resource, &mut refuse);

    let reason = spec.reason.trim();
    if reason.is_empty() || reason.chars().count() > MAX_REASON_LENGTH {
        refuse(
            "reason",
            format!("a reason must have 1 to {MAX_REASON_LENGTH} characters"),
            "explain why the finding is accepted",
        );
    }

    // `Day::parse` also accepts a timestamp, so the length is checked too.
    let until = if spec.until.len() == "YYYY-MM-DD".len() { Day::parse(&spec.until) } else { None };
    if until.is_none() {
        refuse("until", format!("{:?} is not a date", spec.until), "for example 2026-12-31");
    }

    let covers_all_resources = resource == "*";
    let resource = if covers_all_resources { None } else { Some(resource.to_owned()) };
    let reason = reason.to_owned();
    let waiver = Waiver { check: spec.check.clone(), resource, reason, until: until? };
    (errors.len() == errors_before).then_some(waiver)
}

/// Checks the length of a waiver's resource, and any source blocks in it.
fn check_resource(check_id: &str, resource: &str, refuse: &mut dyn FnMut(&str, String, &str)) {
    if resource.is_empty() || resource.chars().count() > MAX_RESOURCE_LENGTH {
        let fix = "parts of the fingerprint such as instance/a1, a name, or \"*\"";
        refuse("resource", format!("a resource must have 1 to {MAX_RESOURCE_LENGTH} characters"), fix);
    }
    if let Err(block) = Waiver::split_sources(check_id, resource) {
        let fix = "for example bastion/tcp/22/from/198.50.0.0/15+192.0.2.7/32";
        refuse("resource", format!("{block:?} is not a CIDR block"), fix);
    }
}

/// Returns whether `id` has the form of a check id, such as `KV-SG-004`.
fn is_check_id(id: &str) -> bool {
    let parts = id.strip_prefix("KV-").and_then(|rest| rest.split_once('-'));
    parts.is_some_and(|(topic, number)| {
        let is_valid_topic =
            !topic.is_empty() && topic.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit());
        is_valid_topic && number.len() == 3 && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Network;

    #[test]
    fn parses_only_valid_dates() {
        for (text, expected) in [
            ("2026-12-31", Some("2026-12-31")),
            ("2024-02-29", Some("2024-02-29")),
            ("2000-02-29", Some("2000-02-29")),
            ("2026-01-01T00:00:00Z", Some("2026-01-01")),
            ("2023-02-29", None),
            ("1900-02-29", None),
            ("2026-13-01", None),
            ("2026-00-10", None),
            ("2026-04-31", None),
            ("2026-4-3", None),
            ("2026-01-011", None),
            ("+026-01-01", None),
            ("tomorrow", None),
            ("", None),
            ("2026-01-0ü", None),
        ] {
            assert_eq!(Day::parse(text).map(|day| day.to_string()).as_deref(), expected, "{text:?}");
        }
        assert!(Day::parse("2026-09-30") < Day::parse("2026-10-01"));
    }

    #[test]
    fn invalid_waiver_reports_each_field() {
        let [check, resource, reason, until] = ["SG-4", " ", "", "2026-02-30"].map(str::to_owned);
        let waivers = vec![WaiverSpec { check, resource, reason, until }];
        let errors = Network::parse(NetworkSpec { waivers, ..NetworkSpec::default() }).expect_err("must be refused");
        let reported: Vec<String> = errors.iter().map(|one| format!("{one}; {}", one.fix)).collect();
        insta::assert_snapshot!(reported.join("\n"), @r#"
        waivers[0].check: "SG-4" is not the id of a check; for example KV-SG-004
        waivers[0].resource: a resource must have 1 to 255 characters; parts of the fingerprint such as instance/a1, a name, or "*"
        waivers[0].reason: a reason must have 1 to 255 characters; explain why the finding is accepted
        waivers[0].until: "2026-02-30" is not a date; for example 2026-12-31
        "#);
    }
}
