//! Draws the traffic: a line for each link, and its ports as labels on it.
//!
//! Every link has a fixed course of horizontal and vertical segments. If a link has both intended traffic and a
//! violation, they get parallel lines. A cross marks a line whose packets are dropped.

use std::cmp::Reverse;

use super::canvas::{BADGE_RADIUS, Canvas, Font, MIDDLE_TO_BASELINE, Point, Rect, TextBox, count, point};
use super::layout::{LABEL_STEP, LANE, Layout, MAX_STACKED};
use super::scene::{Label, Link, Origin, Scene, Tone, Wire};

const CORNER_RADIUS: i32 = 9;
const LABEL_HEIGHT: i32 = 19;
const LABEL_GAP: i32 = 4;
/// The space between a sender's card and the labels below it.
const GAP_ABOVE_LABELS: i32 = 9;
/// The room that a finding's number takes in a label.
const BADGE_WIDTH: i32 = 15;
const MAX_LABEL_WIDTH: i32 = 132;
/// The distance between the line of the intended traffic and that of a violation.
const PARALLEL_DISTANCE: i32 = 14;
/// The distance of the outer wires from the middle of the internet gateway.
const GATEWAY_SPREAD: i32 = 72;

/// The lines of a link, and the place of its labels.
struct Course {
    /// Lines that end in an arrow.
    arrows: Vec<Vec<Point>>,
    /// Lines that join one of those.
    branches: Vec<Vec<Point>>,
    labels: LabelPlace,
}

enum LabelPlace {
    /// A stack downwards from this point.
    Below(Point),
    /// A row in the middle of a horizontal segment.
    Along { left: i32, right: i32, y: i32 },
}

impl Course {
    fn of(line: Vec<Point>, labels: LabelPlace) -> Self {
        Self { arrows: vec![line], branches: Vec::new(), labels }
    }
}

fn course(link: Link, wire: &Wire, scene: &Scene, layout: &Layout) -> Course {
    const NUDGE_TOWARDS_GATEWAY: i32 = 3;
    const ROOM_FOR_ARROWHEAD: i32 = 6;

    let downwards = |x, from: Rect, to: Rect| {
        Course::of(
            vec![point(x, from.bottom()), point(x, to.y)],
            LabelPlace::Below(point(x, from.bottom() + GAP_ABOVE_LABELS)),
        )
    };
    match link {
        Link::ToBalancer(Origin::Internet) => downwards(layout.internet.center().x, layout.internet, layout.balancer),
        Link::ToBalancer(Origin::Networks) => downwards(layout.networks_wire_x, layout.networks, layout.balancer),
        Link::ToBalancer(Origin::Vpc) => downwards(layout.vpc_clients_wire_x, layout.vpc_clients, layout.balancer),
        Link::ToNodes(Origin::Vpc) => from_vpc_hosts(layout),
        Link::ToNodes(Origin::Internet) => from_internet(scene, layout),
        Link::ToNodes(Origin::Networks) => from_private_networks(layout),
        Link::Forward(index) => {
            let zone = &layout.zones[index];
            let has_gateways = scene.zones.iter().any(|zone| zone.gateway.is_some());
            let left_of_gateway = (zone.public.x + zone.gateway.x) / 2 + NUDGE_TOWARDS_GATEWAY;
            let x = if has_gateways { left_of_gateway } else { zone.frame.center().x };
            let labels = LabelPlace::Below(point(x, layout.middle_labels_y));
            Course { labels, ..downwards(x, layout.balancer, layout.groups) }
        }
        Link::Peers => between_nodes(wire, layout),
        Link::Egress(index) => to_gateway(index, scene, layout),
        Link::Uplink => to_internet(scene, layout),
        Link::Services => {
            let x = services_x(layout);
            let end = point(layout.services.x, layout.services.center().y);
            let labels = LabelPlace::Along { left: x, right: end.x - ROOM_FOR_ARROWHEAD, y: end.y };
            Course::of(vec![point(x, layout.groups.bottom()), point(x, end.y), end], labels)
        }
    }
}

