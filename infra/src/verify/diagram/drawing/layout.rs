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
/// The space above and below a subnet's title together.
const SUBNET_TITLE_MARGINS: i32 = 16;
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
/// The space between the cards of two nodes.
const NODE_GAP: i32 = 6;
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
    pub(super) networks_wire_x: i32,
    pub(super) vpc_clients_wire_x: i32,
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
        const VPC_BOTTOM_PADDING: i32 = 18;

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
        layout.vpc.height = layout.place_neighbours(scene, bottom) + VPC_BOTTOM_PADDING - layout.vpc.y;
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

    /// Sets the horizontal positions and widths of the VPC and its zones.
    fn place_columns(&mut self, scene: &Scene) {
        const INSET_BESIDE_LANES: i32 = 34;
        const VPC_INSET: i32 = 30;

        let zone_count = count(scene.zones.len()).max(1);
        let zone_width = ((MIN_CONTENT_WIDTH + ZONE_GAP) / zone_count - ZONE_GAP).max(MIN_ZONE_WIDTH);
        // Wires from outside the VPC straight to the nodes run in two lanes to the left of the zones.
        let has_side_lanes = [Origin::Internet, Origin::Networks]
            .into_iter()
            .any(|origin| scene.wires.contains_key(&Link::ToNodes(origin)));
        let left_inset = if has_side_lanes { INSET_BESIDE_LANES + 2 * LANE } else { VPC_INSET };

        self.content =
            Rect { x: MARGIN + left_inset, width: zone_count * (zone_width + ZONE_GAP) - ZONE_GAP, ..Rect::default() };
        self.vpc = Rect { x: MARGIN, width: left_inset + self.content.width + VPC_INSET, ..Rect::default() };
        self.width = self.vpc.right() + MARGIN;
        for index in 0..zone_count {
            let frame =
                Rect { x: self.content.x + index * (zone_width + ZONE_GAP), width: zone_width, ..Rect::default() };
            self.zones.push(ZoneLayout { frame, ..ZoneLayout::default() });
        }

        self.title_width = title_width(scene, zone_width);
    }

    /// Places the senders above the VPC, and returns the top of the VPC.
    fn place_senders(&mut self, scene: &Scene, top: i32) -> i32 {
        const ICON_AND_GAPS_WIDTH: i32 = 52;
        const MIN_TITLE_WIDTH: i32 = 150;
        const MAX_TITLE_WIDTH: i32 = 200;
        const CARD_WIDTH_PAST_WIRE: i32 = 56;
        const ROOM_AROUND_LABELS: i32 = 38;
        const INTERNET_GATEWAY_HEIGHT: i32 = 40;

        let center = self.free_x(self.content.center().x);
        // The wire from the private networks comes down to the right of the VPC's title.
        let vpc_title_width = (text_width(&scene.vpc) + ICON_AND_GAPS_WIDTH).clamp(MIN_TITLE_WIDTH, MAX_TITLE_WIDTH);
        self.networks_wire_x = self.free_x(self.content.x + vpc_title_width);
        if scene.internet.is_none() && scene.networks.is_none() {
            return top;
        }

        let height = card_height(scene.internet.as_ref()).max(card_height(scene.networks.as_ref()));
        self.internet = Rect { x: center - INTERNET_WIDTH / 2, y: top, width: INTERNET_WIDTH, height };
        self.networks =
            Rect { x: self.vpc.x, y: top, width: self.networks_wire_x + CARD_WIDTH_PAST_WIRE - self.vpc.x, height };
        let has_labels_above_vpc = |link| {
            matches!(link, Link::ToBalancer(Origin::Internet | Origin::Networks) | Link::ToNodes(Origin::Networks))
        };
        let vpc_top = top + height + stack_height(scene, has_labels_above_vpc).max(LABEL_STEP) + ROOM_AROUND_LABELS;
        self.internet_gateway = Rect::around(point(center, vpc_top), INTERNET_WIDTH, INTERNET_GATEWAY_HEIGHT);
        vpc_top
    }

    /// Places what lies between the top of the VPC and the zones, and returns the top of the zones.
    fn place_entrance(&mut self, scene: &Scene) -> i32 {
        const TITLE_MARGINS: i32 = 22;
        const CROSSING_DEPTH: i32 = 40;
        const GAP_BELOW_CROSSING: i32 = 20;
        const GAP_ABOVE_LOWERED_CROSSING: i32 = 8;
        const GAP_BELOW_LOWERED_CROSSING: i32 = 22;

        let below_title = self.vpc.y + text_height(&scene.vpc) + TITLE_MARGINS;
        // Horizontal wires run at `crossing_y` between the internet gateway and the sides of the VPC.
        let mut bottom = if scene.wires.contains_key(&Link::ToNodes(Origin::Internet)) {
            // This wire crosses to the left side, so it must pass below the VPC's title.
            self.crossing_y = below_title + GAP_ABOVE_LOWERED_CROSSING;
            self.crossing_y + GAP_BELOW_LOWERED_CROSSING
        } else {
            self.crossing_y = self.vpc.y + CROSSING_DEPTH;
            below_title.max(self.crossing_y + GAP_BELOW_CROSSING)
        };

        if scene.vpc_clients.is_some() {
            bottom = bottom.max(self.place_vpc_clients(scene, bottom));
        }
        bottom
    }

    /// Places the card of the clients in the VPC, and returns the bottom of the labels on its wire.
    fn place_vpc_clients(&mut self, scene: &Scene, below_internet_wires: i32) -> i32 {
        const GAP_AFTER_NETWORKS_WIRE: i32 = 20;
        const MAX_DISTANCE_FROM_CENTER: i32 = 200;
        const TOP_MARGIN: i32 = 16;
        const MIN_WIRE_INSET: i32 = 16;
        const ROOM_AROUND_LABELS: i32 = 14;

        let height = card_height(scene.vpc_clients.as_ref());
        let x =
            (self.networks_wire_x + GAP_AFTER_NETWORKS_WIRE).max(self.content.center().x - MAX_DISTANCE_FROM_CENTER);
        let y = if scene.internet.is_some() { below_internet_wires } else { self.vpc.y + TOP_MARGIN };
        self.vpc_clients = Rect { x, y, width: VPC_CLIENTS_WIDTH, height };
        self.vpc_clients_wire_x =
            self.free_x(x + VPC_CLIENTS_WIDTH / 2).clamp(x + MIN_WIRE_INSET, x + VPC_CLIENTS_WIDTH - MIN_WIRE_INSET);
        y + height + stack_height(scene, |link| link == Link::ToBalancer(Origin::Vpc)) + ROOM_AROUND_LABELS
    }

    /// Places the public subnets, the load balancer and the gateways. Returns the top of the private subnets.
    fn place_public_row(&mut self, scene: &Scene, top: i32) -> i32 {
        const GAP_ABOVE_LABELS: i32 = 8;
        const GAP_WITH_WIRE_ABOVE_LABELS: i32 = 24;

        let title_height = scene.zones.iter().filter_map(|zone| zone.public.as_ref()).map(text_height).max();
        let mut y = top + title_height.map_or(PADDING, |height| height + SUBNET_TITLE_MARGINS);
        if scene.balancer.is_some() {
            let height = card_height(scene.balancer.as_ref());
            self.balancer =
                Rect { x: self.content.x + 2 * PADDING, y, width: self.content.width - 4 * PADDING, height };
            y += height;
        }
        // Without public subnets, the private ones start at the top and hold the load balancer.
        if scene.zones.iter().all(|zone| zone.public.is_none()) {
            self.middle_labels_y = y + GAP_ABOVE_LABELS;
            return top;
        }

        if scene.zones.iter().any(|zone| zone.gateway.is_some()) {
            y = self.place_gateways(scene, y);
        }
        for zone in &mut self.zones {
            let frame = zone.frame;
            zone.public =
                Rect { x: frame.x + PADDING, y: top, width: frame.width - 2 * PADDING, height: y + PADDING - top };
        }

        // Wires to another zone's gateway run above the labels.
        let shares_gateway = scene.zones.iter().enumerate().any(|(index, zone)| zone.gateway_zone != index);
        self.middle_labels_y = y + PADDING + if shares_gateway { GAP_WITH_WIRE_ABOVE_LABELS } else { GAP_ABOVE_LABELS };
        self.middle_bottom(scene)
    }

    /// Places a gateway card at the right of each zone, and returns the bottom of the cards.
    fn place_gateways(&mut self, scene: &Scene, top: i32) -> i32 {
        const ROOM_FOR_UPLINK: i32 = 28;
        const WIDTH_BEYOND_HALF_ZONE: i32 = 14;
        const MIN_WIDTH: i32 = 142;
        const MAX_WIDTH: i32 = 160;

        let uplink_runs_below_balancer = scene.wires.contains_key(&Link::Uplink) && scene.balancer.is_some();
        let y = top + if uplink_runs_below_balancer { ROOM_FOR_UPLINK } else { PADDING };
        for zone in &mut self.zones {
            let width = (zone.frame.width / 2 + WIDTH_BEYOND_HALF_ZONE).clamp(MIN_WIDTH, MAX_WIDTH);
            zone.gateway = Rect { x: zone.frame.right() - 2 * PADDING - width, y, width, height: GATEWAY_HEIGHT };
        }
        y + GATEWAY_HEIGHT
    }

    fn middle_bottom(&self, scene: &Scene) -> i32 {
        let is_stacked = |link| matches!(link, Link::Forward(_) | Link::Egress(_));
        self.middle_labels_y + stack_height(scene, is_stacked).max(LABEL_STEP) + 5
    }

    /// Places the private subnets with their nodes, and returns their bottom.
    fn place_private_row(&mut self, scene: &Scene, top: i32) -> i32 {
        const GAP_ABOVE_GROUPS: i32 = 18;
        const GAP_ABOVE_NODES: i32 = 14;
        const ROOM_FOR_PEER_WIRE: i32 = 34;
        const GROUPS_TITLE_HEIGHT: i32 = 28;

        // The frame of the security groups surrounds the nodes. Without public subnets, the load balancer lies in this
        // row too, above that frame.
        let holds_balancer = scene.balancer.is_some() && self.balancer.y > top;
        let groups_y =
            if holds_balancer { self.middle_bottom(scene) + GAP_ABOVE_GROUPS } else { top + GAP_ABOVE_GROUPS };
        let max_nodes = scene.zones.iter().map(|zone| zone.nodes.len()).max().unwrap_or(0);
        let max_text_width = scene.zones.iter().flat_map(|zone| &zone.nodes).map(text_width).max().unwrap_or(0);
        for (zone, layout) in scene.zones.iter().zip(&mut self.zones) {
            layout.place_nodes(zone.nodes.len().min(MAX_NODES), max_nodes, max_text_width, groups_y + GAP_ABOVE_NODES);
        }

        let grid_bottom = self.zones.iter().map(|zone| zone.grid.bottom()).max().unwrap_or(groups_y);
        let peer_wire_height = if scene.wires.contains_key(&Link::Peers) { ROOM_FOR_PEER_WIRE } else { 0 };
        let height = grid_bottom + peer_wire_height + GROUPS_TITLE_HEIGHT - groups_y;
        self.groups =
            Rect { x: self.content.x + 2 * PADDING, y: groups_y, width: self.content.width - 4 * PADDING, height };

        let title_height = scene.zones.iter().map(|zone| text_height(&zone.private)).max().unwrap_or(0);
        let bottom = self.groups.bottom() + title_height + SUBNET_TITLE_MARGINS;
        for zone in &mut self.zones {
            let frame = zone.frame;
            zone.private =
                Rect { x: frame.x + PADDING, y: top, width: frame.width - 2 * PADDING, height: bottom - top };
        }
        bottom
    }

    /// Places what lies below the zones, and returns its bottom.
    fn place_neighbours(&mut self, scene: &Scene, top: i32) -> i32 {
        const ICON_AND_MARGINS_WIDTH: i32 = 58;
        const MIN_WIDTH: i32 = 150;
        const MAX_WIDTH: i32 = 230;
        const GAP_BELOW_ZONES: i32 = 16;

        if scene.vpc_hosts.is_none() && scene.services.is_none() {
            return top;
        }
        let height = card_height(scene.vpc_hosts.as_ref()).max(card_height(scene.services.as_ref()));
        let width = |part: &Option<Part>| {
            (part.as_ref().map_or(0, text_width) + ICON_AND_MARGINS_WIDTH).clamp(MIN_WIDTH, MAX_WIDTH)
        };
        self.vpc_hosts = Rect { x: self.content.x, y: top + GAP_BELOW_ZONES, width: width(&scene.vpc_hosts), height };
        let services_width = width(&scene.services);
        self.services = Rect { x: self.content.right() - services_width, width: services_width, ..self.vpc_hosts };
        self.vpc_hosts.bottom()
    }
}

