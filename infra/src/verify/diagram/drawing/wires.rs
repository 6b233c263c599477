//! Draws the traffic: a line for each link, and its ports as labels on it.
//!
//! Every link has a fixed course of horizontal and vertical segments. If a link has both intended traffic and a
//! violation, they get parallel lines. A cross marks a line whose packets are dropped.

use std::cmp::Reverse;

use super::canvas::{Canvas, Font, Point, Rect, TextBox, count, point};
use super::layout::{LABEL_STEP, LANE, Layout, MAX_STACKED};
use super::scene::{Label, Link, Origin, Scene, Tone, Wire};

const CORNER_RADIUS: i32 = 9;
const LABEL_HEIGHT: i32 = 19;
const LABEL_GAP: i32 = 4;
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
    let downwards = |x, from: Rect, to: Rect| {
        Course::of(vec![point(x, from.bottom()), point(x, to.y)], LabelPlace::Below(point(x, from.bottom() + 9)))
    };
    match link {
        Link::ToBalancer(Origin::Internet) => downwards(layout.internet.center().x, layout.internet, layout.balancer),
        Link::ToBalancer(Origin::Networks) => downwards(layout.networks_x, layout.networks, layout.balancer),
        Link::ToBalancer(Origin::Vpc) => downwards(layout.vpc_clients_x, layout.vpc_clients, layout.balancer),
        Link::ToNodes(Origin::Vpc) => from_vpc_hosts(layout),
        Link::ToNodes(origin) => down_the_side(origin, scene, layout),
        Link::Forward(index) => {
            let zone = &layout.zones[index];
            let has_gateways = scene.zones.iter().any(|zone| zone.gateway.is_some());
            let x = if has_gateways { (zone.public.x + zone.gateway.x) / 2 + 3 } else { zone.frame.center().x };
            let labels = LabelPlace::Below(point(x, layout.middle_labels_y));
            Course { labels, ..downwards(x, layout.balancer, layout.groups) }
        }
        Link::Peers => between_nodes(wire, layout),
        Link::Egress(index) => to_gateway(index, scene, layout),
        Link::Uplink => to_internet(scene, layout),
        Link::Services => {
            let x = services_x(layout);
            let end = point(layout.services.x, layout.services.center().y);
            let labels = LabelPlace::Along { left: x, right: end.x - 6, y: end.y };
            Course::of(vec![point(x, layout.groups.bottom()), point(x, end.y), end], labels)
        }
    }
}

fn services_x(layout: &Layout) -> i32 {
    layout.free_x_before(layout.services.x - 100)
}

fn from_vpc_hosts(layout: &Layout) -> Course {
    let start = point(layout.vpc_hosts.right(), layout.vpc_hosts.center().y);
    let limit = services_x(layout) - 26;
    let wanted = layout.free_x((start.x + 330).min(limit));
    let x = if wanted <= limit { wanted } else { layout.free_x_before(limit) };
    let labels = LabelPlace::Along { left: start.x, right: x, y: start.y };
    Course::of(vec![start, point(x, start.y), point(x, layout.groups.bottom())], labels)
}

/// The course from a sender above the VPC to the nodes, past the load balancer.
fn down_the_side(origin: Origin, scene: &Scene, layout: &Layout) -> Course {
    if origin == Origin::Internet {
        let start = point(layout.internet.center().x - GATEWAY_SPREAD, layout.internet.bottom());
        let corner = point(layout.content.x - 24, layout.crossing_y);
        let end = point(layout.groups.x, layout.groups.y + 24);
        let is_crossed = scene.wires.contains_key(&Link::ToBalancer(Origin::Networks));
        let right = if is_crossed { layout.networks_x } else { start.x };
        let labels = LabelPlace::Along { left: corner.x, right, y: corner.y };
        return Course::of(vec![start, point(start.x, corner.y), corner, point(corner.x, end.y), end], labels);
    }

    let start = point(layout.networks.x + 66, layout.networks.bottom());
    let corner = point(layout.content.x - 28 - LANE, layout.vpc.y - 16);
    let end = point(layout.groups.x, layout.groups.y + 54);
    let labels = LabelPlace::Below(point(start.x, start.y + 9));
    Course::of(vec![start, point(start.x, corner.y), corner, point(corner.x, end.y), end], labels)
}

/// A line below the nodes, with an arrow into each zone.
fn between_nodes(wire: &Wire, layout: &Layout) -> Course {
    let y = layout.groups.bottom() - 38;
    let mut ends: Vec<Point> =
        layout.zones.iter().map(|zone| point(zone.grid.center().x, zone.grid.bottom())).collect();
    if let [zone] = layout.zones.as_slice() {
        ends = [zone.grid.x + 40, zone.grid.right() - 40].map(|x| point(x, zone.grid.bottom())).to_vec();
    }

    let left = ends.first().map_or(0, |end| end.x);
    let right = ends.last().map_or(0, |end| end.x);
    let arrow = |end: &Point| {
        if end.x == left || end.x == right {
            vec![point((left + right) / 2, y), point(end.x, y), *end]
        } else {
            vec![point(end.x, y), *end]
        }
    };
    // Labels lie between two arrows if they can.
    let second = ends.get(1).map_or(right, |end| end.x);
    let labels = LabelPlace::Along { left, right: second.max(left + row_width(&wire.labels) + 36).min(right), y };
    Course { arrows: ends.iter().map(arrow).collect(), branches: Vec::new(), labels }
}

