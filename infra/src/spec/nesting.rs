//! Refuses YAML that would take the library too long: deep nesting, and aliases that expand without bound.
//!
//! The library's scanner does work in proportion to the bracket depth for every token, and checks its own depth limit
//! only after it has scanned the whole text. So the depth is estimated here first, in one pass. A second YAML
//! parser would not do, because it may stop at a text that this library keeps scanning.

use std::cell::Cell;
use std::fmt;

use serde::de::{self, DeserializeSeed, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::{MAX_BYTES, SpecProblem};

/// Deepest nesting of `[` and `{`. A specification needs four levels.
const MAX_DEPTH: usize = 64;
/// The limit on the number of values plus string bytes after alias expansion. A file without aliases stays below it.
const MAX_EXPANDED_SIZE: usize = 2 * MAX_BYTES;

/// The reason why a text must not reach the parser, if there is one.
pub(super) fn check_limits(text: &str) -> Option<SpecProblem> {
    let problem = |line, reason, fix: &str| SpecProblem { line, path: String::new(), reason, fix: fix.to_owned() };
    if let Some(line) = first_too_deep_line(text) {
        let reason = format!("brackets are nested more than {MAX_DEPTH} levels deep");
        return Some(problem(line, reason, "close them, or remove the nesting"));
    }

    if let Some(line) = excessive_alias_line(text) {
        let reason = format!("aliases expand to more than {MAX_EXPANDED_SIZE} bytes");
        return Some(problem(line, reason, "use fewer aliases"));
    }
    None
}

/// Returns the first line that may hold an alias (`*name`), if the aliases expand the text beyond the size limit.
fn excessive_alias_line(text: &str) -> Option<usize> {
    let first_alias_index = text.lines().position(|line| line.contains('*'))?;
    let expanded_size = Cell::new(0);
    // This pass only measures the expanded size. Its errors are ignored, because the real parse reports them.
    drop(SizeCounter(&expanded_size).deserialize(serde_yaml::Deserializer::from_str(text)));
    (expanded_size.get() > MAX_EXPANDED_SIZE).then_some(first_alias_index + 1)
}

/// The greatest depth that the scanner can have in each of its states; none where it cannot be in that state.
#[derive(Default)]
struct ScannerDepths {
    plain: usize,
    single_quoted: Option<usize>,
    double_quoted: Option<usize>,
    escaped: Option<usize>,
    comment: Option<usize>,
    tag: Option<usize>,
}

impl ScannerDepths {
    /// Returns the greatest bracket depth for each state that the scanner may be in after `letter`.
    ///
    /// A state either continues or is entered from plain text. `None` marks an impossible state and is less than any
    /// depth, so `max` picks the deepest possibility.
    fn after(self, letter: char, previous: char) -> Self {
        let opened_by =
            |opener: char| carry_if(Some(self.plain), letter == opener && may_start_token(letter, previous));
        // After a backslash, any letter returns to the double-quoted string.
        let still_double_quoted = carry_if(self.double_quoted, letter != '"' && letter != '\\').max(self.escaped);
        Self {
            plain: self.plain_depth_after(letter),
            single_quoted: carry_if(self.single_quoted, letter != '\'').max(opened_by('\'')),
            double_quoted: still_double_quoted.max(opened_by('"')),
            escaped: carry_if(self.double_quoted, letter == '\\'),
            comment: carry_if(self.comment, !is_line_break(letter)).max(opened_by('#')),
            tag: carry_if(self.tag, !letter.is_whitespace()).max(opened_by('!')),
        }
    }

    /// Returns the greatest depth in plain text after `letter`, which continues that text or ends a string, comment
    /// or tag.
    fn plain_depth_after(&self, letter: char) -> usize {
        let depth_if_still_plain = match letter {
            '[' | '{' => self.plain + 1,
            ']' | '}' => self.plain.saturating_sub(1),
            _ => self.plain,
        };
        let depths_if_back_to_plain = [
            carry_if(self.single_quoted, letter == '\''),
            carry_if(self.double_quoted, letter == '"'),
            carry_if(self.comment, is_line_break(letter)),
            // A comma may end a tag or be part of it, so `after` keeps the tag state too.
            carry_if(self.tag, letter.is_whitespace() || letter == ','),
        ];
        depths_if_back_to_plain.into_iter().flatten().fold(depth_if_still_plain, usize::max)
    }
}

/// Carries a state's depth into the next state if `condition` allows that transition.
const fn carry_if(depth: Option<usize>, condition: bool) -> Option<usize> {
    if condition { depth } else { None }
}

/// Whether `letter` may start a token. Only there does a quote, `#` or `!` open a string, comment or tag.
fn may_start_token(letter: char, previous: char) -> bool {
    const BYTE_ORDER_MARK: char = '\u{feff}';
    match letter {
        '"' | '\'' => previous.is_whitespace() || previous == BYTE_ORDER_MARK || "[{,:?'".contains(previous),
        _ => !previous.is_ascii_alphanumeric(),
    }
}

const fn is_line_break(letter: char) -> bool {
    matches!(letter, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

/// The line at which the depth may pass the limit.
///
/// Only a full parser knows whether a quote starts a string, in which `]` closes nothing. This follows both readings
/// and keeps the deeper one, so it never underestimates.
fn first_too_deep_line(text: &str) -> Option<usize> {
    let mut depths = ScannerDepths::default();
    let mut line = 1;
    // A token may begin at the start of the text, just as after a space.
    let mut previous = ' ';
    for letter in text.chars() {
        depths = depths.after(letter, previous);
        // Brackets nest only in plain text, outside strings and comments, so only that depth can grow.
        if depths.plain > MAX_DEPTH {
            return Some(line);
        }
        if letter == '\n' {
            line += 1;
        }
        previous = letter;
    }
    None
}

/// Adds up the size of a document without building it, and stops at [`MAX_EXPANDED_SIZE`].
#[derive(Clone, Copy)]
struct SizeCounter<'a>(&'a Cell<usize>);

impl SizeCounter<'_> {
    fn add<E: de::Error>(self, size: usize) -> Result<(), E> {
        self.0.set(self.0.get() + size);
        if self.0.get() > MAX_EXPANDED_SIZE { Err(E::custom("too large")) } else { Ok(()) }
    }
}

impl<'de> DeserializeSeed<'de> for SizeCounter<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.add(1)?;
        deserializer.deserialize_any(self)
    }
}

