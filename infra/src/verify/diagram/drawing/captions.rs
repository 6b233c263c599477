//! Draws the text around the network: the title and the verdict above it, and the legend, notes and findings below.
//!
//! The legend explains only the kinds of line that the picture has.

use super::canvas::{BADGE_RADIUS, Canvas, Font, MIDDLE_TO_BASELINE, Point, Rect, TextBox, point};
use super::scene::{Label, ListedFinding, Scene, Tone};
use super::wires::{Stroke, draw_arrow};

const TITLE_BASELINE: i32 = 38;
const LINE_HEIGHT: i32 = 17;
/// The most lines of one summary or note.
const MAX_LINES: usize = 3;

pub(super) fn draw_header(canvas: &mut Canvas, scene: &Scene, vpc: Rect) {
    const VERDICT_GAP: i32 = 16;
    const SUBTITLE_BASELINE: i32 = 58;

    let mut width = vpc.width;
    if let Some(verdict) = &scene.verdict {
        let label_width = draw_verdict(canvas, verdict, vpc);
        width -= label_width + VERDICT_GAP;
    }

    canvas.text(TextBox { at: point(vpc.x, TITLE_BASELINE), width, font: Font::Heading, class: "" }, &scene.title);
    canvas.text(
        TextBox { at: point(vpc.x, SUBTITLE_BASELINE), width, font: Font::Body, class: "quiet" },
        &scene.subtitle,
    );
}

/// Draws the verdict as a label above the VPC's right corner, and returns the label's width.
fn draw_verdict(canvas: &mut Canvas, verdict: &Label, vpc: Rect) -> i32 {
    const VERDICT_PADDING: i32 = 14;
    const VERDICT_TOP: i32 = 20;
    const VERDICT_HEIGHT: i32 = 28;

    let class = if verdict.tone == Tone::Normal { "good" } else { verdict.tone.class() };
    let label_width = Font::Title.width(&verdict.text) + 2 * VERDICT_PADDING;
    let rect = Rect { x: vpc.right() - label_width, y: VERDICT_TOP, width: label_width, height: VERDICT_HEIGHT };
    canvas.rect(&format!("label {class}"), rect, VERDICT_HEIGHT / 2);

    let class = format!("{class} centered");
    canvas.text(
        TextBox { at: point(rect.center().x, TITLE_BASELINE), width: vpc.width, font: Font::Title, class: &class },
        &verdict.text,
    );
    label_width
}

/// Draws everything below the VPC, and returns the height of the document.
pub(super) fn draw_footer(canvas: &mut Canvas, scene: &Scene, vpc: Rect) -> i32 {
    const ROW_HEIGHT: i32 = 26;
    const GAP_BELOW_LEGEND: i32 = 6;
    const GAP_ABOVE_NOTES: i32 = 8;
    const BOTTOM_MARGIN: i32 = 16;

    let mut y = vpc.bottom() + ROW_HEIGHT;
    draw_legend(canvas, scene, point(vpc.x, y));

    y += GAP_BELOW_LEGEND;
    for finding in &scene.findings {
        y = draw_finding(canvas, finding, point(vpc.x, y + ROW_HEIGHT), vpc.width);
    }
    if !scene.notes.is_empty() {
        y += GAP_ABOVE_NOTES;
    }
    for note in &scene.notes {
        let place = TextBox { at: point(vpc.x, y + LINE_HEIGHT), width: vpc.width, font: Font::Body, class: "quiet" };
        y = draw_paragraph(canvas, place, note);
    }
    y + BOTTOM_MARGIN
}

fn draw_legend(canvas: &mut Canvas, scene: &Scene, start: Point) {
    const ARROW_LENGTH: i32 = 34;
    const TEXT_INDENT: i32 = 41;
    const ENTRY_GAP: i32 = 17;

    let labels = || scene.wires.values().flat_map(|wire| &wire.labels);
    let has_tone = |tone| labels().any(|label| label.tone == tone);
    let solid = |class| Stroke { class, offset: 0, is_dropped: false };
    let worst_dropped_tone = labels().filter(|label| label.is_dropped).map(|label| label.tone).max();

    let mut entries = Vec::new();
    if has_tone(Tone::Normal) {
        entries.push(("admitted traffic", solid("normal")));
    }
    if scene.wires.keys().any(|link| link.is_outbound()) {
        entries.push(("outbound traffic", solid("outbound")));
    }
    if has_tone(Tone::Bad) {
        entries.push(("path of a finding", solid("bad")));
    }
    if has_tone(Tone::Warning) {
        entries.push(("not as specified", solid("warning")));
    }
    if let Some(tone) = worst_dropped_tone {
        entries.push(("dropped on the way", Stroke { is_dropped: true, ..solid(tone.class()) }));
    }

    let arrow_y = start.y - MIDDLE_TO_BASELINE;
    let mut x = start.x;
    for (text, stroke) in entries {
        draw_arrow(canvas, &[point(x, arrow_y), point(x + ARROW_LENGTH, arrow_y)], stroke);
        let width = Font::Body.width(text);
        canvas.text(TextBox { at: point(x + TEXT_INDENT, start.y), width, font: Font::Body, class: "quiet" }, text);
        x += TEXT_INDENT + width + ENTRY_GAP;
    }
}

/// Draws a finding whose first baseline starts at `start`, and returns its last baseline.
fn draw_finding(canvas: &mut Canvas, finding: &ListedFinding, start: Point, width: i32) -> i32 {
    const HEADING_WIDTH: i32 = 230;
    const HEADING_INDENT: i32 = 26;
    const HEADING_GAP: i32 = 4;

    let class = finding.tone.class();
    canvas.badge(class, point(start.x + BADGE_RADIUS, start.y - MIDDLE_TO_BASELINE), finding.number);
    let at = point(start.x + HEADING_INDENT, start.y);
    canvas.text(TextBox { at, width: HEADING_WIDTH, font: Font::Title, class }, &finding.heading);

    let at = point(at.x + HEADING_WIDTH + HEADING_GAP, start.y);
    let place = TextBox { at, width: start.x + width - at.x, font: Font::Body, class: "" };
    let y = draw_paragraph(canvas, place, &finding.summary);
    if finding.witness.is_empty() {
        return y;
    }
    let below = TextBox { at: point(at.x, y + LINE_HEIGHT), font: Font::Code, class: "quiet", ..place };
    draw_paragraph(canvas, below, &finding.witness)
}

/// Wraps a text between words, and returns its last baseline.
fn draw_paragraph(canvas: &mut Canvas, mut place: TextBox<'_>, text: &str) -> i32 {
    let mut rest = text;
    // The loop draws all lines but the last, which takes the rest of the text and is shortened if necessary.
    for _ in 1..MAX_LINES {
        let fitting = place.font.fitting_start(rest, place.width);
        if fitting.len() == rest.len() {
            break;
        }
        let line = fitting.rsplit_once(' ').map_or(fitting, |(words, _)| words);
        canvas.text(place, line);
        rest = rest[line.len()..].trim_start();
        place.at.y += LINE_HEIGHT;
    }
    canvas.text(place, rest);
    place.at.y
}
