//! Prints the matrix as a table of at most 80 columns, or as Markdown.
//!
//! Violations have marks as well as colours, and a legend explains the marks that occur.

use super::{Role, SourceKind, TrafficEntry, TrafficMatrix, TrafficState};
use crate::verify::render::{ReportHighlight, escape_cell};

const MAX_WIDTH: usize = 80;
const GAP: &str = "  ";
/// Fits a security group's id. Longer names continue on the next line.
const MAX_SOURCE_WIDTH: usize = 20;
/// Fits `!(tcp/10000-20000)`. Three such columns and the sources fill [`MAX_WIDTH`].
const MIN_CELL_WIDTH: usize = 18;

/// The width of the legend's first column, which shows the marks.
const LEGEND_MARK_WIDTH: usize = 7;

const SKIPPED_NOTE: &str = "This source lacks some of the VPC's routes or ACLs, so they were not checked.";

/// Each state that has a mark, with its meaning.
const LEGEND: [(TrafficState, &str); 5] = [
    (TrafficState::Open, "not in the specification, and it arrives"),
    (TrafficState::Filtered, "not in the specification; a group admits it, but it does not arrive"),
    (TrafficState::Blocked, "in the specification, but blocked"),
    (TrafficState::Unknown, "the rule could not be read, or the path cannot be followed"),
    (TrafficState::Unrouted, "in the specification, but no route leads there"),
];

/// A word of a cell.
struct Word {
    text: String,
    highlight: Option<ReportHighlight>,
}

impl Word {
    fn plain(text: &str) -> Self {
        Self { text: text.to_owned(), highlight: None }
    }

    fn marked(ports: &str, state: TrafficState) -> Self {
        let (text, highlight) = match state {
            TrafficState::Allowed => (ports.to_owned(), None),
            TrafficState::Unrouted => (format!("({ports})"), None),
            TrafficState::Unknown => (format!("?{ports}"), Some(ReportHighlight::Warning)),
            TrafficState::Filtered => (format!("!({ports})"), Some(ReportHighlight::Warning)),
            TrafficState::Blocked => (format!("✗{ports}"), Some(ReportHighlight::Bad)),
            TrafficState::Open => (format!("!{ports}"), Some(ReportHighlight::Bad)),
        };
        Self { text, highlight }
    }

    fn width(&self) -> usize {
        self.text.chars().count()
    }
}

impl Role {
    const fn name(self) -> &'static str {
        match self {
            Self::LoadBalancer => "load balancer",
            Self::Nodes => "nodes",
            Self::Outbound => "outbound",
        }
    }
}

impl TrafficMatrix {
    /// Renders the table and its legend. The caller supplies a function that colours words.
    pub fn render_table(&self, paint: &dyn Fn(ReportHighlight, &str) -> String) -> String {
        self.render_in_rows(paint, usize::MAX)
    }

    /// Like [`Self::render_table`], but omits the least urgent sources until at most `max_rows` are left.
    pub fn render_in_rows(&self, paint: &dyn Fn(ReportHighlight, &str) -> String, max_rows: usize) -> String {
        let urgency =
            |source: usize| self.entries.iter().filter(|entry| entry.source == source).map(|entry| entry.state).max();
        let mut shown: Vec<usize> = (0..self.sources.len()).collect();
        loop {
            let text = self.render_sources(paint, &shown);
            let least_urgent = shown.iter().copied().rev().min_by_key(|source| urgency(*source));
            if text.lines().count() <= max_rows || shown.len() <= 1 {
                return text;
            }
            shown.retain(|source| Some(*source) != least_urgent);
        }
    }

    fn render_sources(&self, paint: &dyn Fn(ReportHighlight, &str) -> String, shown: &[usize]) -> String {
        let rows = self.table_rows(shown);
        let widths = column_widths(&rows);
        let mut lines: Vec<String> = rows.iter().flat_map(|row| row_lines(row, &widths, paint)).collect();
        if shown.len() < self.sources.len() {
            lines.push(format!("and {} more; to list all, add --verbose", self.sources.len() - shown.len()));
        }

        let mut footnotes = Vec::new();
        for (word, meaning) in self.legend() {
            footnotes.push(format!("{}{GAP}{meaning}", cell_line(&[&word], LEGEND_MARK_WIDTH, paint)));
        }
        if self.has_skipped_layers {
            footnotes.push(SKIPPED_NOTE.to_owned());
        }
        if !footnotes.is_empty() {
            lines.push(String::new());
            lines.append(&mut footnotes);
        }
        lines.join("\n")
    }

    /// Returns the title row and a row for each source. A row is a list of cells, and a cell a list of words.
    fn table_rows(&self, shown: &[usize]) -> Vec<Vec<Vec<Word>>> {
        let titles =
            std::iter::once("FROM \\ TO".to_owned()).chain(self.roles.iter().map(|role| role.name().to_uppercase()));
        let mut rows: Vec<Vec<Vec<Word>>> = vec![titles.map(|title| vec![Word::plain(&title)]).collect()];
        for (index, source) in self.sources.iter().enumerate().filter(|(index, _)| shown.contains(index)) {
            let cells = self.roles.iter().map(|role| self.words(index, *role));
            rows.push(std::iter::once(name_pieces(&source.name)).chain(cells).collect());
        }
        rows
    }