fn to_gateway(index: usize, scene: &Scene, layout: &Layout) -> Course {
    let zone = &layout.zones[index];
    let gateway = layout.zones[scene.zones[index].gateway_zone].gateway;
    let start = point(zone.gateway.center().x, layout.groups.y);
    let end = point(gateway.center().x, gateway.bottom());

    let labels = LabelPlace::Below(point(start.x, layout.middle_labels_y));
    let y = zone.public.bottom() + 16;
    let line = if start.x == end.x { vec![start, end] } else { vec![start, point(start.x, y), point(end.x, y), end] };
    Course::of(line, labels)
}

/// The course from the NAT gateways around the load balancer, and through the internet gateway.
fn to_internet(scene: &Scene, layout: &Layout) -> Course {
    let side = layout.content.right() + 15;
    let x = layout.internet.center().x + GATEWAY_SPREAD;
    let gateways = scene.zones.iter().zip(&layout.zones).filter(|(zone, _)| zone.gateway.is_some());
    let starts: Vec<Point> = gateways.map(|(_, place)| point(place.gateway.center().x, place.gateway.y)).collect();
    let first = starts.first().copied().unwrap_or_default();
    let y = first.y - 14;

    let line = vec![
        first,
        point(first.x, y),
        point(side, y),
        point(side, layout.crossing_y),
        point(x, layout.crossing_y),
        point(x, layout.internet.bottom()),
    ];
    Course {
        arrows: vec![line],
        branches: starts.iter().skip(1).map(|start| vec![*start, point(start.x, y)]).collect(),
        labels: LabelPlace::Along { left: x, right: side, y: layout.crossing_y },
    }
}

pub(super) fn draw_lines(canvas: &mut Canvas, scene: &Scene, layout: &Layout) {
    for (link, wire) in &scene.wires {
        let course = course(*link, wire, scene, layout);
        let (violations, mut intended): (Vec<&Label>, Vec<&Label>) =
            wire.labels.iter().partition(|label| label.tone > Tone::Normal);
        // A line with several ends has no room for a parallel.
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
    let mut line = shifted(line, stroke.offset);
    let [.., before, end] = line[..] else { return };
    let Point { x: dx, y: dy } = direction(before, end);
    let before_end = |distance: i32| point(end.x - dx * distance, end.y - dy * distance);

    // The line stops short of its end, to leave room for the arrowhead or the cross.
    let last = line.len() - 1;
    line[last] = before_end(8);
    let dashes = if stroke.is_dropped { " dropped" } else { "" };
    canvas.path(&format!("line {}{dashes}", stroke.class), line[0], &rounded_steps(&line));

    if stroke.is_dropped {
        canvas.rect(&format!("stop {}", stroke.class), Rect::around(before_end(9), 16, 16), 8);
        canvas.path("cross", before_end(9), "m-3-3l6 6m0-6l-6 6");
    } else {
        // A triangle of length 9 and width 10, drawn from its tip.
        let steps = format!("l{} {}l{} {}z", -9 * dx - 5 * dy, -9 * dy - 5 * dx, 10 * dy, 10 * dx);
        canvas.path(&format!("arrow {}", stroke.class), before_end(1), &steps);
    }
}

fn direction(from: Point, to: Point) -> Point {
    point((to.x - from.x).signum(), (to.y - from.y).signum())
}

/// Returns the parallel of a line of horizontal and vertical segments.
fn shifted(line: &[Point], offset: i32) -> Vec<Point> {
    let mut parallel = line.to_vec();
    for (index, segment) in line.windows(2).enumerate() {
        let along = direction(segment[0], segment[1]);
        for end in &mut parallel[index..=index + 1] {
            *end = point(end.x - along.y * offset, end.y + along.x * offset);
        }
    }
    parallel
}

/// Returns the path steps after a line's first point, with rounded corners.
fn rounded_steps(line: &[Point]) -> String {
    let length = |from: Point, to: Point| (to.x - from.x).abs() + (to.y - from.y).abs();
    let mut steps = String::new();
    for corner in line.windows(3) {
        let at = corner[1];
        let radius = CORNER_RADIUS.min(length(corner[0], at) / 2).min(length(at, corner[2]) / 2);
        let [start, end] = [corner[0], corner[2]].map(|neighbour| {
            let towards = direction(at, neighbour);
            point(at.x + towards.x * radius, at.y + towards.y * radius)
        });
        steps.push_str(&format!("L{} {}Q{} {} {} {}", start.x, start.y, at.x, at.y, end.x, end.y));
    }
    line.last().map_or(steps.clone(), |end| format!("{steps}L{} {}", end.x, end.y))
}

pub(super) fn draw_labels(canvas: &mut Canvas, scene: &Scene, layout: &Layout) {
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
                let labels = fitting_labels(wire, |labels| row_width(labels) <= right - left - 16);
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
    let class = if link.is_outbound() && label.tone == Tone::Normal { "outbound" } else { label.tone.class() };
    let rect = Rect::around(center, label_width(label), LABEL_HEIGHT);
    canvas.rect(&format!("label {class}"), rect, 9);

    let mut indent = 0;
    if let Some(number) = label.finding {
        canvas.badge(class, point(rect.x + 9, center.y), number);
        indent = BADGE_WIDTH;
    }
    let at = point(center.x + indent / 2, center.y + 4);
    let class = format!("{class} centered");
    canvas.text(TextBox { at, width: rect.width - indent - 8, font: Font::Code, class: &class }, &label.text);
}