fn services_x(layout: &Layout) -> i32 {
    layout.free_x_before(layout.services.x - 100)
}

/// The course from the hosts in the VPC to the right, and then up to the nodes where it crosses no title.
fn from_vpc_hosts(layout: &Layout) -> Course {
    const GAP_TO_SERVICES_WIRE: i32 = 26;
    const ROOM_FOR_LABELS: i32 = 330;

    let start = point(layout.vpc_hosts.right(), layout.vpc_hosts.center().y);
    let limit = services_x(layout) - GAP_TO_SERVICES_WIRE;
    let wanted = layout.free_x((start.x + ROOM_FOR_LABELS).min(limit));
    // Avoiding a title may have moved the wire to the right, past the limit.
    let x = if wanted <= limit { wanted } else { layout.free_x_before(limit) };
    let labels = LabelPlace::Along { left: start.x, right: x, y: start.y };
    Course::of(vec![start, point(x, start.y), point(x, layout.groups.bottom())], labels)
}

/// The course from the internet down the left of the zones to the nodes, past the load balancer.
fn from_internet(scene: &Scene, layout: &Layout) -> Course {
    const DISTANCE_FROM_ZONES: i32 = 24;
    const END_BELOW_GROUPS_TOP: i32 = 24;

    let start = point(layout.internet.center().x - GATEWAY_SPREAD, layout.internet.bottom());
    let corner = point(layout.content.x - DISTANCE_FROM_ZONES, layout.crossing_y);
    let end = point(layout.groups.x, layout.groups.y + END_BELOW_GROUPS_TOP);

    // The labels stay to the left of the wire from the private networks, which crosses this one.
    let is_crossed = scene.wires.contains_key(&Link::ToBalancer(Origin::Networks));
    let right = if is_crossed { layout.networks_wire_x } else { start.x };
    let labels = LabelPlace::Along { left: corner.x, right, y: corner.y };
    Course::of(vec![start, point(start.x, corner.y), corner, point(corner.x, end.y), end], labels)
}

/// The course from the private networks down the left of the zones to the nodes, outside the internet's wire.
fn from_private_networks(layout: &Layout) -> Course {
    const DISTANCE_FROM_ZONES: i32 = 28 + LANE;
    const START_INSET: i32 = 66;
    const DISTANCE_ABOVE_VPC: i32 = 16;
    const END_BELOW_GROUPS_TOP: i32 = 54;

    let start = point(layout.networks.x + START_INSET, layout.networks.bottom());
    let corner = point(layout.content.x - DISTANCE_FROM_ZONES, layout.vpc.y - DISTANCE_ABOVE_VPC);
    let end = point(layout.groups.x, layout.groups.y + END_BELOW_GROUPS_TOP);
    let labels = LabelPlace::Below(point(start.x, start.y + GAP_ABOVE_LABELS));
    Course::of(vec![start, point(start.x, corner.y), corner, point(corner.x, end.y), end], labels)
}

/// A line below the nodes, with an arrow into each zone.
fn between_nodes(wire: &Wire, layout: &Layout) -> Course {
    const HEIGHT_ABOVE_GROUPS_BOTTOM: i32 = 38;
    const ARROW_INSET: i32 = 40;
    const ROOM_AROUND_LABELS: i32 = 36;

    let y = layout.groups.bottom() - HEIGHT_ABOVE_GROUPS_BOTTOM;
    let mut ends: Vec<Point> =
        layout.zones.iter().map(|zone| point(zone.grid.center().x, zone.grid.bottom())).collect();
    // A line needs two ends, so a single zone gets an arrow near each side.
    if let [zone] = layout.zones.as_slice() {
        ends =
            [zone.grid.x + ARROW_INSET, zone.grid.right() - ARROW_INSET].map(|x| point(x, zone.grid.bottom())).to_vec();
    }

    let left = ends.first().map_or(0, |end| end.x);
    let right = ends.last().map_or(0, |end| end.x);
    // The two outer arrows start in the middle, so that together they draw the horizontal line.
    let arrow = |end: &Point| {
        if end.x == left || end.x == right {
            vec![point((left + right) / 2, y), point(end.x, y), *end]
        } else {
            vec![point(end.x, y), *end]
        }
    };

    // The labels lie between the first two arrows, and reach further only if they need the room.
    let second_arrow_x = ends.get(1).map_or(right, |end| end.x);
    let needed_right = left + row_width(&wire.labels) + ROOM_AROUND_LABELS;
    let labels = LabelPlace::Along { left, right: second_arrow_x.max(needed_right).min(right), y };
    Course { arrows: ends.iter().map(arrow).collect(), branches: Vec::new(), labels }
}

