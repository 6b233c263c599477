//! Replaces the Rust type names in serde's messages with JSON's words.
//!
//! A derived parser reports `expected struct Saved` or `expected u16`, which mean nothing to the person who edited the
//! file. Every error passes through here once, so a new kind of file needs no code of its own.

const INTEGER_TYPES: [&str; 12] =
    ["u8", "u16", "u32", "u64", "u128", "usize", "i8", "i16", "i32", "i64", "i128", "isize"];

/// Phrases that a type name follows, and what replaces both. Longer phrases come first.
const PHRASE_REPLACEMENTS: [(&str, &str); 9] = [
    ("expected struct variant ", "expected an object"),
    ("expected struct ", "expected an object"),
    ("expected tuple struct ", "expected an array"),
    ("expected tuple variant ", "expected an array"),
    ("expected internally tagged enum ", "expected an object"),
    ("expected adjacently tagged enum ", "expected an object"),
    ("expected enum ", "expected one of the known names"),
    ("data did not match any variant of untagged enum ", "a value has none of the accepted forms"),
    ("expected variant ", "expected a name"),
];

/// Replaces the Rust type names in a serde error message with JSON terms.
pub(super) fn replace(text: &str) -> String {
    let mut text = text.to_owned();
    for (phrase, plain) in PHRASE_REPLACEMENTS {
        text = replace_word_after(&text, phrase, |_| Some(plain.to_owned()));
    }
    replace_word_after(&text, "expected ", |word| match word {
        "f32" | "f64" => Some("expected a number".to_owned()),
        _ if INTEGER_TYPES.contains(&word) => Some("expected a whole number in range".to_owned()),
        _ => None,
    })
}

/// Replaces each `phrase` and the identifier after it with `replacement_for(identifier)`, unless that returns `None`.
fn replace_word_after(text: &str, phrase: &str, replacement_for: impl Fn(&str) -> Option<String>) -> String {
    let is_identifier_char = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, ':' | '_');
    let mut pieces = text.split(phrase);
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let word_end = piece.find(|letter| !is_identifier_char(letter)).unwrap_or(piece.len());
        let (word, rest) = piece.split_at(word_end);
        result += &replacement_for(word).unwrap_or_else(|| format!("{phrase}{word}"));
        result += rest;
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serde_messages_name_no_rust_type() {
        fn check<T: serde::de::DeserializeOwned + std::fmt::Debug>(json: &str, expected: &str) {
            assert_eq!(replace(&serde_json::from_str::<T>(json).unwrap_err().to_string()), expected);
        }
        check::<crate::context::ClusterContext>(
            "7",
            "invalid type: integer `7`, expected an object at line 1 column 1",
        );
        check::<u8>("300", "invalid value: integer `300`, expected a whole number in range at line 1 column 3");
        check::<f64>("null", "invalid type: null, expected a number at line 1 column 4");
        check::<String>("1", "invalid type: integer `1`, expected a string at line 1 column 1");
    }
}
