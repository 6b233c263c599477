//! The defects that the exposure checks find in the security groups of any account.
//!
//! Which ports are open is decided in `exposure`.

use super::{Defect, list_truncated};
use crate::network::DeniedRow;

#[derive(thiserror::Error, Debug)]
pub(in crate::verify) enum ExposureDefect<'a> {
    #[error("{} may reach {ports}{} of {group}; {arrival}", describe_sources(.sources, *.is_internet), services_suffix(.services))]
    Open {
        sources: &'a [String],
        is_internet: bool,
        /// Whether the sources are not the internet, but too many for one organisation's sites.
        is_wide: bool,
        ports: &'a str,
        services: &'a [&'static str],
        group: &'a str,
        arrival: &'a str,
    },
    #[error("{group} allows {ports} from {}, which is denied: {}", .row.from, .row.reason)]
    Denied { group: &'a str, ports: &'a str, row: &'a DeniedRow },
    #[error("could not be determined: {what}")]
    Unknown { what: &'a str },
    #[error("a row of `denied` names the group {name:?}, which was not found or is being deleted")]
    NoSuchGroup { name: &'a str },
    #[error("a row of `denied` names the group {name:?}, which was not found, but {similar:?} is nearly that")]
    SimilarGroup { name: &'a str, similar: &'a str },
}

impl Defect for ExposureDefect<'_> {
    fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown { .. } | Self::NoSuchGroup { .. } | Self::SimilarGroup { .. })
    }

    fn fix(&self) -> Option<String> {
        match self {
            Self::NoSuchGroup { .. } => Some("use a group's name, id or Terraform address, or \"*\"".to_owned()),
            Self::SimilarGroup { name, .. } => {
                Some(format!("correct the name; if it is a group of another stack, add a waiver for similar/{name}"))
            }
            Self::Unknown { .. } => Some(
                "make the value known or readable, or add a waiver and verify the account after the apply".to_owned(),
            ),
            Self::Open { is_wide: true, .. } => {
                Some("check the prefix length: the sources are very many public addresses; if they are intended, add a waiver \
                 for GROUP/from/CIDR".to_owned())
            }
            Self::Open { .. } | Self::Denied { .. } => None,
        }
    }
}

fn describe_sources(sources: &[String], is_internet: bool) -> String {
    if is_internet { format!("the internet ({})", list_truncated(sources)) } else { list_truncated(sources) }
}

fn services_suffix(services: &[&str]) -> String {
    if services.is_empty() { String::new() } else { format!(" ({})", list_truncated(services)) }
}
