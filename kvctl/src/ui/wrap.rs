//! Wraps text between words, for a terminal. It is pure.
//!
//! A continued row is indented past its label. A line with a command is left to the terminal, so that it can be pasted.
//! A word is never split, and every character counts as one column.

use super::command_lines::has_command;

/// A phrase of at most this width, such as an item of a list, is not split.
const MAX_UNSPLIT_PHRASE: usize = 32;
/// The widest label that continued rows are indented past.
const MAX_LABEL: usize = 17;

/// Wraps each line that is wider than `width` and has no command.
pub(super) fn wrap(text: &str, width: usize) -> String {
    let fit = |line: &str| {
        if visible_width(line) <= width || has_command(line) { line.to_owned() } else { wrap_line(line, width) }
    };
    text.split('\n').map(fit).collect::<Vec<_>>().join("\n")
}

/// Wraps a line phrase by phrase, where a phrase is a run of words between punctuation.
pub(super) fn wrap_line(line: &str, width: usize) -> String {
    if visible_width(line) <= width {
        return line.to_owned();
    }

    let words = split_words(line);
    // On a narrow terminal, the indentation must leave most of each row for the text.
    let max_indent = width / 3;
    let indent = hanging_indent(&words).min(max_indent);
    let mut rows = WrappedRows { text: String::new(), column: 0, indent, width };
    for phrase in words.chunk_by(|word, next| !starts_phrase(word, next)) {
        rows.push_phrase(phrase);
    }
    rows.text
}

/// A word with the spaces before it.
struct Word<'a> {
    gap: &'a str,
    text: &'a str,
}

impl Word<'_> {
    fn width(&self) -> usize {
        self.gap.len() + visible_width(self.text)
    }
}

/// Splits a line at spaces.
fn split_words(line: &str) -> Vec<Word<'_>> {
    let mut words = Vec::new();
    let mut rest = line.trim_end_matches(' ');
    while !rest.is_empty() {
        let gap_length = rest.len() - rest.trim_start_matches(' ').len();
        let (gap, tail) = rest.split_at(gap_length);
        let (text, after_word) = tail.split_at(tail.find(' ').unwrap_or(tail.len()));
        words.push(Word { gap, text });
        rest = after_word;
    }
    words
}

fn starts_phrase(previous: &Word<'_>, word: &Word<'_>) -> bool {
    let is_quoted_key = previous.text.starts_with('`') && previous.text.ends_with(':');
    (previous.text.ends_with([',', ';', ':', '.', ')', '`']) && !is_quoted_key)
        || word.gap.len() > 1
        || word.text.starts_with(['(', '`'])
}

