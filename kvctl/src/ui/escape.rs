//! Escapes foreign text before a person sees it.
//!
//! Raw control characters could move the cursor, change the title, inject input or reverse the text after them.

use std::borrow::Cow;

use text_file::terminal::is_unsafe_char;

pub(super) const BOLD_GREEN: &str = "\x1b[1;32m";
pub(super) const BOLD_YELLOW: &str = "\x1b[1;33m";
pub(super) const BOLD_RED: &str = "\x1b[1;31m";
pub(super) const RESET: &str = "\x1b[0m";

fn needs_escape(letter: char) -> bool {
    is_unsafe_char(letter) && !matches!(letter, '\n' | '\t')
}

/// Escapes a message, except for the colours that kvctl itself uses.
pub(super) fn message(text: &str) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return text.into();
    }
    let starts_colour = |rest: &str| [BOLD_GREEN, BOLD_YELLOW, BOLD_RED, RESET].iter().any(|it| rest.starts_with(it));
    let mut escaped = String::with_capacity(text.len());
    for (index, letter) in text.char_indices() {
        push_letter(&mut escaped, letter, needs_escape(letter) && !starts_colour(&text[index..]));
    }
    escaped.into()
}

/// Escapes a stored value, and ends it with a newline.
pub(super) fn value(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() + 1);
    for chunk in bytes.utf8_chunks() {
        chunk.valid().chars().for_each(|letter| push_letter(&mut text, letter, needs_escape(letter)));
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text
}

fn push_letter(text: &mut String, letter: char, is_escaped: bool) {
    if is_escaped { text.extend(letter.escape_default()) } else { text.push(letter) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_no_control_characters() {
        assert_eq!(value(b""), "\n");
        assert_eq!(value("gr\u{fc}n\tx\n".as_bytes()), "gr\u{fc}n\tx\n");
        assert_eq!(value(b"a\x1b]0;title\x07b\r"), "a\\u{1b}]0;title\\u{7}b\\r\n");
        assert_eq!(value(b"\xff\x00"), "\\xff\\u{0}\n");
        assert_eq!(value("\u{9b}2J\u{202e}".as_bytes()), "\\u{9b}2J\\u{202e}\n");
    }

    #[test]
    fn messages_keep_only_the_own_colours() {
        let painted = format!("{BOLD_RED}FAIL{RESET}\n");
        assert_eq!(message(&format!("{painted}\x1b[2J\u{202e}\r")), format!("{painted}\\u{{1b}}[2J\\u{{202e}}\\r"));
    }
}
