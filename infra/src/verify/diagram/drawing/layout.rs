//! Places the boxes of a scene: a column for each zone, and rows from the senders at the top to the nodes at the bottom.
//!
//! Each row is as high as its contents and the labels of its wires need. Vertical wires avoid the titles of the zones
//! and subnets. Nothing is searched or optimised, so a small change of the network is a small change of the picture.

use super::canvas::{Font, Rect, count, point};
use super::scene::{Link, Origin, Part, Scene};

const MARGIN: i32 = 20;
/// The width of all zones together, unless they would get narrower than [`MIN_ZONE_WIDTH`].
const MIN_CONTENT_WIDTH: i32 = 820;
const MIN_ZONE_WIDTH: i32 = 228;
const ZONE_GAP: i32 = 14;
const HEADER_HEIGHT: i32 = 76;
const ZONE_TITLE_HEIGHT: i32 = 28;
/// The width of the cards of the internet and the internet gateway.
const INTERNET_WIDTH: i32 = 192;
const VPC_CLIENTS_WIDTH: i32 = 180;
/// The height of the card of a zone's NAT gateway or endpoints.
const GATEWAY_HEIGHT: i32 = 38;
/// The space between a box and the one around it.
pub(super) const PADDING: i32 = 10;
/// The height of a line of details.
pub(super) const LINE: i32 = 14;
/// The distance between stacked labels.
pub(super) const LABEL_STEP: i32 = 23;
/// The most labels in a stack. The last one counts the rest.
pub(super) const MAX_STACKED: usize = 4;
/// The most nodes that a zone shows. The last box counts the rest.
const MAX_NODES: usize = 30;
/// The distance between the wires that run down the left side.
pub(super) const LANE: i32 = 14;

/// The position of every box. Those of parts that the scene lacks are meaningless.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) width: i32,
    pub(super) vpc: Rect,
    /// The area of all zones.
    pub(super) content: Rect,
    pub(super) internet: Rect,
    pub(super) networks: Rect,
    pub(super) vpc_clients: Rect,
    pub(super) vpc_hosts: Rect,
    pub(super) services: Rect,
    pub(super) internet_gateway: Rect,
    pub(super) balancer: Rect,
    pub(super) groups: Rect,
    pub(super) zones: Vec<ZoneLayout>,
    /// The height at which wires run between the internet gateway and the sides of the VPC.
    pub(super) crossing_y: i32,
    /// The horizontal positions of the wires from the private networks and the VPC to the load balancer.
    pub(super) networks_x: i32,
    pub(super) vpc_clients_x: i32,
    /// The top of the labels on the wires between the nodes and what is above them.
    pub(super) middle_labels_y: i32,
    /// How far the titles reach into a zone.
    title_width: i32,
}

#[derive(Debug, Default)]
pub(super) struct ZoneLayout {
    pub(super) frame: Rect,
    pub(super) public: Rect,
    pub(super) private: Rect,
    pub(super) gateway: Rect,
    /// The area of all nodes.
    pub(super) grid: Rect,
    pub(super) nodes: Vec<Rect>,
}

/// Returns the height of a part's title and details.
pub(super) fn text_height(part: &Part) -> i32 {
    LINE * (1 + count(part.details.len()))
}

fn card_height(part: Option<&Part>) -> i32 {
    part.map_or(0, text_height).max(2 * LINE) + 16
}

/// Returns the height of the highest stack of labels on these links.
fn stack_height(scene: &Scene, is_included: impl Fn(Link) -> bool) -> i32 {
    let wires = scene.wires.iter().filter(|(link, _)| is_included(**link));
    LABEL_STEP * count(wires.map(|(_, wire)| wire.visible_labels().count()).max().unwrap_or(0).min(MAX_STACKED))
}

impl Layout {
    pub(super) fn of(scene: &Scene) -> Self {
        let mut layout = Self::default();
        layout.place_columns(scene);

        layout.vpc.y = layout.place_senders(scene, HEADER_HEIGHT);
        layout.content.y = layout.place_entrance(scene);
        let top = layout.place_public_row(scene, layout.content.y + ZONE_TITLE_HEIGHT);
        let bottom = layout.place_private_row(scene, top) + PADDING;

        layout.content.height = bottom - layout.content.y;
        for zone in &mut layout.zones {
            zone.frame = Rect { y: layout.content.y, height: layout.content.height, ..zone.frame };
        }
        layout.vpc.height = layout.place_neighbours(scene, bottom) + 18 - layout.vpc.y;
        layout
    }

    /// Returns the position nearest to `x` at which a vertical wire crosses no title.
    pub(super) fn free_x(&self, x: i32) -> i32 {
        let Some(zone) = self.zones.iter().rev().find(|zone| zone.frame.x <= x) else { return x };
        let before = self.free_x_before(x);
        let after = x.max(zone.frame.x + self.title_width);
        if x - before < after - x && before > self.content.x { before } else { after }
    }