/// Visitor methods for scalars that count as one value and no text.
macro_rules! scalars {
    ($($method:ident($($kind:ty)?)),*) => {
        $(fn $method<E: de::Error>(self $(, _: $kind)?) -> Result<(), E> { Ok(()) })*
    };
}

impl<'de> Visitor<'de> for SizeCounter<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    scalars!(visit_unit(), visit_none(), visit_bool(bool), visit_f64(f64));
    scalars!(visit_i64(i64), visit_u64(u64), visit_i128(i128), visit_u128(u128));

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        self.add(text.len())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while entries.next_entry_seed(self, self)?.is_some() {}
        Ok(())
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        tagged.variant_seed(self)?.1.newtype_variant_seed(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(text: &str) -> Option<(usize, String)> {
        check_limits(text).map(|problem| (problem.line, problem.reason))
    }

    #[test]
    fn deep_nesting_is_refused_however_closers_are_hidden() {
        for level in ["[", "{a: ", "[\"]\", ", "[']', ", "[\"\\\"]\", ", "['a'']', ", "[ #]\r", "[!<]> a, "] {
            let text = format!("name: it's [ \"\nzones: {}", level.repeat(1000));
            assert_eq!(reason(&text), Some((2, "brackets are nested more than 64 levels deep".to_owned())), "{level}");
        }
        assert!(crate::spec::parse(&format!("zones: {}", "[".repeat(200_000))).is_err());
    }

    #[test]
    fn many_shallow_brackets_pass() {
        let rule = "- {group: 'a', ports: [1, 2], description: \"it's [ours]\"} # see [1]\n- \"other\"\n";
        assert_eq!(reason(&format!("rules:\n{}", rule.repeat(1000))), None);
    }

    #[test]
    fn aliases_pass_until_they_expand_too_far() {
        let text = |uses| format!("a: &x !t [{}]\nb: [{}]\n", "1, word,".repeat(500), "*x,".repeat(uses));
        assert_eq!(reason(&text(10)), None);
        assert_eq!(reason(&text(10_000)), Some((2, "aliases expand to more than 524288 bytes".to_owned())));
    }
}
