//! Wraps text between words, for a terminal. It is pure.
//!
//! A continued row is indented past its label. A command stays on one row, or is continued with backslashes, so that it
//! can be pasted. A word is never split, and every character counts as one column.

/// The programs whose command lines appear in hints.
const PROGRAMS: [&str; 12] = [
    "kvctl",
    "aws",
    "terraform",
    "age",
    "curl",
    "helm",
    "journalctl",
    "kubectl",
    "ssh",
    "ssh-keygen",
    "sudo",
    "systemctl",
];
/// A phrase of at most this width, such as an item of a list, is not split.
const MAX_UNSPLIT_PHRASE: usize = 32;
/// The widest label that continued rows are indented past.
const MAX_LABEL: usize = 17;
const CONTINUATION: &str = " \\";

/// Wraps each line that is wider than `width`.
pub(super) fn wrap(text: &str, width: usize) -> String {
    let lines: Vec<String> = text.split('\n').map(|line| wrap_line(line, width)).collect();
    lines.join("\n")
}

/// Wraps a line phrase by phrase, where a phrase is a run of words between punctuation.
fn wrap_line(line: &str, width: usize) -> String {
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
    fn bare(&self) -> &str {
        self.text.trim_start_matches(['`', '('])
    }

    fn width(&self) -> usize {
        self.gap.len() + visible_width(self.text)
    }
}

/// Splits a line at spaces. An argument in single quotes is one word.
fn split_words(line: &str) -> Vec<Word<'_>> {
    let mut words = Vec::new();
    let mut rest = line.trim_end_matches(' ');
    while !rest.is_empty() {
        let gap_length = rest.len() - rest.trim_start_matches(' ').len();
        let (gap, tail) = rest.split_at(gap_length);
        let (text, after_word) = tail.split_at(first_word_length(tail));
        words.push(Word { gap, text });
        rest = after_word;
    }
    words
}

/// Returns the number of bytes before the first space. Spaces inside a leading pair of single quotes do not end a word.
fn first_word_length(text: &str) -> usize {
    let quoted = text.strip_prefix('\'').and_then(|after_quote| after_quote.split_once('\''));
    let unquoted = quoted.map_or(text, |(_inside, after_quotes)| after_quotes);
    let quoted_length = text.len() - unquoted.len();
    quoted_length + unquoted.find(' ').unwrap_or(unquoted.len())
}

fn starts_phrase(previous: &Word<'_>, word: &Word<'_>) -> bool {
    let is_quoted_key = previous.text.starts_with('`') && previous.text.ends_with(':');
    (previous.text.ends_with([',', ';', ':', '.', ')', '`']) && !is_quoted_key)
        || word.gap.len() > 1
        || word.text.starts_with(['(', '`'])
        || word.text == "kvctl"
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
    fn push(&mut self, word: &Word<'_>) {
        self.push_within(word, self.width, "");
    }

    fn push_long_command(&mut self, words: &[Word<'_>]) {
        let limit = self.width.saturating_sub(CONTINUATION.len());
        // On a row of its own, the command can be selected without the text before it.
        self.push_within(&words[0], 0, "");
        words[1..].iter().for_each(|word| self.push_within(word, limit, CONTINUATION));
    }

    /// Appends a word. If it would end beyond column `limit`, the row is first closed with `row_end`. The limit may be
    /// less than the terminal's `width`, to leave room for that ending.
    fn push_within(&mut self, word: &Word<'_>, limit: usize, row_end: &str) {
        let end_column = self.column + word.width();
        // Continued rows are indented past the label, so moving the first word after it to a new row gains no room.
        // The exception is a word that fits the terminal only without the indentation.
        let is_first_after_label = self.column + word.gap.len() <= self.indent;
        let fits_only_unindented = end_column > self.width && visible_width(word.text) <= self.width;
        let stays_with_label = is_first_after_label && !fits_only_unindented;

        if self.text.is_empty() || stays_with_label || end_column <= limit {
            self.text.push_str(word.gap);
            self.column += word.width();
        } else {
            // A long name or URL gives up the indentation rather than be split by the terminal.
            let indent = self.indent.min(self.width.saturating_sub(visible_width(word.text)));
            self.text.push_str(&format!("{row_end}\n{}", " ".repeat(indent)));
            self.column = indent + visible_width(word.text);
        }
        self.text.push_str(word.text);
    }

    /// Appends a non-empty run of words. A command, a count such as `3 nodes` or a short phrase is treated as one word
    /// if it fits a row, so that it is not split.
    fn push_phrase(&mut self, phrase: &[Word<'_>]) {
        let joined: String = phrase.iter().flat_map(|word| [word.gap, word.text]).collect();
        let unsplit = Word { gap: phrase[0].gap, text: joined.trim_start_matches(' ') };

        let is_command = PROGRAMS.contains(&phrase[0].bare());
        // A sentence may also begin with a program's name, so only a phrase with flags is continued with backslashes.
        let has_flags = phrase.iter().any(|word| word.text.starts_with('-'));
        let is_count = matches!(phrase, [number, _noun] if number.text.parse::<usize>().is_ok());
        let is_short = visible_width(unsplit.text) <= MAX_UNSPLIT_PHRASE;
        let fits_a_row = self.indent + visible_width(unsplit.text) <= self.width;

        if fits_a_row && (is_command || is_count || is_short) {
            self.push(&unsplit);
        } else if is_command && has_flags {
            self.push_long_command(phrase);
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
    fn wrapped_commands_can_be_pasted() {
        let text = "next  to remove the data too: kvctl cluster down stage --delete-data\n\
                    fix   remove it: aws ec2 revoke-security-group-ingress --group-id sg-1 --description 'a b c d e f'";
        insta::assert_snapshot!(wrap(text, 50), @r"
        next  to remove the data too:
              kvctl cluster down stage --delete-data
        fix   remove it:
              aws ec2 revoke-security-group-ingress \
              --group-id sg-1 --description \
              'a b c d e f'
        ");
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
            let wrapped = wrap(&text, width);
            let words = wrapped.split_whitespace().filter(|word| *word != "\\");
            prop_assert!(words.eq(text.split_whitespace()), "{wrapped}");
            prop_assert!(wrapped.lines().all(|row| row.chars().count() <= width), "{wrapped}");
        }
    }
}