    /// Like [`Self::free_x`], but never to the right of `x`.
    pub(super) fn free_x_before(&self, x: i32) -> i32 {
        let crossed = self.zones.iter().find(|zone| (zone.frame.x..zone.frame.x + self.title_width).contains(&x));
        crossed.map_or(x, |zone| zone.frame.x - ZONE_GAP / 2)
    }

    fn place_columns(&mut self, scene: &Scene) {
        let zone_count = count(scene.zones.len()).max(1);
        let zone_width = ((MIN_CONTENT_WIDTH + ZONE_GAP) / zone_count - ZONE_GAP).max(MIN_ZONE_WIDTH);
        let has_side_lanes = [Origin::Internet, Origin::Networks]
            .into_iter()
            .any(|origin| scene.wires.contains_key(&Link::ToNodes(origin)));
        let left_inset = if has_side_lanes { 34 + 2 * LANE } else { 30 };

        self.content =
            Rect { x: MARGIN + left_inset, width: zone_count * (zone_width + ZONE_GAP) - ZONE_GAP, ..Rect::default() };
        self.vpc = Rect { x: MARGIN, width: left_inset + self.content.width + 30, ..Rect::default() };
        self.width = self.vpc.right() + MARGIN;
        for index in 0..zone_count {
            let frame =
                Rect { x: self.content.x + index * (zone_width + ZONE_GAP), width: zone_width, ..Rect::default() };
            self.zones.push(ZoneLayout { frame, ..ZoneLayout::default() });
        }

        let subnets = scene.zones.iter().flat_map(|zone| zone.public.iter().chain([&zone.private]));
        let names = scene.zones.iter().map(|zone| Font::Title.width(&zone.name));
        let widest = subnets.map(text_width).chain(names).max().unwrap_or(0);
        self.title_width = (2 * PADDING + widest + 12).min(zone_width - 24);
    }

    /// Places the senders above the VPC, and returns the top of the VPC.
    fn place_senders(&mut self, scene: &Scene, top: i32) -> i32 {
        let center = self.free_x(self.content.center().x);
        self.networks_x = self.free_x(self.content.x + (text_width(&scene.vpc) + 52).clamp(150, 200));
        if scene.internet.is_none() && scene.networks.is_none() {
            return top;
        }

        let height = card_height(scene.internet.as_ref()).max(card_height(scene.networks.as_ref()));
        self.internet = Rect { x: center - INTERNET_WIDTH / 2, y: top, width: INTERNET_WIDTH, height };
        self.networks = Rect { x: self.vpc.x, y: top, width: self.networks_x + 56 - self.vpc.x, height };
        let has_labels_above_vpc = |link| {
            matches!(link, Link::ToBalancer(Origin::Internet | Origin::Networks) | Link::ToNodes(Origin::Networks))
        };
        let vpc_top = top + height + stack_height(scene, has_labels_above_vpc).max(LABEL_STEP) + 38;
        self.internet_gateway = Rect::around(point(center, vpc_top), INTERNET_WIDTH, 40);
        vpc_top
    }

    /// Places what lies between the top of the VPC and the zones, and returns the top of the zones.
    fn place_entrance(&mut self, scene: &Scene) -> i32 {
        let below_title = self.vpc.y + text_height(&scene.vpc) + 22;
        self.crossing_y = self.vpc.y + 40;
        let mut bottom = below_title.max(self.crossing_y + 20);
        if scene.wires.contains_key(&Link::ToNodes(Origin::Internet)) {
            // This wire crosses to the left side, so it must pass below the VPC's title.
            self.crossing_y = below_title + 8;
            bottom = self.crossing_y + 22;
        }
        if scene.vpc_clients.is_none() {
            return bottom;
        }

        let height = card_height(scene.vpc_clients.as_ref());
        let x = (self.networks_x + 20).max(self.content.center().x - 200);
        let y = if scene.internet.is_some() { bottom } else { self.vpc.y + 16 };
        self.vpc_clients = Rect { x, y, width: VPC_CLIENTS_WIDTH, height };
        self.vpc_clients_x = self.free_x(x + VPC_CLIENTS_WIDTH / 2).clamp(x + 16, x + VPC_CLIENTS_WIDTH - 16);
        bottom.max(y + height + stack_height(scene, |link| link == Link::ToBalancer(Origin::Vpc)) + 14)
    }

    /// Places the public subnets, the load balancer and the gateways. Returns the top of the private subnets.
    fn place_public_row(&mut self, scene: &Scene, top: i32) -> i32 {
        let title_height = scene.zones.iter().filter_map(|zone| zone.public.as_ref()).map(text_height).max();
        let mut y = top + title_height.map_or(PADDING, |height| height + 16);
        if scene.balancer.is_some() {
            let height = card_height(scene.balancer.as_ref());
            self.balancer =
                Rect { x: self.content.x + 2 * PADDING, y, width: self.content.width - 4 * PADDING, height };
            y += height;
        }
        // Without public subnets, the private ones start at the top and hold the load balancer.
        if title_height.is_none() {
            self.middle_labels_y = y + 8;
            return top;
        }

        if scene.zones.iter().any(|zone| zone.gateway.is_some()) {
            y += if scene.wires.contains_key(&Link::Uplink) && scene.balancer.is_some() { 28 } else { PADDING };
            for zone in &mut self.zones {
                let width = (zone.frame.width / 2 + 14).clamp(142, 160);
                zone.gateway = Rect { x: zone.frame.right() - 2 * PADDING - width, y, width, height: GATEWAY_HEIGHT };
            }
            y += GATEWAY_HEIGHT;
        }
        for zone in &mut self.zones {
            let frame = zone.frame;
            zone.public =
                Rect { x: frame.x + PADDING, y: top, width: frame.width - 2 * PADDING, height: y + PADDING - top };
        }

        // Wires to another zone's gateway run above the labels.
        let shares_gateway = scene.zones.iter().enumerate().any(|(index, zone)| zone.gateway_zone != index);
        self.middle_labels_y = y + PADDING + if shares_gateway { 24 } else { 8 };
        self.middle_bottom(scene)
    }

