//! Compares random set expressions with a packet-by-packet evaluation.
//!
//! The blocks share a few boundaries, and the universe has one packet for each cell between them. Two sets built from
//! such blocks are therefore equal exactly if they agree on these packets. A separate property uses arbitrary blocks.

use std::sync::LazyLock;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::*;

const V4: [&str; 5] = ["0.0.0.0/0", "0.0.0.0/1", "10.0.0.0/9", "10.0.1.16/31", "10.0.1.17/32"];
const V6: [&str; 3] = ["::/0", "2001:db8::/33", "2001:db8::1/128"];
/// The first address of each interval into which the blocks above divide the address space.
const V4_PIECES: [&str; 7] = ["0.0.0.0", "10.0.0.0", "10.0.1.16", "10.0.1.17", "10.0.1.18", "10.128.0.0", "128.0.0.0"];
const V6_PIECES: [&str; 5] = ["::", "2001:db8::", "2001:db8::1", "2001:db8::2", "2001:db8:8000::"];
/// The inclusive bounds of the intervals into which the tests divide the port range.
const PORTS: [(u16, u16); 4] = [(0, 79), (80, 80), (81, 32767), (32768, 65535)];
const PROTOCOLS: [(u8, u8); 5] = [(0, 0), (1, 1), (2, 57), (58, 58), (59, 255)];

static UNIVERSE: LazyLock<Vec<Packet>> = LazyLock::new(|| {
    let mut packets = Vec::new();
    for pieces in [V4_PIECES.as_slice(), V6_PIECES.as_slice()] {
        for (source, destination) in pairs(pieces) {
            for ((source_port, _), (destination_port, _)) in pairs(&PORTS) {
                for (protocol, _) in PROTOCOLS {
                    let (source, destination) = (source.parse().expect("one"), destination.parse().expect("one"));
                    packets.push(Packet { protocol, source, source_port, destination, destination_port });
                }
            }
        }
    }
    packets
});

fn pairs<T: Copy>(of: &[T]) -> impl Iterator<Item = (T, T)> {
    of.iter().flat_map(move |one| of.iter().map(move |other| (*one, *other)))
}

/// An unevaluated set expression.
#[derive(Debug, Clone)]
enum SetExpression {
    Blocks(Vec<PacketBlock>),
    Union(Box<Self>, Box<Self>),
    Intersection(Box<Self>, Box<Self>),
    Difference(Box<Self>, Box<Self>),
    Replies(Box<Self>),
}

impl SetExpression {
    fn set(&self) -> PacketSet {
        match self {
            Self::Blocks(blocks) => PacketSet::of(blocks),
            Self::Union(one, other) => one.set().union(&other.set()),
            Self::Intersection(one, other) => one.set().intersection(&other.set()),
            Self::Difference(one, other) => one.set().difference(&other.set()),
            Self::Replies(one) => one.set().replies(),
        }
    }

    /// Tests membership by brute force, without using the algebra.
    fn holds(&self, packet: &Packet) -> bool {
        match self {
            Self::Blocks(blocks) => blocks.iter().any(|block| block_contains(block, packet)),
            Self::Union(one, other) => one.holds(packet) || other.holds(packet),
            Self::Intersection(one, other) => one.holds(packet) && other.holds(packet),
            Self::Difference(one, other) => one.holds(packet) && !other.holds(packet),
            Self::Replies(one) => one.holds(&packet.reply()),
        }
    }
}

fn block_contains(block: &PacketBlock, packet: &Packet) -> bool {
    block.protocols.contains(&packet.protocol)
        && block.source_ports.contains(&packet.source_port)
        && block.destination_ports.contains(&packet.destination_port)
        && block.sources.iter().any(|net| net.contains(&packet.source))
        && block.destinations.iter().any(|net| net.contains(&packet.destination))
}

fn arbitrary_ranges<T: Copy + fmt::Debug + Ord + 'static>(
    of: &'static [(T, T)],
) -> impl Strategy<Value = RangeInclusive<T>> {
    (select(of), select(of)).prop_map(|(one, other)| one.0.min(other.0)..=one.1.max(other.1))
}

fn arbitrary_nets() -> impl Strategy<Value = Vec<IpNet>> {
    let all: Vec<&str> = V4.into_iter().chain(V6).collect();
    subsequence(all, 1..=3).prop_map(|chosen| nets(&chosen.join(" ")))
}