/// The course from the nodes of the zone at `index` up to their gateway. It turns sideways if that is in another zone.
fn to_gateway(index: usize, scene: &Scene, layout: &Layout) -> Course {
    const TURN_BELOW_PUBLIC_SUBNET: i32 = 16;

    let zone = &layout.zones[index];
    let gateway = layout.zones[scene.zones[index].gateway_zone].gateway;
    let start = point(zone.gateway.center().x, layout.groups.y);
    let end = point(gateway.center().x, gateway.bottom());

    let labels = LabelPlace::Below(point(start.x, layout.middle_labels_y));
    let y = zone.public.bottom() + TURN_BELOW_PUBLIC_SUBNET;
    let line = if start.x == end.x { vec![start, end] } else { vec![start, point(start.x, y), point(end.x, y), end] };
    Course::of(line, labels)
}

/// The course from the NAT gateways around the load balancer, and through the internet gateway.
fn to_internet(scene: &Scene, layout: &Layout) -> Course {
    const DISTANCE_FROM_ZONES: i32 = 15;
    const DISTANCE_ABOVE_GATEWAYS: i32 = 14;

    let side_x = layout.content.right() + DISTANCE_FROM_ZONES;
    let exit_x = layout.internet.center().x + GATEWAY_SPREAD;
    let gateways = scene.zones.iter().zip(&layout.zones).filter(|(zone, _)| zone.gateway.is_some());
    let starts: Vec<Point> = gateways.map(|(_, place)| point(place.gateway.center().x, place.gateway.y)).collect();
    let first = starts.first().copied().unwrap_or_default();
    let join_y = first.y - DISTANCE_ABOVE_GATEWAYS;

    // The line starts at the first gateway, and the other gateways join it from below.
    let line = vec![
        first,
        point(first.x, join_y),
        point(side_x, join_y),
        point(side_x, layout.crossing_y),
        point(exit_x, layout.crossing_y),
        point(exit_x, layout.internet.bottom()),
    ];
    Course {
        arrows: vec![line],
        branches: starts.iter().skip(1).map(|start| vec![*start, point(start.x, join_y)]).collect(),
        labels: LabelPlace::Along { left: exit_x, right: side_x, y: layout.crossing_y },
    }
}

pub(super) fn draw_lines(canvas: &mut Canvas, scene: &Scene, layout: &Layout) {
    for (link, wire) in &scene.wires {
        let course = course(*link, wire, scene, layout);
        let (violations, mut intended): (Vec<&Label>, Vec<&Label>) =
            wire.labels.iter().partition(|label| label.tone > Tone::Normal);
        // The wire between the nodes has several ends and no room for a parallel, so only its violations are drawn.
        if *link == Link::Peers && !violations.is_empty() {
            intended.clear();
        }

        if let Some(tone) = intended.iter().map(|label| label.tone).max() {
            let class = if link.is_outbound() { "outbound" } else { tone.class() };
            draw_course(canvas, &course, Stroke { class, offset: 0, is_dropped: tone == Tone::Idle });
        }
        if let Some(tone) = violations.iter().map(|label| label.tone).max() {
            let offset = if intended.is_empty() { 0 } else { PARALLEL_DISTANCE };
            let is_dropped = violations.iter().all(|label| label.is_dropped);
            draw_course(canvas, &course, Stroke { class: tone.class(), offset, is_dropped });
        }
    }
}

