//! Writes SVG elements. All text passes through [`Canvas::text`], which escapes and shortens it.
//!
//! The reader's fonts are not known, so widths are estimated for DejaVu Sans, the widest of the usual ones.

use crate::verify::xml::escape_xml;

/// The radius of the circle around a finding's number.
pub(super) const BADGE_RADIUS: i32 = 9;
/// The distance from the vertical middle of a line of text down to its baseline.
pub(super) const MIDDLE_TO_BASELINE: i32 = 4;

/// A position in pixels, from the top left.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Point {
    pub(super) x: i32,
    pub(super) y: i32,
}

pub(super) const fn point(x: i32, y: i32) -> Point {
    Point { x, y }
}

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Rect {
    pub(super) x: i32,
    pub(super) y: i32,
    pub(super) width: i32,
    pub(super) height: i32,
}

impl Rect {
    pub(super) const fn around(center: Point, width: i32, height: i32) -> Self {
        Self { x: center.x - width / 2, y: center.y - height / 2, width, height }
    }

    pub(super) const fn right(self) -> i32 {
        self.x + self.width
    }

    pub(super) const fn bottom(self) -> i32 {
        self.y + self.height
    }

    pub(super) const fn center(self) -> Point {
        point(self.x + self.width / 2, self.y + self.height / 2)
    }
}

/// A text style of `style.css`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Font {
    Heading,
    Title,
    Body,
    Code,
}

impl Font {
    const fn class(self) -> &'static str {
        match self {
            Self::Heading => "heading",
            Self::Title => "title",
            Self::Body => "body",
            Self::Code => "code",
        }
    }

    /// Estimates the width of a text in pixels.
    pub(super) fn width(self, text: &str) -> i32 {
        // The sizes of the bold fonts include 10% extra, because bold letters are wider.
        let size_in_tenths_of_pixel = match self {
            Self::Heading => 220,
            Self::Title => 132,
            Self::Body => 120,
            Self::Code => 110,
        };
        let percent_of_size = |letter: char| match letter {
            // These ranges hold the wide characters, such as East Asian scripts and emoji.
            '\u{1100}'..='\u{1fff}' | '\u{2300}'.. => 125,
            // The code font is monospaced.
            _ if self == Self::Code => 61,
            ' ' | 'i' | 'j' | 'l' | '.' | ',' | ':' | ';' | '\'' | '/' | '·' => 33,
            'f' | 'r' | 't' | '-' | '(' | ')' => 42,
            'a'..='z' | '0'..='9' if !matches!(letter, 'm' | 'w') => 64,
            'A'..='Z' if !matches!(letter, 'M' | 'W') => 76,
            _ => 100,
        };
        let total_percent = text.chars().map(percent_of_size).fold(0, i32::saturating_add);
        let tenths_of_pixel = total_percent.saturating_mul(size_in_tenths_of_pixel) / 100;
        tenths_of_pixel / 10
    }

    /// Returns the longest start of a text that fits the width.
    pub(super) fn fitting_start(self, text: &str, width: i32) -> &str {
        let ends = text.char_indices().map(|(at, letter)| at + letter.len_utf8());
        &text[..ends.take_while(|end| self.width(&text[..*end]) <= width).last().unwrap_or(0)]
    }
}

/// The place and the style of a text.
#[derive(Debug, Clone, Copy)]
pub(super) struct TextBox<'a> {
    /// The start of the baseline, or its middle with the class `centered`.
    pub(super) at: Point,
    pub(super) width: i32,
    pub(super) font: Font,
    pub(super) class: &'a str,
}

/// The elements of a document, one on each line.
#[derive(Default)]
pub(super) struct Canvas {
    elements: Vec<String>,
}

impl Canvas {
    pub(super) fn rect(&mut self, class: &str, rect: Rect, radius: i32) {
        let Rect { x, y, width, height } = rect;
        self.elements.push(format!(
            r#"<rect class="{class}" x="{x}" y="{y}" width="{width}" height="{height}" rx="{radius}"/>"#
        ));
    }

    /// Adds a path whose coordinates are relative to `origin`.
    pub(super) fn path(&mut self, class: &str, origin: Point, steps: &str) {
        self.elements.push(format!(r#"<path class="{class}" d="M{} {}{steps}"/>"#, origin.x, origin.y));
    }

    /// Adds a text. If it is too wide, its end is cut off and a tooltip has all of it.
    pub(super) fn text(&mut self, place: TextBox<'_>, text: &str) {
        let TextBox { at: Point { x, y }, width, font, class } = place;
        let content = if font.width(text) <= width {
            escape_xml(text)
        } else {
            format!(
                "{}…<title>{}</title>",
                escape_xml(font.fitting_start(text, width - font.width("…"))),
                escape_xml(text)
            )
        };
        let class = format!("{} {class}", font.class());
        self.elements.push(format!(r#"<text class="{}" x="{x}" y="{y}">{content}</text>"#, class.trim_end()));
    }

    /// Adds the number of a finding in a circle.
    pub(super) fn badge(&mut self, class: &str, center: Point, number: usize) {
        let diameter = 2 * BADGE_RADIUS;
        self.rect(&format!("badge {class}"), Rect::around(center, diameter, diameter), BADGE_RADIUS);
        let at = point(center.x, center.y + MIDDLE_TO_BASELINE);
        self.text(TextBox { at, width: diameter, font: Font::Code, class: "number centered" }, &number.to_string());
    }

    pub(super) fn finish(self, title: &str, width: i32, height: i32) -> String {
        let size = format!(r#"width="{width}" height="{height}" viewBox="0 0 {width} {height}""#);
        let head = [
            format!(r#"<svg xmlns="http://www.w3.org/2000/svg" {size} role="img">"#),
            format!("<title>{}</title>", escape_xml(title)),
            format!("<style>\n{}</style>", include_str!("style.css")),
            format!(r#"<rect class="page" width="{width}" height="{height}" rx="12"/>"#),
        ];
        format!("{}\n{}\n</svg>\n", head.join("\n"), self.elements.join("\n"))
    }
}

/// Converts a number of things to a factor for pixels.
pub(super) fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}
