//! Draws a violation as text for a terminal and as SVG for a report.
//!
//! Time runs to the right but is not to scale: each distinct time is one step, because only the order matters and real
//! histories mix microseconds with seconds. Each label shows the true times. The contradicting operations are marked,
//! and the others that overlap the window are context.

use std::fmt::Write;

use super::checker::Violation;
use super::history::{Completion, Operation, RecordedKind, ValueId};

/// The width of the time axis in text. Labels take about 60 more columns.
const TEXT_COLUMNS: usize = 60;
/// The width of the SVG time axis, in pixels.
const SVG_WIDTH: usize = 720;
/// The width of the labels left of the axis, in pixels.
const SVG_LABEL_WIDTH: usize = 330;
/// The height of one row, in pixels.
const SVG_ROW_HEIGHT: usize = 22;
const SVG_RIGHT_MARGIN: usize = 20;
const SVG_TITLE_BASELINE: usize = SVG_ROW_HEIGHT - 6;
/// The distance from the top of a row to the baseline of its label.
const SVG_LABEL_BASELINE: usize = SVG_ROW_HEIGHT - 7;
/// The space above and below each bar.
const SVG_BAR_MARGIN: usize = 3;
/// Keeps the bar of an instantaneous operation visible.
const SVG_MIN_BAR_LENGTH: usize = 2;
const LIGHT_GREY: &str = "#d0d0d0";
const DARK_GREY: &str = "#8d96a3";
const RED: &str = "#d1495b";
const AMBER: &str = "#edae49";

/// An operation with its position on the time axis.
struct TimelineRow<'a> {
    operation: &'a Operation,
    deciding: bool,
    start: usize,
    /// The operation's end on the time axis; `None` if its outcome is unknown.
    end: Option<usize>,
}

/// Renders the violation as newline-terminated lines of text.
#[must_use]
pub fn render_text(violation: &Violation) -> String {
    let rows = lay_out_rows(violation, TEXT_COLUMNS);
    let mut out = format!("{violation}\n");
    let (from, to) = violation.window;
    let _ =
        writeln!(out, "window {} to {} ms; * marks the operations that decide", format_millis(from), format_millis(to));
    for row in &rows {
        let mark = if row.deciding { '*' } else { ' ' };
        let bar = render_bar(row, TEXT_COLUMNS);
        let _ = writeln!(out, "{mark} {} {bar}", label(row.operation));
    }
    out
}

/// Draws an operation's time span. A refusal ends in a cross, and an unknown outcome runs to the edge at `width`.
fn render_bar(row: &TimelineRow<'_>, width: usize) -> String {
    let (end, end_mark) = match (row.end, row.operation.completion) {
        (Some(end), Completion::NotApplied { .. } | Completion::NotMet { .. }) => (end, '╳'),
        (Some(end), _) => (end, '┤'),
        (None, _) => (width, '→'),
    };
    let line_length = end.saturating_sub(row.start + 1);
    format!("{}├{}{end_mark}", " ".repeat(row.start), "─".repeat(line_length))
}

/// Renders the violation as a complete SVG document.
#[must_use]
pub fn render_svg(violation: &Violation) -> String {
    let axis_width = SVG_WIDTH;
    let rows = lay_out_rows(violation, axis_width);
    let width = SVG_LABEL_WIDTH + axis_width + SVG_RIGHT_MARGIN;
    // The title and the bottom margin take one row each.
    let height = (rows.len() + 2) * SVG_ROW_HEIGHT;
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" font-family=\"monospace\" font-size=\"12\">\n"
    );
    let _ = writeln!(out, "<rect width=\"100%\" height=\"100%\" fill=\"white\"/>");
    let _ = writeln!(out, "<text x=\"8\" y=\"{SVG_TITLE_BASELINE}\">{}</text>", escape(&violation.to_string()));
    for (number, row) in rows.iter().enumerate() {
        draw_row(&mut out, row, (number + 1) * SVG_ROW_HEIGHT, axis_width);
    }
    out.push_str("</svg>\n");
    out
}

fn draw_row(out: &mut String, row: &TimelineRow<'_>, y: usize, width: usize) {
    let fill = match (row.deciding, row.operation.completion) {
        (false, _) => LIGHT_GREY,
        (true, Completion::Ok { .. }) => RED,
        (true, Completion::NotApplied { .. } | Completion::NotMet { .. }) => DARK_GREY,
        (true, Completion::Unknown) => AMBER,
    };
    let x = SVG_LABEL_WIDTH + row.start;
    let length = row.end.unwrap_or(width).saturating_sub(row.start).max(SVG_MIN_BAR_LENGTH);
    let text = escape(&label(row.operation));
    let _ = writeln!(out, "<text x=\"8\" y=\"{}\" xml:space=\"preserve\">{text}</text>", y + SVG_LABEL_BASELINE);

    let height = SVG_ROW_HEIGHT - 2 * SVG_BAR_MARGIN;
    let _ = writeln!(
        out,
        "<rect x=\"{x}\" y=\"{}\" width=\"{length}\" height=\"{height}\" rx=\"3\" fill=\"{fill}\"/>",
        y + SVG_BAR_MARGIN
    );
}

