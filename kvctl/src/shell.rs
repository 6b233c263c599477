//! Quotes words for a POSIX shell.
//!
//! Hints and the commands that run on hosts share this rule. A word gets one pair of single quotes, which `advice`
//! relies on when it reads a hint back. The crate shlex would cut it into parts with different quotes.

/// Quotes a string for a POSIX shell.
#[must_use]
pub(crate) fn shell_quote(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-+=:@%,".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}