/// The look of a line.
#[derive(Clone, Copy)]
pub(super) struct Stroke {
    pub(super) class: &'static str,
    /// The distance to the right of the course.
    pub(super) offset: i32,
    pub(super) is_dropped: bool,
}

fn draw_course(canvas: &mut Canvas, course: &Course, stroke: Stroke) {
    // Branches end on the course itself, so a line that is shifted beside it has none.
    if stroke.offset == 0 {
        for line in &course.branches {
            canvas.path(&format!("line {}", stroke.class), line[0], &rounded_steps(line));
        }
    }
    for line in &course.arrows {
        draw_arrow(canvas, line, stroke);
    }
}

/// Draws a line that ends in an arrow, or in a cross if its packets are dropped.
pub(super) fn draw_arrow(canvas: &mut Canvas, line: &[Point], stroke: Stroke) {
    const ROOM_FOR_MARK: i32 = 8;
    const END_GAP: i32 = 1;
    const DISC_RADIUS: i32 = 8;
    const CROSS_DIAGONALS: &str = "m-3-3l6 6m0-6l-6 6";

    let mut line = shifted(line, stroke.offset);
    let [.., before, end] = line[..] else { return };
    let Point { x: dx, y: dy } = direction(before, end);
    let before_end = |distance: i32| point(end.x - dx * distance, end.y - dy * distance);

    // The line stops short of its end, to leave room for the arrowhead or the cross.
    let last = line.len() - 1;
    line[last] = before_end(ROOM_FOR_MARK);
    let dashes = if stroke.is_dropped { " dropped" } else { "" };
    canvas.path(&format!("line {}{dashes}", stroke.class), line[0], &rounded_steps(&line));

    if stroke.is_dropped {
        let center = before_end(END_GAP + DISC_RADIUS);
        let disc = Rect::around(center, 2 * DISC_RADIUS, 2 * DISC_RADIUS);
        canvas.rect(&format!("stop {}", stroke.class), disc, DISC_RADIUS);
        canvas.path("cross", center, CROSS_DIAGONALS);
    } else {
        let steps = arrowhead_steps(dx, dy);
        canvas.path(&format!("arrow {}", stroke.class), before_end(END_GAP), &steps);
    }
}

/// Returns the SVG path steps of a triangle that points along the horizontal or vertical unit vector (`dx`, `dy`). They
/// lead from its tip to one corner, and then along its base.
fn arrowhead_steps(dx: i32, dy: i32) -> String {
    const HEAD_WIDTH: i32 = 10;
    const HEAD_LENGTH: i32 = 9;

    let base = point(HEAD_WIDTH * dy, HEAD_WIDTH * dx);
    let to_corner = point(-HEAD_LENGTH * dx - base.x / 2, -HEAD_LENGTH * dy - base.y / 2);
    format!("l{} {}l{} {}z", to_corner.x, to_corner.y, base.x, base.y)
}

fn direction(from: Point, to: Point) -> Point {
    point((to.x - from.x).signum(), (to.y - from.y).signum())
}

/// Returns the parallel of a line of horizontal and vertical segments.
fn shifted(line: &[Point], offset: i32) -> Vec<Point> {
    let mut parallel = line.to_vec();
    for (index, segment) in line.windows(2).enumerate() {
        let along = direction(segment[0], segment[1]);
        let perpendicular = point(-along.y, along.x);
        // A corner belongs to two segments, so it moves once for each.
        for end in &mut parallel[index..=index + 1] {
            *end = point(end.x + perpendicular.x * offset, end.y + perpendicular.y * offset);
        }
    }
    parallel
}