fn blocks() -> impl Strategy<Value = Vec<PacketBlock>> {
    let block = (
        arbitrary_ranges(&PROTOCOLS),
        arbitrary_nets(),
        arbitrary_nets(),
        arbitrary_ranges(&PORTS),
        arbitrary_ranges(&PORTS),
    );
    let block = block.prop_map(|(protocols, sources, destinations, source_ports, destination_ports)| PacketBlock {
        protocols,
        sources,
        destinations,
        source_ports,
        destination_ports,
    });
    vec(block, 0..4)
}

fn set_expressions() -> impl Strategy<Value = SetExpression> {
    let pair = |of: BoxedStrategy<SetExpression>| (of.clone().prop_map(Box::new), of.prop_map(Box::new));
    blocks().prop_map(SetExpression::Blocks).prop_recursive(3, 8, 2, move |inner| {
        let inner = inner.boxed();
        prop_oneof![
            pair(inner.clone()).prop_map(|(one, other)| SetExpression::Union(one, other)),
            pair(inner.clone()).prop_map(|(one, other)| SetExpression::Intersection(one, other)),
            pair(inner.clone()).prop_map(|(one, other)| SetExpression::Difference(one, other)),
            inner.prop_map(|one| SetExpression::Replies(Box::new(one))),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn set_expressions_match_brute_force(shape in set_expressions(), other in set_expressions()) {
        let (set, other_set) = (shape.set(), other.set());
        let mut held = 0;
        let mut all_alike = true;
        for packet in UNIVERSE.iter() {
            let expected = shape.holds(packet);
            prop_assert_eq!(set.contains(packet), expected, "{}", packet);
            all_alike &= expected == other.holds(packet);
            held += usize::from(expected);
        }
        prop_assert_eq!(set.is_empty(), held == 0);
        prop_assert_eq!(set == PacketSet::all(), held == UNIVERSE.len());
        prop_assert_eq!(set == other_set, all_alike);
        prop_assert_eq!(set.witness().map(|packet| (shape.holds(&packet), set.contains(&packet))),
            (held > 0).then_some((true, true)));
    }

    #[test]
    fn sets_obey_algebraic_laws(one in set_expressions(), other in set_expressions(), third in set_expressions()) {
        let (a, b, c) = (one.set(), other.set(), third.set());
        let (both, rest) = (a.intersection(&b), a.difference(&b));
        prop_assert_eq!(&rest.union(&both), &a);
        prop_assert!(!rest.overlaps(&b));
        prop_assert!(both.is_subset_of(&a) && both.is_subset_of(&b));
        prop_assert_eq!(a.is_subset_of(&b), rest.is_empty());
        prop_assert_eq!(a.union(&b), b.union(&a));
        prop_assert_eq!(a.intersection(&b), b.intersection(&a));
        prop_assert_eq!(a.union(&b).union(&c), a.union(&b.union(&c)));
        prop_assert_eq!(PacketSet::union_of([&a, &b, &c]), c.union(&b).union(&a));
        prop_assert_eq!(a.intersection(&b.union(&c)), both.union(&a.intersection(&c)));
        prop_assert_eq!(a.difference(&b.union(&c)), rest.difference(&c));
        prop_assert_eq!(PacketSet::all().difference(&PacketSet::all().difference(&a)), a.clone());
        prop_assert_eq!(a.replies().replies(), a.clone());
        prop_assert_eq!(a.union(&b).replies(), a.replies().union(&b.replies()));
        prop_assert_eq!(a.witness().map(Packet::reply).is_none_or(|packet| a.replies().contains(&packet)), true);
    }

    #[test]
    fn set_ignores_block_order_and_duplicates(
        (blocks, shuffled) in blocks().prop_flat_map(|blocks| (Just(blocks.clone()), Just(blocks).prop_shuffle())),
    ) {
        let twice: Vec<PacketBlock> = shuffled.iter().chain(&blocks).cloned().collect();
        let one_by_one = shuffled.iter().fold(PacketSet::none(), |set, block| {
            set.union(&PacketSet::of(std::slice::from_ref(block)))
        });
        let set = PacketSet::of(&blocks);
        prop_assert_eq!(&PacketSet::of(&twice), &set);
        prop_assert_eq!(&one_by_one, &set);
    }
}

/// Generates a single-family block, and a packet with each field on a boundary, just beyond one, or anywhere.
fn block_with_boundary_packet() -> impl Strategy<Value = (PacketBlock, Packet)> {
    let field = || (any::<u128>(), 0..=128_u8, any::<u128>(), 0..6_usize);
    (any::<bool>(), field(), field(), any::<[(u16, u16); 2]>(), any::<(u8, u8)>(), any::<[u8; 3]>()).prop_map(
        |(v4, source, destination, [to, from], protocol, places)| {
            let (sources, source) = address_at_edge(v4, source);
            let (destinations, destination) = address_at_edge(v4, destination);
            let (destination_ports, destination_port) = number_at_edge(to, places[0]);
            let (source_ports, source_port) = number_at_edge(from, places[1]);
            let (protocols, number) = number_at_edge((protocol.0.into(), protocol.1.into()), places[2]);
            let byte = |number: u16| u8::try_from(number.min(255)).expect("a byte");
            let protocols = byte(*protocols.start())..=byte(*protocols.end());
            let block = PacketBlock { protocols, sources, destinations, source_ports, destination_ports };
            (block, Packet { protocol: byte(number), source, source_port, destination, destination_port })
        },
    )
}

fn number_at_edge((one, other): (u16, u16), place: u8) -> (RangeInclusive<u16>, u16) {
    let (low, high) = (one.min(other), one.max(other));
    let number = match place % 5 {
        0 => low,
        1 => high,
        2 => low.wrapping_sub(1),
        3 => high.wrapping_add(1),
        _ => u16::midpoint(low, high),
    };
    (low..=high, number)
}

fn address_at_edge(v4: bool, (seed, prefix, other, place): (u128, u8, u128, usize)) -> (Vec<IpNet>, IpAddr) {
    let address = |number: u128| {
        if v4 { IpAddr::V4(u32::try_from(number >> 96).expect("32 bits").into()) } else { IpAddr::V6(number.into()) }
    };
    let step = if v4 { 1 << 96 } else { 1 };
    let prefix = if v4 { prefix / 4 } else { prefix };
    let net = IpNet::new(address(seed), prefix).expect("a prefix that fits").trunc();
    let number = |address: IpAddr| match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    };
    let (low, high) = (number(net.network()), number(net.broadcast()));
    let chosen = [low, high, low.wrapping_sub(step), high.wrapping_add(step), seed, other][place];
    (vec![net], address(chosen))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn the_edges_of_any_block_are_exact((block, packet) in block_with_boundary_packet()) {
        let set = PacketSet::of(std::slice::from_ref(&block));
        prop_assert_eq!(set.contains(&packet), block_contains(&block, &packet));
        let single = PacketSet::single(&packet);
        prop_assert_eq!(single.is_subset_of(&set), block_contains(&block, &packet));
        prop_assert_eq!(single.witness(), Some(packet));
        prop_assert_eq!(PacketSet::single(&packet.reply()), single.replies());
    }
}

#[test]
fn mixed_family_packet_is_in_no_set() {
    let mixed = Packet {
        protocol: TCP,
        source: "10.0.0.1".parse().expect("an address"),
        source_port: 1,
        destination: "::1".parse().expect("an address"),
        destination_port: 1,
    };
    assert!(!PacketSet::all().contains(&mixed));
    assert!(PacketSet::single(&mixed).is_empty());
}

#[test]
fn any_sender_frees_only_the_source_address_and_port() {
    let block = |source: &str, source_ports, destination: &str, port| PacketBlock {
        source_ports,
        destination_ports: port..=port,
        ..PacketBlock::between(vec![source.parse().expect("a block")], vec![destination.parse().expect("a block")])
    };
    let set = PacketSet::of(&[block(V4[2], 80..=80, V4[1], 443), block(V4[4], 81..=99, V4[3], 22)]);
    let freed = PacketSet::of(&[block(V4[0], 0..=65535, V4[1], 443), block(V4[0], 0..=65535, V4[3], 22)]);

    assert_eq!(set.with_any_sender(), freed);
    assert!(PacketSet::none().with_any_sender().is_empty());
}
