//! Recognises the characters with which foreign text could control a terminal, or disguise what it shows.
//!
//! Names, tags and values come from files, AWS and other users of a cluster.

/// Whether a character is a control character, or changes the direction of the text after it.
#[must_use]
pub fn is_unsafe_char(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