    /// Renders the table and its legend as Markdown.
    #[must_use]
    pub fn render_markdown(&self) -> String {
        let code = |word: &Word| match word.highlight {
            Some(_) => format!("**`{}`**", word.text),
            None => format!("`{}`", word.text),
        };
        let titles: Vec<&str> = self.roles.iter().map(|role| role.name()).collect();
        let mut text = format!("| from | {} |\n|---|{}", titles.join(" | "), "---|".repeat(titles.len()));
        for (index, source) in self.sources.iter().enumerate() {
            text.push_str(&format!("\n| {} |", escape_cell(&source.name)));
            for role in &self.roles {
                let words: Vec<String> = self.cell(index, *role).map(|entry| code(&entry_word(entry))).collect();
                text.push_str(&format!(" {} |", words.join(" ")));
            }
        }

        for (word, meaning) in self.legend() {
            text.push_str(&format!("\n\n{}: {meaning}", code(&word)));
        }
        if self.has_skipped_layers {
            text.push_str(&format!("\n\n{SKIPPED_NOTE}"));
        }
        text
    }

    /// Returns a cell's words. It has a dash if nothing is admitted, and is blank if the pair is not evaluated.
    fn words(&self, source: usize, role: Role) -> Vec<Word> {
        let mut words: Vec<Word> = self.cell(source, role).map(entry_word).collect();
        let is_evaluated = match role {
            Role::LoadBalancer => self.sources[source].kind != SourceKind::Balancer,
            Role::Nodes => true,
            // This column lists only what the nodes need, so an empty cell does not mean that nothing can leave.
            Role::Outbound => false,
        };
        if words.is_empty() && is_evaluated {
            words.push(Word::plain("-"));
        }
        words
    }

    fn legend(&self) -> impl Iterator<Item = (Word, &'static str)> {
        let used = LEGEND.into_iter().filter(|(state, _)| self.entries.iter().any(|entry| entry.state == *state));
        used.map(|(state, meaning)| (Word::marked("port", state), meaning))
    }
}

fn entry_word(entry: &TrafficEntry) -> Word {
    Word::marked(&entry.ports, entry.state)
}

/// Cuts a name into pieces that fit its column. Only ASCII is kept as it is, because it has a known width and cannot
/// control a terminal.
fn name_pieces(name: &str) -> Vec<Word> {
    let mut letters = Vec::new();
    for letter in name.chars() {
        if letter == ' ' || letter.is_ascii_graphic() {
            letters.push(letter);
        } else {
            letters.extend(letter.escape_default());
        }
    }
    letters.chunks(MAX_SOURCE_WIDTH).map(|piece| Word::plain(&String::from_iter(piece))).collect()
}

/// Returns the width of each column: that of its longest cell, less what the widest columns must give up.
fn column_widths(rows: &[Vec<Vec<Word>>]) -> Vec<usize> {
    let widest_cell = |column: usize| rows.iter().map(|row| joined_width(&row[column])).max().unwrap_or(0);
    let mut widths: Vec<usize> = (0..rows[0].len()).map(widest_cell).collect();
    // The first column names the sources. It has a limit of its own, and only the others shrink to fit the table.
    widths[0] = widths[0].min(MAX_SOURCE_WIDTH);

    while widths.iter().sum::<usize>() + GAP.len() * (widths.len() - 1) > MAX_WIDTH {
        let Some(widest) = widths[1..].iter_mut().filter(|width| **width > MIN_CELL_WIDTH).max() else { break };
        *widest -= 1;
    }
    widths
}

/// Returns the width of words with a space between each two.
fn joined_width<'a>(words: impl IntoIterator<Item = &'a Word>) -> usize {
    words.into_iter().map(|word| word.width() + 1).sum::<usize>().saturating_sub(1)
}

/// Renders one row of the table, which takes as many lines as its highest cell after wrapping.
fn row_lines(row: &[Vec<Word>], widths: &[usize], paint: &dyn Fn(ReportHighlight, &str) -> String) -> Vec<String> {
    let cells: Vec<Vec<Vec<&Word>>> = row.iter().zip(widths).map(|(words, width)| wrap(words, *width)).collect();
    let height = cells.iter().map(Vec::len).max().unwrap_or(0);

    let mut lines = Vec::new();
    for line_index in 0..height {
        let mut columns = Vec::new();
        for (cell, width) in cells.iter().zip(widths) {
            let words = cell.get(line_index).map(Vec::as_slice).unwrap_or_default();
            columns.push(cell_line(words, *width, paint));
        }
        lines.push(columns.join(GAP).trim_end().to_owned());
    }
    lines
}

fn wrap(words: &[Word], width: usize) -> Vec<Vec<&Word>> {
    let mut lines: Vec<Vec<&Word>> = Vec::new();
    for word in words {
        match lines.last_mut() {
            Some(line) if joined_width(line.iter().copied().chain([word])) <= width => {
                line.push(word);
            }
            _ => lines.push(vec![word]),
        }
    }
    lines
}

/// Joins words and pads them to the width, which colours do not count towards.
fn cell_line(words: &[&Word], width: usize, paint: &dyn Fn(ReportHighlight, &str) -> String) -> String {
    let used = joined_width(words.iter().copied());
    let painted: Vec<String> = words
        .iter()
        .map(|word| word.highlight.map_or_else(|| word.text.clone(), |highlight| paint(highlight, &word.text)))
        .collect();
    format!("{}{}", painted.join(" "), " ".repeat(width.saturating_sub(used)))
}
