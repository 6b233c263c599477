//! Splits the token list across as many SSM parameters as it needs.
//!
//! The first parameter has the name that release 0.1.0 reads, and is a valid list by itself. Each part but the last
//! ends with a comment that gives the next part's name and digest, so a reader detects a concurrent update and retries.
//! The parts are written from last to first.

use sha2::{Digest, Sha256};

/// The size limit of a standard-tier parameter.
pub(crate) const MAX_PARAMETER_BYTES: usize = 4096;
/// The prefix of the continuation comment. `machine.sh` and kvctl's instance script search for it.
const CONTINUATION_PREFIX: &str = "# continued in ";
/// The space reserved for the continuation comment; enough for 999 parts.
const CONTINUATION_BYTES: usize = 64;
/// The length of the digest prefix in the continuation comment.
const DIGEST_BYTES: usize = 8;

/// Returns the parameter name of the part with this 0-based index. `first` is the name of part 0.
#[must_use]
pub(crate) fn part_name(first: &str, index: usize) -> String {
    if index == 0 { first.to_owned() } else { format!("{first}-{}", index + 1) }
}

/// Whether `name` is a continuation of the list whose first parameter is `first`.
#[must_use]
pub(crate) fn is_further_part(first: &str, name: &str) -> bool {
    let number = name.strip_prefix(first).and_then(|rest| rest.strip_prefix('-'));
    number.is_some_and(|number| !number.is_empty() && number.bytes().all(|digit| digit.is_ascii_digit()))
}

/// Returns the digest by which a continuation comment identifies `part`.
fn short_digest(part: &str) -> String {
    hex::encode(&Sha256::digest(part.as_bytes())[..DIGEST_BYTES])
}

/// Splits a list into parameter values. `first` is the first parameter's path relative to the cluster.
#[must_use]
pub fn split_into_parameters(first: &str, list: &str) -> Vec<String> {
    if list.len() <= MAX_PARAMETER_BYTES {
        return vec![list.to_owned()];
    }

    let mut parts = Vec::new();
    let mut part = String::new();
    for line in list.lines() {
        let needed_bytes = part.len() + "\n".len() + line.len() + CONTINUATION_BYTES;
        if needed_bytes > MAX_PARAMETER_BYTES {
            parts.push(std::mem::take(&mut part));
        }
        // Newlines go only between lines, because the shell would strip a trailing one.
        if !part.is_empty() {
            part.push('\n');
        }
        part.push_str(line);
    }
    parts.push(part);

    // A part's digest covers its own continuation comment, so the comments are added from last to first.
    for index in (1..parts.len()).rev() {
        let digest = short_digest(&parts[index]);
        let next = part_name(first, index);
        parts[index - 1].push_str(&format!("\n{CONTINUATION_PREFIX}{next} {digest}"));
    }
    parts
}

/// Whether another part follows this one.
#[cfg(feature = "aws")]
pub(crate) fn is_continued(part: &str) -> bool {
    part.lines().next_back().is_some_and(|line| line.starts_with(CONTINUATION_PREFIX))
}

/// Reverses [`split_into_parameters`]. Returns `None` if a part is missing or belongs to another version of the list.
#[cfg(feature = "aws")]
pub(crate) fn join_parts(parts: &[String]) -> Option<String> {
    let last = parts.last().filter(|last| !is_continued(last))?;
    let mut list = String::new();
    for (part, next) in parts.iter().zip(&parts[1..]) {
        let without_digest = part.strip_suffix(&short_digest(next))?;
        let (tokens, _next_name) = without_digest.rsplit_once(CONTINUATION_PREFIX)?;
        list.push_str(tokens);
    }

    // Splitting drops the list's final newline, so it is restored here.
    let was_split = !list.is_empty();
    Some(if was_split { format!("{list}{last}\n") } else { last.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(tokens: usize) -> String {
        (0..tokens).map(|at| format!("read app{at} {}\n", "5f".repeat(32))).collect()
    }

    #[test]
    #[cfg(feature = "aws")]
    fn joining_restores_the_list_and_refuses_mixed_versions() {
        let list = "read app 0123456789abcdef\n".repeat(400);
        let mut parts = split_into_parameters("tokens", &list);
        assert_eq!((parts.len(), join_parts(&parts)), (3, Some(list)));
        assert_eq!(join_parts(&parts[..2]), None);
        parts[2].push('0');
        assert_eq!(join_parts(&parts), None);
    }

    #[test]
    fn short_list_is_one_parameter() {
        assert_eq!(split_into_parameters("tokens", &list(40)), [list(40)]);
        assert_eq!(split_into_parameters("tokens", ""), [""]);
    }

    #[test]
    fn long_token_list_splits_at_line_boundaries() {
        let long = format!("# read shop@{} {}\n", "a".repeat(3072), "5f".repeat(32));
        let all = list(600) + &long + &list(400);
        let parts = split_into_parameters("tokens", &all);
        assert!(parts.len() > 20 && parts.iter().all(|part| part.len() <= MAX_PARAMETER_BYTES), "{}", parts.len());
        let lines = parts.iter().flat_map(|part| part.lines()).filter(|line| !line.starts_with(CONTINUATION_PREFIX));
        assert_eq!(lines.map(|line| format!("{line}\n")).collect::<String>(), all);
        let reported =
            parts[0].lines().last().and_then(|line| line.strip_prefix(CONTINUATION_PREFIX)).expect("there is more");
        let digest = hex::encode(Sha256::digest(parts[1].as_bytes()));
        assert_eq!(reported, format!("tokens-2 {}", &digest[..2 * DIGEST_BYTES]));
    }

    #[test]
    fn recognises_continuation_parameter_names() {
        for (name, further) in [
            ("/c/tokens", false),
            ("/c/tokens-2", true),
            ("/c/tokens-", false),
            ("/c/tokens-a", false),
            ("/c/x-2", false),
        ] {
            assert_eq!(is_further_part("/c/tokens", name), further, "{name}");
        }
        assert_eq!([0, 1, 41].map(|index| part_name("tokens", index)), ["tokens", "tokens-2", "tokens-42"]);
    }
}