/// Returns how far the widest title of a zone or subnet reaches into its zone.
fn title_width(scene: &Scene, zone_width: i32) -> i32 {
    const GAP_AFTER_TITLE: i32 = 12;
    const MIN_ROOM_FOR_WIRES: i32 = 24;

    let subnets = scene.zones.iter().flat_map(|zone| zone.public.iter().chain([&zone.private]));
    let names = scene.zones.iter().map(|zone| Font::Title.width(&zone.name));
    let widest = subnets.map(text_width).chain(names).max().unwrap_or(0);
    (2 * PADDING + widest + GAP_AFTER_TITLE).min(zone_width - MIN_ROOM_FOR_WIRES)
}

impl ZoneLayout {
    /// Arranges the nodes in a centred grid. The maxima are over all zones, so that all cards have the same size.
    fn place_nodes(&mut self, nodes: usize, max_nodes: usize, max_text_width: i32, top: i32) {
        const SIDE_MARGIN: i32 = 3 * PADDING - 2;

        let available_width = self.frame.width - 2 * SIDE_MARGIN;
        let (width, height) = node_card_size(available_width, count(max_nodes), max_text_width);
        let column_step = width + NODE_GAP;
        let row_step = height + NODE_GAP;

        let fitting_columns = (available_width + NODE_GAP) / column_step;
        let columns = fitting_columns.min(count(nodes)).max(1);
        let rows = (count(nodes) + columns - 1) / columns;
        let grid_width = columns * column_step - NODE_GAP;
        let x = self.frame.center().x - grid_width / 2;
        self.grid = Rect { x, y: top, width: grid_width, height: (rows * row_step - NODE_GAP).max(0) };

        let card = |index: i32| Rect {
            x: x + index % columns * column_step,
            y: top + index / columns * row_step,
            width,
            height,
        };
        self.nodes = (0..count(nodes)).map(card).collect();
    }
}