    fn middle_bottom(&self, scene: &Scene) -> i32 {
        let is_stacked = |link| matches!(link, Link::Forward(_) | Link::Egress(_));
        self.middle_labels_y + stack_height(scene, is_stacked).max(LABEL_STEP) + 5
    }

    /// Places the private subnets with their nodes, and returns their bottom.
    fn place_private_row(&mut self, scene: &Scene, top: i32) -> i32 {
        let holds_balancer = scene.balancer.is_some() && self.balancer.y > top;
        let groups_y = if holds_balancer { self.middle_bottom(scene) + 18 } else { top + 18 };
        let max_nodes = scene.zones.iter().map(|zone| zone.nodes.len()).max().unwrap_or(0);
        let max_text_width = scene.zones.iter().flat_map(|zone| &zone.nodes).map(text_width).max().unwrap_or(0);
        for (zone, layout) in scene.zones.iter().zip(&mut self.zones) {
            layout.place_nodes(zone.nodes.len().min(MAX_NODES), max_nodes, max_text_width, groups_y + 14);
        }

        let grid_bottom = self.zones.iter().map(|zone| zone.grid.bottom()).max().unwrap_or(groups_y);
        let peer_wire_height = if scene.wires.contains_key(&Link::Peers) { 34 } else { 0 };
        let height = grid_bottom + peer_wire_height + 28 - groups_y;
        self.groups =
            Rect { x: self.content.x + 2 * PADDING, y: groups_y, width: self.content.width - 4 * PADDING, height };

        let title_height = scene.zones.iter().map(|zone| text_height(&zone.private)).max().unwrap_or(0);
        let bottom = self.groups.bottom() + title_height + 16;
        for zone in &mut self.zones {
            let frame = zone.frame;
            zone.private =
                Rect { x: frame.x + PADDING, y: top, width: frame.width - 2 * PADDING, height: bottom - top };
        }
        bottom
    }

    /// Places what lies below the zones, and returns its bottom.
    fn place_neighbours(&mut self, scene: &Scene, top: i32) -> i32 {
        if scene.vpc_hosts.is_none() && scene.services.is_none() {
            return top;
        }
        let height = card_height(scene.vpc_hosts.as_ref()).max(card_height(scene.services.as_ref()));
        let width = |part: &Option<Part>| (part.as_ref().map_or(0, text_width) + 58).clamp(150, 230);
        self.vpc_hosts = Rect { x: self.content.x, y: top + 16, width: width(&scene.vpc_hosts), height };
        let services_width = width(&scene.services);
        self.services = Rect { x: self.content.right() - services_width, width: services_width, ..self.vpc_hosts };
        self.vpc_hosts.bottom()
    }
}

impl ZoneLayout {
    /// Arranges the nodes in a centred grid. The maxima are over all zones, so that all cards have the same size.
    fn place_nodes(&mut self, nodes: usize, max_nodes: usize, max_text_width: i32, top: i32) {
        const GAP: i32 = 6;
        let room = self.frame.width - 6 * PADDING + 4;
        let min_card_width = (max_text_width + 18).max(100);
        let (width, height) = match count(max_nodes) {
            // Full cards with an icon.
            few if few <= 3 || few * 170 <= room => (164.min(room), 44),
            // One column of single lines.
            _ if room < 2 * min_card_width => (room, 26),
            // As many columns of small cards as fit.
            _ => ((room + GAP) / (room / min_card_width) - GAP, 38),
        };

        let columns = ((room + GAP) / (width + GAP)).min(count(nodes)).max(1);
        let rows = (count(nodes) + columns - 1) / columns;
        let grid_width = columns * (width + GAP) - GAP;
        let x = self.frame.center().x - grid_width / 2;
        self.grid = Rect { x, y: top, width: grid_width, height: (rows * (height + GAP) - GAP).max(0) };
        let place = |index| Rect {
            x: x + index % columns * (width + GAP),
            y: top + index / columns * (height + GAP),
            width,
            height,
        };
        self.nodes = (0..count(nodes)).map(place).collect();
    }
}

/// Returns the width of a part's title and details.
pub(super) fn text_width(part: &Part) -> i32 {
    part.details.iter().map(|line| Font::Code.width(line)).fold(Font::Title.width(&part.title), i32::max)
}
