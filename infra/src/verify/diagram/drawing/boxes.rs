//! Draws the areas of a network (the VPC, zones, subnets and security groups) and the cards of what is in them.
//!
//! A part with a finding gets a coloured outline and the finding's number. A missing part is dashed.

use super::canvas::{Canvas, Font, MIDDLE_TO_BASELINE, Point, Rect, TextBox, point};
use super::layout::{LINE, Layout, PADDING, text_height, text_width};
use super::scene::{Part, Scene, Tone};

const ICON_SIZE: i32 = 28;
/// The width of an icon and of the gap after it.
const ICON_COLUMN_WIDTH: i32 = 36;
/// Leaves a title in the default colour.
const NO_CLASS: &str = "";
/// A narrower card has no room for an icon.
const MIN_WIDTH_FOR_ICON: i32 = 140;
/// A wider card has its content in the centre.
const MAX_LEFT_ALIGNED_WIDTH: i32 = 400;

/// A symbol in a square of [`ICON_SIZE`] pixels.
#[derive(Clone, Copy)]
struct Icon {
    /// The CSS class of the square.
    class: &'static str,
    /// Relative path steps from the square's corner.
    steps: &'static str,
}

const GLOBE: Icon =
    Icon { class: "outside", steps: "m6 14a8 8 0 1 0 16 0a8 8 0 1 0-16 0h16m-8-8c-5 4-5 12 0 16c5-4 5-12 0-16" };
const HOSTS: Icon = Icon { class: "outside", steps: "m7 8h14v9h-14zm7 9v4m-4 0h8" };
const CLOUD: Icon =
    Icon { class: "network", steps: "m10 19a3.6 3.6 0 0 1-.5-7.1a5 5 0 0 1 9.6.6a3.3 3.3 0 0 1-.6 6.5z" };
const GATEWAY: Icon = Icon { class: "network", steps: "m10 7v14m-3-3l3 3l3-3m5 3v-14m-3 3l3-3l3 3" };
const NAT: Icon = Icon { class: "network", steps: "m14 17v-10m-4 4l4-4l4 4m-11 5v5h14v-5" };
const ENDPOINT: Icon = Icon { class: "network", steps: "m6 14h8a4 4 0 1 0 8 0a4 4 0 1 0-8 0" };
const BALANCER: Icon = Icon { class: "compute", steps: "m14 6v16m-7 0v-5q0-3 3-3h8q3 0 3 3v5" };
const NODE: Icon = Icon {
    class: "compute",
    steps: "m7 9a7 2.5 0 1 0 14 0a7 2.5 0 1 0-14 0v10a7 2.5 0 0 0 14 0v-10m-14 5a7 2.5 0 0 0 14 0",
};

pub(super) fn draw_areas(canvas: &mut Canvas, scene: &Scene, layout: &Layout) {
    const VPC_TITLE_TOP: i32 = 14;
    const GAP_BEFORE_WIRE: i32 = 6;
    const ZONE_CORNER_RADIUS: i32 = 10;
    const ZONE_TITLE_BASELINE: i32 = 19;
    const SUBNET_TITLE_GAP: i32 = 8;
    const GAP_BELOW_GROUPS_TITLE: i32 = 9;
    const GROUPS_TITLE_WIDTH: i32 = 300;

    draw_frame(canvas, "vpc", layout.vpc, &scene.vpc);
    draw_icon(canvas, CLOUD, point(layout.content.x, layout.vpc.y + VPC_TITLE_TOP));
    let title = point(layout.content.x + ICON_COLUMN_WIDTH, layout.vpc.y + VPC_TITLE_TOP);
    draw_text(canvas, &scene.vpc, title, layout.networks_wire_x - title.x - GAP_BEFORE_WIRE, NO_CLASS);

    for (zone, place) in scene.zones.iter().zip(&layout.zones) {
        canvas.rect("zone", place.frame, ZONE_CORNER_RADIUS);
        let width = place.private.width - 2 * PADDING;
        let x = place.private.x + PADDING;
        canvas.text(
            TextBox { at: point(x, place.frame.y + ZONE_TITLE_BASELINE), width, font: Font::Title, class: "quiet" },
            &zone.name,
        );

        if let Some(public) = &zone.public {
            draw_frame(canvas, "public", place.public, public);
            draw_text(canvas, public, point(x, place.public.y + SUBNET_TITLE_GAP), width, "public");
        }
        // The wires to the nodes come from above, so this title is at the bottom.
        draw_frame(canvas, "private", place.private, &zone.private);
        draw_text(canvas, &zone.private, point(x, layout.groups.bottom() + SUBNET_TITLE_GAP), width, "private");
    }

    draw_frame(canvas, "groups", layout.groups, &scene.groups);
    let at = point(layout.groups.x + PADDING, layout.groups.bottom() - GAP_BELOW_GROUPS_TITLE);
    canvas.text(TextBox { at, width: GROUPS_TITLE_WIDTH, font: Font::Body, class: "quiet" }, &scene.groups.title);
}