/// Positions the operations on an axis of `columns` units. Returns one row for each, in order of invocation.
fn lay_out_rows(violation: &Violation, columns: usize) -> Vec<TimelineRow<'_>> {
    // Each operation is paired with whether it decides the violation or is only context.
    let deciding = violation.operations.iter().map(|operation| (operation, true));
    let mut operations: Vec<_> = deciding.chain(violation.context.iter().map(|operation| (operation, false))).collect();
    operations.sort_by_key(|(operation, _)| (operation.invoked_at, operation.completed_at()));

    let mut moments: Vec<u64> = operations
        .iter()
        .flat_map(|(operation, _)| [Some(operation.invoked_at), operation.completed_at()])
        .flatten()
        .collect();
    moments.sort_unstable();
    moments.dedup();
    let position = |at: u64| {
        let rank = moments.partition_point(|&moment| moment < at);
        rank * columns / moments.len().max(1)
    };

    let mut rows = Vec::with_capacity(operations.len());
    for (operation, deciding) in operations {
        let start = position(operation.invoked_at);
        let end = operation.completed_at().map(position);
        rows.push(TimelineRow { operation, deciding, start, end });
    }
    rows
}

fn label(operation: &Operation) -> String {
    let mut action = match operation.kind {
        RecordedKind::Get { observed: Some(value) } => format!("get = {}", value.0),
        RecordedKind::Get { observed: None } => "get = absent".to_owned(),
        RecordedKind::Put { value } => format!("put {}", value.0),
        RecordedKind::PutUntil { value, ends: u64::MAX, .. } => format!("put {} with a ttl", value.0),
        RecordedKind::PutUntil { value, ends, .. } => format!("put {} until {}", value.0, format_millis(ends)),
        RecordedKind::Delete => "delete".to_owned(),
        RecordedKind::Swap { expected, new } => format!("{} -> {}", format_value(expected), format_value(new)),
    };

    let (outcome, end) = match operation.completion {
        Completion::Ok { at } => ("ok", format_millis(at)),
        Completion::NotApplied { at } => ("refused", format_millis(at)),
        Completion::NotMet { at, found } => {
            action = format!("{action}, found {}", format_value(found));
            ("not met", format_millis(at))
        }
        Completion::Unknown => ("unknown", "…".to_owned()),
    };

    format!(
        "client {:<3} {action:<18} {outcome:<8} {:>11}-{end:<11}",
        operation.client.0,
        format_millis(operation.invoked_at)
    )
}

fn format_value(value: Option<ValueId>) -> String {
    value.map_or_else(|| "absent".to_owned(), |value| value.0.to_string())
}

/// Formats nanoseconds as milliseconds with three decimals.
fn format_millis(nanos: u64) -> String {
    format!("{}.{:03}", nanos / 1_000_000, nanos / 1_000 % 1_000)
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::super::checker::{CheckFailure, check};
    use super::super::history::ClientId;
    use super::*;

    fn violation() -> Box<Violation> {
        let op = |client, kind, from: u64, completion| Operation {
            client: ClientId(client),
            key: "<k>".into(),
            kind,
            invoked_at: from * 1_000_000,
            completion,
        };
        let ok = |at: u64| Completion::Ok { at: at * 1_000_000 };
        let put = |id| RecordedKind::Put { value: ValueId(id) };
        let operations = [
            op(1, put(7), 1, ok(4)),
            op(2, put(8), 5, ok(9)),
            op(4, put(9), 6, Completion::Unknown),
            op(3, RecordedKind::Get { observed: Some(ValueId(7)) }, 12, ok(15)),
        ];
        match check(&operations) {
            Err(CheckFailure::Violation(violation)) => violation,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn text_timeline_shows_operation_order() {
        insta::assert_snapshot!(render_text(&violation()), @r#"
        key "<k>" is not linearizable: no order of the operations explains the results (3 operations decide it)
        window 1.000 to 15.000 ms; * marks the operations that decide
        * client 1   put 7              ok             1.000-4.000       ├───────┤
        * client 2   put 8              ok             5.000-9.000                        ├────────────────┤
          client 4   put 9              unknown        6.000-…                                    ├──────────────────────────────────→
        * client 3   get = 7            ok            12.000-15.000                                                ├────────┤
        "#);
    }

    #[test]
    fn svg_is_escaped_and_closed() {
        let drawn = render_svg(&violation());
        assert!(drawn.starts_with("<svg ") && drawn.ends_with("</svg>\n"));
        assert!(drawn.contains("&lt;k&gt;") && !drawn.contains("<k>"), "{drawn}");
        assert_eq!(drawn.matches("<rect ").count(), 5, "a ground and four bars");
    }
}
