//! Quotes words for a POSIX shell.
//!
//! Hints and the commands that run on hosts share this rule.

/// Quotes a string for a POSIX shell.
#[must_use]
pub fn shell_quote(text: &str) -> String {
    let plain = |one: char| one.is_ascii_alphanumeric() || "/._-+=:@%,".contains(one);
    if !text.is_empty() && text.chars().all(plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}