pub(super) fn draw_cards(canvas: &mut Canvas, scene: &Scene, layout: &Layout) {
    let mut draw_if_present = |part: &Option<Part>, rect, icon| {
        if let Some(part) = part {
            draw_card(canvas, part, rect, icon);
        }
    };
    draw_if_present(&scene.internet, layout.internet, GLOBE);
    draw_if_present(&scene.networks, layout.networks, HOSTS);
    draw_if_present(&scene.vpc_clients, layout.vpc_clients, HOSTS);
    draw_if_present(&scene.vpc_hosts, layout.vpc_hosts, HOSTS);
    draw_if_present(&scene.internet_gateway, layout.internet_gateway, GATEWAY);
    draw_if_present(&scene.balancer, layout.balancer, BALANCER);
    draw_if_present(&scene.services, layout.services, ENDPOINT);
    for (zone, zone_layout) in scene.zones.iter().zip(&layout.zones) {
        draw_if_present(&zone.gateway, zone_layout.gateway, if scene.has_endpoints { ENDPOINT } else { NAT });
    }

    for (zone, zone_layout) in scene.zones.iter().zip(&layout.zones) {
        for (node, rect) in shown_nodes(&zone.nodes, zone_layout.nodes.len()).iter().zip(&zone_layout.nodes) {
            draw_card(canvas, node, *rect, NODE);
        }
    }
}

/// Returns at most `room` parts. If not all fit, nodes with a finding come first, and the last part counts the rest.
fn shown_nodes(nodes: &[Part], room: usize) -> Vec<Part> {
    let mut shown = nodes.to_vec();
    if nodes.len() > room {
        // A node with a finding has a greater tone than one without.
        shown.sort_by_key(|node| std::cmp::Reverse(node.tone));
        shown.truncate(room.saturating_sub(1));
        shown.push(Part { title: format!("{} more", nodes.len() - shown.len()), ..Part::default() });
    }
    shown
}

fn draw_card(canvas: &mut Canvas, part: &Part, rect: Rect, icon: Icon) {
    const MARGIN: i32 = 8;
    const RIGHT_MARGIN: i32 = 3;
    const ICON_GAP: i32 = 7;

    draw_frame(canvas, "card", rect, part);
    if rect.height < text_height(part) {
        return draw_text_on_one_line(canvas, part, rect);
    }

    let middle = rect.center().y;
    let mut text_x = rect.x + MARGIN;
    if rect.width >= MIN_WIDTH_FOR_ICON {
        // A card as wide as the load balancer's, which spans all zones, has its content in the centre.
        let left_margin = if rect.width > MAX_LEFT_ALIGNED_WIDTH {
            let spare_width = rect.width - text_width(part) - ICON_COLUMN_WIDTH;
            (spare_width / 2).max(MARGIN)
        } else {
            let margin_above_icon = (rect.height - ICON_SIZE) / 2;
            margin_above_icon.min(MARGIN)
        };
        draw_icon(canvas, icon, point(rect.x + left_margin, middle - ICON_SIZE / 2));
        text_x = rect.x + left_margin + ICON_SIZE + ICON_GAP;
    }

    let text_top = middle - text_height(part) / 2;
    draw_text(canvas, part, point(text_x, text_top), rect.right() - RIGHT_MARGIN - text_x, NO_CLASS);
}

/// Draws the title and the details side by side, for a card that is too low to stack them.
fn draw_text_on_one_line(canvas: &mut Canvas, part: &Part, card: Rect) {
    const LEFT_MARGIN: i32 = 9;
    const TITLE_WIDTH: i32 = 38;
    const TITLE_GAP: i32 = 2;
    const RIGHT_MARGIN: i32 = 5;

    let title_start = point(card.x + LEFT_MARGIN, card.center().y + MIDDLE_TO_BASELINE);
    canvas.text(TextBox { at: title_start, width: TITLE_WIDTH, font: Font::Title, class: NO_CLASS }, &part.title);

    let details_start = point(title_start.x + TITLE_WIDTH + TITLE_GAP, title_start.y);
    let width = card.right() - RIGHT_MARGIN - details_start.x;
    canvas.text(TextBox { at: details_start, width, font: Font::Code, class: "quiet" }, &part.details.join(" "));
}

fn draw_frame(canvas: &mut Canvas, class: &str, rect: Rect, part: &Part) {
    const CORNER_RADIUS: i32 = 8;
    const BADGE_INSET_X: i32 = 4;
    const BADGE_INSET_Y: i32 = 2;

    let mut class = class.to_owned();
    if part.is_missing {
        class.push_str(" missing");
    }
    if part.tone > Tone::Normal {
        class.push_str(&format!(" marked {}", part.tone.class()));
    }
    canvas.rect(&class, rect, CORNER_RADIUS);

    if let Some(number) = part.finding {
        canvas.badge(part.tone.class(), point(rect.right() - BADGE_INSET_X, rect.y + BADGE_INSET_Y), number);
    }
}

fn draw_icon(canvas: &mut Canvas, icon: Icon, corner: Point) {
    const CORNER_RADIUS: i32 = 7;

    let square = Rect { x: corner.x, y: corner.y, width: ICON_SIZE, height: ICON_SIZE };
    canvas.rect(&format!("icon {}", icon.class), square, CORNER_RADIUS);
    canvas.path("symbol", corner, icon.steps);
}

fn draw_text(canvas: &mut Canvas, part: &Part, corner: Point, width: i32, title_class: &str) {
    const TOP_TO_BASELINE: i32 = 11;

    let mut at = point(corner.x, corner.y + TOP_TO_BASELINE);
    canvas.text(TextBox { at, width, font: Font::Title, class: title_class }, &part.title);
    for line in &part.details {
        at.y += LINE;
        canvas.text(TextBox { at, width, font: Font::Code, class: "quiet" }, line);
    }
}