/// Returns the width and height of a node's card. A few nodes get full cards, and many get small or one-line cards.
fn node_card_size(available_width: i32, nodes: i32, max_text_width: i32) -> (i32, i32) {
    const MAX_STACKED_FULL_CARDS: i32 = 3;
    const FULL_WIDTH: i32 = 164;
    const FULL_HEIGHT: i32 = 44;
    const MIN_SMALL_WIDTH: i32 = 100;
    const SMALL_HEIGHT: i32 = 38;
    const ONE_LINE_HEIGHT: i32 = 26;
    const TEXT_MARGINS: i32 = 18;

    let full_cards_fit_one_row = nodes * (FULL_WIDTH + NODE_GAP) <= available_width;
    if nodes <= MAX_STACKED_FULL_CARDS || full_cards_fit_one_row {
        return (FULL_WIDTH.min(available_width), FULL_HEIGHT);
    }

    let small_width = (max_text_width + TEXT_MARGINS).max(MIN_SMALL_WIDTH);
    let columns = available_width / small_width;
    if columns < 2 {
        return (available_width, ONE_LINE_HEIGHT);
    }
    ((available_width + NODE_GAP) / columns - NODE_GAP, SMALL_HEIGHT)
}

/// Returns the width of a part's title and details.
pub(super) fn text_width(part: &Part) -> i32 {
    part.details.iter().map(|line| Font::Code.width(line)).fold(Font::Title.width(&part.title), i32::max)
}
