//! Renders borderless tables that are easy to read and to process with awk.
//!
//! Cells arrive formatted, and are never sorted or truncated. A narrow terminal drops whole columns, least important
//! first, and shows `…` instead. That reads better than wrapped lines, and `-o json` has all columns.

use std::sync::OnceLock;

use comfy_table::{ContentArrangement, Table, presets};

/// Spaces between columns.
const GAP: u16 = 2;
/// The heading that indicates dropped columns.
const DROPPED_MARKER: &str = "…";
/// Number of columns that are never dropped: a row's name and state.
const MIN_COLUMNS: usize = 2;

/// The terminal's width, if there is a terminal.
static WIDTH: OnceLock<usize> = OnceLock::new();

/// Sets the terminal's width. Until then, tables have no width limit.
pub(super) fn set_terminal_width(width: usize) {
    // A process has one standard output.
    let _first = WIDTH.set(width);
}

/// Draws rows under headings, without spaces at line ends. The leftmost columns are the most important.
#[must_use]
pub(crate) fn draw_table<const COLUMNS: usize>(headings: [&str; COLUMNS], rows: &[[String; COLUMNS]]) -> String {
    draw_ranked_table(headings, std::array::from_fn(|column| column), rows)
}

/// Like [`draw_table`], with `columns_by_importance` listing the column indexes from most to least important.
#[must_use]
pub(crate) fn draw_ranked_table<const COLUMNS: usize>(
    headings: [&str; COLUMNS],
    columns_by_importance: [usize; COLUMNS],
    rows: &[[String; COLUMNS]],
) -> String {
    draw(headings, columns_by_importance, rows, WIDTH.get().copied())
}

/// Like [`draw_ranked_table`], with an explicit width that also applies without a terminal.
pub(crate) fn draw_table_with_width<const COLUMNS: usize>(
    max_width: usize,
    headings: [&str; COLUMNS],
    columns_by_importance: [usize; COLUMNS],
    rows: &[[String; COLUMNS]],
) -> String {
    draw(headings, columns_by_importance, rows, Some(max_width))
}

/// Draws the most important columns that fit `max_width`, or all columns if there is no limit.
fn draw<const COLUMNS: usize>(
    headings: [&str; COLUMNS],
    columns_by_importance: [usize; COLUMNS],
    rows: &[[String; COLUMNS]],
    max_width: Option<usize>,
) -> String {
    let column_width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].as_str());
        cells.chain([headings[column]]).flat_map(str::lines).map(|line| line.chars().count()).max().unwrap_or(0)
    };
    let column_widths: [usize; COLUMNS] = std::array::from_fn(column_width);
    let kept = fitting_columns(&columns_by_importance, column_widths, max_width);
    draw_columns(headings, rows, &kept)
}

/// Draws the columns whose indexes are in `kept`. The header ends with a marker if any column was dropped.
fn draw_columns<const COLUMNS: usize>(headings: [&str; COLUMNS], rows: &[[String; COLUMNS]], kept: &[usize]) -> String {
    let mut header: Vec<&str> = kept.iter().map(|column| headings[*column]).collect();
    if kept.len() < COLUMNS {
        header.push(DROPPED_MARKER);
    }

    let mut table = Table::new();
    table.load_preset(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(header);
    for row in rows {
        table.add_row(kept.iter().map(|column| &row[*column]));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, GAP));
    }
    let lines: Vec<String> = table.lines().map(|line| line.trim_end().to_owned()).collect();
    lines.join("\n")
}

/// Returns the indexes of the columns that fit, in display order.
fn fitting_columns<const COLUMNS: usize>(
    columns_by_importance: &[usize],
    column_widths: [usize; COLUMNS],
    max_width: Option<usize>,
) -> Vec<usize> {
    let mut kept = columns_by_importance.to_vec();
    let gap = usize::from(GAP);
    let table_width = |kept: &[usize]| {
        let marker_width = if kept.len() < COLUMNS { gap + DROPPED_MARKER.chars().count() } else { 0 };
        let cells_width: usize = kept.iter().map(|column| column_widths[*column]).sum();
        let gaps_width = gap * kept.len().saturating_sub(1);
        cells_width + gaps_width + marker_width
    };

    while kept.len() > MIN_COLUMNS && max_width.is_some_and(|max_width| table_width(&kept) > max_width) {
        kept.pop();
    }
    kept.sort_unstable();
    kept
}

/// Bytes in binary units with one decimal, for example `1.2 MiB`.
#[must_use]
pub(crate) fn format_bytes(count: u64) -> String {
    bytesize::ByteSize(count).display().iec().to_string()
}

/// A duration in its largest unit, for example `4m`.
#[must_use]
pub(crate) fn format_age(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..86_400 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_without_trailing_spaces() {
        let rows = [["a", "alive"], ["us-east-1b", "dead"]].map(|row| row.map(str::to_owned));
        insta::assert_snapshot!(draw_table(["zone", "state"], &rows), @r"
        zone        state
        a           alive
        us-east-1b  dead
        ");
    }

    #[test]
    fn a_narrow_terminal_gets_fewer_columns_and_no_broken_lines() {
        let headings = ["zone", "node", "state", "api"];
        let rows = [["a", "a1", "alive", "https://127.0.1.1:8080"]].map(|row| row.map(str::to_owned));
        let drawn = |columns_by_importance, width| draw(headings, columns_by_importance, &rows, width);
        let natural = [0, 1, 2, 3];
        assert_eq!(drawn(natural, Some(41)), drawn(natural, None), "it just fits");
        insta::assert_snapshot!(drawn(natural, Some(40)), @r"
        zone  node  state  …
        a     a1    alive
        ");
        insta::assert_snapshot!(drawn([3, 1, 2, 0], Some(40)), @r"
        node  state  api                     …
        a1    alive  https://127.0.1.1:8080
        ");
        assert_eq!(drawn(natural, Some(1)), "zone  node  …\na     a1", "some columns always stay");
        for width in 11..60 {
            let widest = drawn(natural, Some(width)).lines().map(|line| line.chars().count()).max();
            assert!(widest <= Some(width.max(13)), "{width}");
        }
    }

    #[test]
    fn formats_sizes_and_ages() {
        assert_eq!(
            [0, 1023, 1024, 1_300_000, u64::MAX].map(format_bytes),
            ["0 B", "1023 B", "1.0 KiB", "1.2 MiB", "16.0 EiB"]
        );
        assert_eq!([0, 59, 60, 7200, 200_000].map(format_age), ["0s", "59s", "1m", "2h", "2d"]);
    }
}