/// Returns the column after the line's label: words followed by two spaces, a bullet, or a prefix such as `error:`.
/// Without a label, returns the line's own indentation.
fn hanging_indent(words: &[Word<'_>]) -> usize {
    let Some(first) = words.first() else { return 0 };
    let mut column = first.width();
    for word in &words[1..] {
        let follows_label = word.gap.len() >= 2;
        let start_column = column + word.gap.len();
        if follows_label && start_column <= MAX_LABEL {
            return start_column;
        }
        column += word.width();
    }

    let is_bullet = visible_width(first.text) == 1 && !first.text.starts_with(char::is_alphanumeric);
    let is_label = matches!(first.text, "error:" | "warning:" | "note:");
    if is_bullet || is_label { first.width() + 1 } else { first.gap.len() }
}

/// The rows of one line so far.
struct WrappedRows {
    text: String,
    column: usize,
    indent: usize,
    width: usize,
}

impl WrappedRows {
    /// Appends a word, on a new row if it does not fit.
    fn push(&mut self, word: &Word<'_>) {
        let end_column = self.column + word.width();
        // Continued rows are indented past the label, so moving the first word after it to a new row gains no room.
        // The exception is a word that fits the terminal only without the indentation.
        let is_first_after_label = self.column + word.gap.len() <= self.indent;
        let fits_only_unindented = end_column > self.width && visible_width(word.text) <= self.width;
        let stays_with_label = is_first_after_label && !fits_only_unindented;

        if self.text.is_empty() || stays_with_label || end_column <= self.width {
            self.text.push_str(word.gap);
            self.column += word.width();
        } else {
            // A long name or URL gives up the indentation rather than be split by the terminal.
            let indent = self.indent.min(self.width.saturating_sub(visible_width(word.text)));
            self.text.push_str(&format!("\n{}", " ".repeat(indent)));
            self.column = indent + visible_width(word.text);
        }
        self.text.push_str(word.text);
    }

    /// Appends a non-empty run of words. A count such as `3 nodes` or a short phrase is treated as one word
    /// if it fits a row, so that it is not split.
    fn push_phrase(&mut self, phrase: &[Word<'_>]) {
        let joined: String = phrase.iter().flat_map(|word| [word.gap, word.text]).collect();
        let unsplit = Word { gap: phrase[0].gap, text: joined.trim_start_matches(' ') };

        let is_count = matches!(phrase, [number, _noun] if number.text.parse::<usize>().is_ok());
        let is_short = visible_width(unsplit.text) <= MAX_UNSPLIT_PHRASE;
        let fits_a_row = self.indent + visible_width(unsplit.text) <= self.width;

        if fits_a_row && (is_count || is_short) {
            self.push(&unsplit);
        } else {
            phrase.iter().for_each(|word| self.push(word));
        }
    }
}

/// Counts the characters outside colour codes.
pub(super) fn visible_width(text: &str) -> usize {
    let mut parts = text.split('\x1b');
    let plain = parts.next().unwrap_or_default().chars().count();
    plain + parts.map(|part| part.split_once('m').map_or(part, |(_code, rest)| rest).chars().count()).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn continued_rows_are_indented_past_the_label() {
        let text = "DEGRADED  b2 is dead, and one more failure would stop a third of the keys\n\
                    error: the node did not answer within the time that it had for the request\n  \
                    kept      3 subnets, 12 route table associations, 2 routes\n\
                    ✘ a1 does not answer the requests of any of its peers\n\n\
                    short";
        insta::assert_snapshot!(wrap(text, 44), @r"
        DEGRADED  b2 is dead, and one more failure
                  would stop a third of the keys
        error: the node did not answer within the
               time that it had for the request
          kept      3 subnets,
                    12 route table associations,
                    2 routes
        ✘ a1 does not answer the requests of any of
          its peers

        short
        ");
    }

    #[test]
    fn lines_with_a_command_are_left_to_the_terminal() {
        for line in [
            "next  to remove the data too: kvctl cluster down stage --delete-data",
            "fix   remove it: aws ec2 revoke-security-group-ingress --group-id sg-1 --description 'a, b: c'",
            r#"  use it    curl --cacert ca.pem -H "Authorization: Bearer $(cat token)" -X PUT -d world https://h/"#,
            "restrict its permissions: chmod 700 /state",
            "with Compose: docker compose restart a1 && docker compose up --wait a1",
            "check the file with `terraform validate`",
        ] {
            assert_eq!(
                wrap(&format!("{line}\nthe ssh port is open to all"), 20),
                format!("{line}\nthe ssh port is open\nto all")
            );
        }
    }

    #[test]
    fn count_stays_with_a_long_noun() {
        let wrapped = wrap("create   1 vpc, 7 vpc_security_group_ingress_rule", 44);
        assert_eq!(wrapped, "create   1 vpc,\n         7 vpc_security_group_ingress_rule");
    }

    #[test]
    fn colour_codes_take_no_room() {
        let text = "\x1b[1;31mFAIL\x1b[0m  one two";
        assert_eq!(wrap(text, 13), text);
    }

    proptest! {
        #[test]
        fn every_word_stays_whole_and_fits(text in "([a-zé,;:(-]{1,36} {1,3}){1,30}", width in 40..120_usize) {
            let wrapped = wrap_line(&text, width);
            let words = wrapped.split_whitespace();
            prop_assert!(words.eq(text.split_whitespace()), "{wrapped}");
            prop_assert!(wrapped.lines().all(|row| row.chars().count() <= width), "{wrapped}");
        }
    }
}