/// Returns the path steps after a line's first point, with rounded corners.
fn rounded_steps(line: &[Point]) -> String {
    let length = |from: Point, to: Point| (to.x - from.x).abs() + (to.y - from.y).abs();
    let mut steps = String::new();
    for corner in line.windows(3) {
        let &[previous, at, next] = corner else { continue };
        // A curve takes at most half of a segment, which leaves the other half for the next corner.
        let radius = CORNER_RADIUS.min(length(previous, at) / 2).min(length(at, next) / 2);
        let [start, end] = [previous, next].map(|neighbour| {
            let towards = direction(at, neighbour);
            point(at.x + towards.x * radius, at.y + towards.y * radius)
        });
        steps.push_str(&format!("L{} {}Q{} {} {} {}", start.x, start.y, at.x, at.y, end.x, end.y));
    }
    if let Some(end) = line.last() {
        steps.push_str(&format!("L{} {}", end.x, end.y));
    }
    steps
}

pub(super) fn draw_labels(canvas: &mut Canvas, scene: &Scene, layout: &Layout) {
    const ROOM_AROUND_LABELS: i32 = 16;

    for (link, wire) in &scene.wires {
        match course(*link, wire, scene, layout).labels {
            LabelPlace::Below(top) => {
                for (index, label) in fitting_labels(wire, |labels| labels.len() <= MAX_STACKED).iter().enumerate() {
                    draw_label(
                        canvas,
                        *link,
                        label,
                        point(top.x, top.y + count(index) * LABEL_STEP + LABEL_HEIGHT / 2),
                    );
                }
            }
            LabelPlace::Along { left, right, y } => {
                let labels = fitting_labels(wire, |labels| row_width(labels) <= right - left - ROOM_AROUND_LABELS);
                let mut x = (left + right - row_width(&labels)) / 2;
                for label in &labels {
                    draw_label(canvas, *link, label, point(x + label_width(label) / 2, y));
                    x += label_width(label) + LABEL_GAP;
                }
            }
        }
    }
}

/// Returns the most urgent labels that fit, at least one. A last label counts the rest.
fn fitting_labels(wire: &Wire, fits: impl Fn(&[Label]) -> bool) -> Vec<Label> {
    let mut by_urgency: Vec<Label> = wire.visible_labels().cloned().collect();
    by_urgency.sort_by_key(|label| Reverse(label.tone));

    // Each round hides one more label. The counter takes the tone of the most urgent hidden one.
    let mut shown = by_urgency.clone();
    for kept in (1..by_urgency.len()).rev() {
        if fits(&shown) {
            break;
        }
        shown.truncate(kept);
        shown.push(Label {
            text: format!("+{}", by_urgency.len() - kept),
            tone: by_urgency[kept].tone,
            ..Label::default()
        });
    }
    shown
}

fn label_width(label: &Label) -> i32 {
    let badge_width = if label.finding.is_some() { BADGE_WIDTH } else { 0 };
    (Font::Code.width(&label.text) + 14 + badge_width).min(MAX_LABEL_WIDTH)
}

fn row_width(labels: &[Label]) -> i32 {
    labels.iter().map(|label| label_width(label) + LABEL_GAP).sum::<i32>() - LABEL_GAP
}

fn draw_label(canvas: &mut Canvas, link: Link, label: &Label, center: Point) {
    const TEXT_MARGINS: i32 = 8;

    let class = if link.is_outbound() && label.tone == Tone::Normal { "outbound" } else { label.tone.class() };
    let rect = Rect::around(center, label_width(label), LABEL_HEIGHT);
    canvas.rect(&format!("label {class}"), rect, LABEL_HEIGHT / 2);

    let mut indent = 0;
    if let Some(number) = label.finding {
        canvas.badge(class, point(rect.x + BADGE_RADIUS, center.y), number);
        indent = BADGE_WIDTH;
    }
    let at = point(center.x + indent / 2, center.y + MIDDLE_TO_BASELINE);
    let class = format!("{class} centered");
    canvas
        .text(TextBox { at, width: rect.width - indent - TEXT_MARGINS, font: Font::Code, class: &class }, &label.text);
}
