//! Explains YAML syntax errors in terms of what the user typed.
//!
//! The library describes its internal state ("cannot start any token"). This module searches the text for common
//! mistakes: tabs, non-ASCII spaces, duplicate keys, and numbers with a unit or in quotes. Other errors keep the
//! library's message.

use super::SpecProblem;

/// Explains a syntax error. `line` and `reason` come from the YAML library.
pub(super) fn explain(text: &str, line: usize, reason: &str) -> SpecProblem {
    let problem =
        |line: usize, reason: String, fix: &str| SpecProblem { line, path: String::new(), reason, fix: fix.to_owned() };
    let first_line_where = |is_wrong: fn(&str) -> bool| text.lines().position(is_wrong).map(|index| index + 1);
    let is_indented_with_tab =
        |line: &str| line.chars().take_while(|letter| letter.is_whitespace()).any(|letter| letter == '\t');

    if let Some((key, [earlier, later])) = find_duplicate_key(text, reason) {
        return problem(later, format!("{key} is already set on line {earlier}"), "use only one of them");
    }
    // The library reads a longer number as a fraction, but has no type for one of 20 to 39 digits.
    if reason.contains("` as u128") || reason.contains("` as i128") {
        return problem(line, "the number is too long for YAML".to_owned(), "put it in quotes");
    }
    if let Some(line) = first_line_where(is_indented_with_tab) {
        return problem(line, "the line begins with a tab, which YAML does not allow".to_owned(), "indent with spaces");
    }
    if let Some(line) = first_line_where(|line| line.contains(is_non_ascii_space)) {
        return problem(line, NON_ASCII_SPACE_ERROR.to_owned(), NON_ASCII_SPACE_FIX);
    }
    problem(line, reason.to_owned(), "")
}

/// The error for a non-ASCII space, typically pasted from a word processor or a web page.
pub(super) const NON_ASCII_SPACE_ERROR: &str =
    "the line contains a no-break space, which YAML does not treat as whitespace";
/// The fix for a non-ASCII space.
pub(super) const NON_ASCII_SPACE_FIX: &str = "replace it with an ordinary space";

/// Whether a character looks like a space but is not whitespace in YAML.
pub(super) fn is_non_ascii_space(letter: char) -> bool {
    letter.is_whitespace() && !letter.is_ascii()
}

/// Returns the column at which `line` sets `key`, after any indentation and list dashes.
fn key_column(line: &str, key: &str) -> Option<usize> {
    let column = line.find(|letter| !matches!(letter, ' ' | '-'))?;
    let (before_colon, _) = line[column..].split_once(':')?;
    let name = before_colon.trim().trim_matches(['"', '\'']);
    (name == key).then_some(column)
}

/// Returns the duplicate key that the library reported, and both of its 1-based line numbers.
fn find_duplicate_key(text: &str, reason: &str) -> Option<(String, [usize; 2])> {
    let (_, rest) = reason.split_once("duplicate entry with key \"")?;
    let key = rest.split('"').next()?;
    let lines: Vec<&str> = text.lines().collect();

    // Two occurrences are duplicates only within one mapping: in the same column, with no shallower line between them.
    for (earlier, line) in lines.iter().enumerate() {
        let Some(column) = key_column(line, key) else { continue };
        for (later, line) in lines.iter().enumerate().skip(earlier + 1) {
            let indent = line.len() - line.trim_start_matches(' ').len();
            let ends_mapping = !line.trim().is_empty() && indent < column;
            if ends_mapping {
                break;
            }
            if key_column(line, key) == Some(column) {
                return Some((key.to_owned(), [earlier + 1, later + 1]));
            }
        }
    }
    None
}

/// Returns the error and the suggested fix for a string that should be an integer.
pub(super) fn explain_invalid_number(text: &str) -> (String, String) {
    let without_separators: String =
        text.chars().filter(|letter| !matches!(letter, '_' | '\'' | ',') && !letter.is_whitespace()).collect();
    let leading_digits = without_separators.bytes().take_while(u8::is_ascii_digit).count();
    let has_unit = leading_digits < without_separators.len();
    // YAML normally reads plain digits as a string only if they are in quotes.
    let is_quoted_number = leading_digits == text.len();

    let fix = if leading_digits == 0 {
        String::new()
    } else if has_unit {
        "write the number alone, without a unit".to_owned()
    } else if is_quoted_number {
        format!("write {without_separators} without quotes")
    } else {
        format!("write {without_separators}")
    };
    (format!("{text:?} is not a whole number"), fix)
}

#[cfg(test)]
mod tests {
    use crate::spec::parse;

    fn reported(text: &str) -> String {
        parse(text).expect_err("it is wrong").to_string().lines().skip(1).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn explains_common_yaml_mistakes() {
        let aws = |lines: &str| reported(&format!("provider: aws\n{lines}\n"));
        for (lines, expected) in [
            ("volume_gib: \"200\"", r#"line 2     volume_gib  "200" is not a whole number; write 200 without quotes"#),
            ("volume_gib: 1_000", r#"line 2     volume_gib  "1_000" is not a whole number; write 1000"#),
            (
                "volume_gib: 200GB",
                r#"line 2     volume_gib  "200GB" is not a whole number; write the number alone, without a unit"#,
            ),
            ("volume_gib: 20.5", "line 2     volume_gib  20.5 is not a whole number in range"),
            (
                "ports:\n\tapi: 8080",
                "line 3       the line begins with a tab, which YAML does not allow; indent with spaces",
            ),
            (
                "volume_gib:\u{a0}200\nreplicas: 3",
                "line 2       the line contains a no-break space, which YAML does not treat as whitespace; replace it with an ordinary space",
            ),
            (
                "volume_gib\u{a0}: 200",
                "line 2     volume_gib\u{a0}  the line contains a no-break space, which YAML does not treat as whitespace; replace it with an ordinary space",
            ),
            (
                "region: us-east-1\nregion: eu-west-1",
                "line 3       region is already set on line 2; use only one of them",
            ),
            (
                "zones:\n- name: us-east-1a\n- name: us-east-1b\n  nodes: 1\n  name: us-east-1c",
                "line 6       name is already set on line 4; use only one of them",
            ),
            ("tags: {Id: 123456789012345678901234}", "line 2       the number is too long for YAML; put it in quotes"),
        ] {
            assert_eq!(aws(lines), expected, "{lines}");
        }
    }

    #[test]
    fn a_number_may_be_a_name() {
        for text in ["provider: aws\nenvironment: 7\n", "provider: aws\naccount: 123456789012 # ours\n"] {
            assert!(parse(text).is_ok(), "{text}");
        }
    }
}
