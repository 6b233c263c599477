//! Removes sensitive values from the findings and notes of a cluster's report.
//!
//! Numbers and short strings are replaced only as whole words. Replacing them within an id or an address would garble
//! the report, and a reader who knows that address could infer the value.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::verify::exposure::inventory::SENSITIVE;
use crate::verify::finding::{Finding, Witness};

/// Shorter strings, such as `tcp`, are parts of too many other words.
const MIN_SUBSTRING_BYTES: usize = 4;

/// Replaces the sensitive `values` in a finding's texts. The witness, an example packet, is dropped if it shows one of
/// them, and also if a text did, because the packet may be derived from that value.
pub(super) fn redact_finding(finding: &mut Finding, values: &[String]) {
    let Finding { summary, resource, witness, because, intended, fix, desired, fingerprint, .. } = finding;
    witness.take_if(|witness| values.iter().any(|value| reveals(witness, value)));
    let texts = [summary, intended, fix, fingerprint, &mut resource.id, &mut resource.name];
    for text in texts.into_iter().chain(because).chain(desired.iter_mut().map(|key| &mut key.role)) {
        let redacted = redact_text(text, values);
        if redacted != *text {
            *text = redacted;
            *witness = None;
        }
    }
}

/// Whether the sample packet shows a sensitive value: as a port, as an address in that block, or in its blocker's id.
fn reveals(witness: &Witness, value: &str) -> bool {
    let block = value.parse::<IpNet>().ok();
    let is_within = |text: &String| {
        text == value || block.zip(text.parse::<IpAddr>().ok()).is_some_and(|(block, address)| block.contains(&address))
    };

    let reveals_port =
        value.parse().is_ok_and(|port: u16| [witness.source_port, witness.destination_port].contains(&port));
    let reveals_address = [&witness.source, &witness.destination].into_iter().any(is_within);
    let reveals_blocker = witness.stopped_by.as_ref().is_some_and(|id| replace_value(id, value) != *id);
    reveals_port || reveals_address || reveals_blocker
}

/// Replaces each of the values, in their order.
#[must_use]
pub fn redact_text(text: &str, values: &[String]) -> String {
    values.iter().fold(text.to_owned(), |text, value| replace_value(&text, value))
}

fn replace_value(text: &str, value: &str) -> String {
    let only_whole_words = value.len() < MIN_SUBSTRING_BYTES || value.parse::<i32>().is_ok();
    let mut result = String::new();
    let mut copied_until = 0;
    for (start, _) in text.match_indices(value) {
        let end = start + value.len();
        if !only_whole_words || is_between_words(&text[..start], &text[end..]) {
            result.extend([&text[copied_until..start], SENSITIVE]);
            copied_until = end;
        }
    }
    result + &text[copied_until..]
}

/// Whether the text between `before` and `after` is a whole word. An address with its prefix length counts as one word.
fn is_between_words(before: &str, after: &str) -> bool {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let before_slash = before.strip_suffix('/').and_then(|rest| rest.rsplit([' ', '/', '(', '"']).next());

    let is_within_word = before.ends_with(char::is_alphanumeric) || after.starts_with(char::is_alphanumeric);
    let is_octet = before.strip_suffix('.').is_some_and(|rest| rest.ends_with(is_digit))
        || after.strip_prefix('.').is_some_and(|rest| rest.starts_with(is_digit));
    let is_prefix_length = before_slash.is_some_and(|word| word.parse::<IpAddr>().is_ok());
    !(is_within_word || is_octet || is_prefix_length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_short_strings_are_replaced_as_whole_words() {
        let text = "22.0.22.0/22 may reach tcp/22-220 of sg-22a on gp2, not gp22, with 22.";
        let redacted = redact_text(text, &["gp2".to_owned(), "22".to_owned()]).replace(SENSITIVE, "?");
        assert_eq!(redacted, "22.0.22.0/22 may reach tcp/?-220 of sg-22a on ?, not gp22, with ?.");
    }
}
