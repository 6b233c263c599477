//! Lists this machine's listening sockets and their processes from `/proc`, like `ss -lnp`.
//!
//! Only sockets on the given addresses or on a wildcard address are returned. Other users' processes cannot be
//! inspected, so their sockets have no process. The caller evaluates the result.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::path::Path;

use infra::verify::local::BoundSocket;

use super::process;

/// Maximum bytes read from one table, about 100 000 sockets.
const MAX_TABLE_BYTES: u64 = 16 * 1024 * 1024;
/// The kernel resumes a UDP table at a row's number, so it skips or repeats a row if another socket closes or opens during
/// the read. Such a table is read this many times.
const UDP_TABLE_READS: usize = 4;
/// The socket tables in `/proc`. Systems without IPv6 lack its tables.
const TABLES: [SocketTable; 4] = [
    SocketTable { path: "/proc/net/tcp", udp: false, must_exist: true },
    SocketTable { path: "/proc/net/udp", udp: true, must_exist: true },
    SocketTable { path: "/proc/net/tcp6", udp: false, must_exist: false },
    SocketTable { path: "/proc/net/udp6", udp: true, must_exist: false },
];
const LOCAL_ADDRESS_COLUMN: usize = 1;
const STATE_COLUMN: usize = 3;
const INODE_COLUMN: usize = 9;

struct SocketTable {
    path: &'static str,
    udp: bool,
    must_exist: bool,
}

impl SocketTable {
    /// Returns each listening socket that any of the reads found, once.
    fn read_rows(&self) -> io::Result<BTreeSet<SocketRow>> {
        let reads = if self.udp { UDP_TABLE_READS } else { 1 };
        let mut rows = BTreeSet::new();
        for _ in 0..reads {
            rows.extend(parse(&read(self.path)?, self.udp));
        }
        Ok(rows)
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SocketRow {
    address: SocketAddr,
    udp: bool,
    inode: u64,
}

impl SocketRow {
    /// Whether this socket keeps others from binding `address`.
    fn blocks(&self, address: SocketAddrV4) -> bool {
        self.address.port() == address.port() && matches_any(self.address.ip(), &BTreeSet::from([*address.ip()]))
    }
}

/// The socket that keeps others from binding `address`. Tables that cannot be read are skipped.
pub(super) fn find_conflicting_socket(address: SocketAddrV4, udp: bool) -> Option<BoundSocket> {
    let mut tables = TABLES.iter().filter(|table| table.udp == udp);
    let row = tables.find_map(|table| table.read_rows().ok()?.into_iter().find(|row| row.blocks(address)))?;
    resolve_socket_owners(vec![row]).pop()
}

/// All sockets bound to one of the addresses, or to all addresses.
///
/// # Errors
/// A table cannot be read.
pub fn list_bound_sockets(addresses: &BTreeSet<Ipv4Addr>) -> io::Result<Vec<BoundSocket>> {
    let mut rows = Vec::new();
    for table in TABLES {
        match table.read_rows() {
            Ok(found) => rows.extend(found.into_iter().filter(|row| matches_any(row.address.ip(), addresses))),
            Err(error) if !table.must_exist && error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(io::Error::new(error.kind(), format!("{}: {error}", table.path))),
        }
    }
    Ok(resolve_socket_owners(rows))
}

fn resolve_socket_owners(rows: Vec<SocketRow>) -> Vec<BoundSocket> {
    let holders = pids_by_inode(&rows.iter().map(|row| row.inode).collect());
    let socket = |row: SocketRow| {
        let pid = holders.get(&row.inode).copied();
        BoundSocket { address: row.address, udp: row.udp, process: pid.map(|pid| (pid, process::short_name(pid))) }
    };
    rows.into_iter().map(socket).collect()
}

fn read(path: &str) -> io::Result<String> {
    let mut text = String::new();
    fs::File::open(path)?.take(MAX_TABLE_BYTES).read_to_string(&mut text)?;
    Ok(text)
}

fn matches_any(ip: IpAddr, addresses: &BTreeSet<Ipv4Addr>) -> bool {
    let ipv4 = match ip {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(ip) => ip.to_ipv4_mapped(),
    };
    ip.is_unspecified() || ipv4.is_some_and(|ip| ip.is_unspecified() || addresses.contains(&ip))
}

/// Returns the listening sockets of a table such as `/proc/net/tcp`, whose first line holds the headings.
fn parse(table: &str, udp: bool) -> impl Iterator<Item = SocketRow> {
    // TCP sockets that listen are in state 0A, UDP sockets that are only bound in state 07.
    let state = if udp { "07" } else { "0A" };
    table.lines().skip(1).filter_map(move |line| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        if *fields.get(STATE_COLUMN)? != state {
            return None;
        }
        let address = parse_address(fields.get(LOCAL_ADDRESS_COLUMN)?)?;
        let inode = fields.get(INODE_COLUMN)?.parse().ok()?;
        Some(SocketRow { address, udp, inode })
    })
}

/// Maps socket inodes to pids, in one pass over the processes that can be inspected.
fn pids_by_inode(inodes: &BTreeSet<u64>) -> BTreeMap<u64, u32> {
    let mut holders = BTreeMap::new();
    let Ok(processes) = fs::read_dir("/proc") else { return holders };
    for pid in processes.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok()) {
        for inode in open_socket_inodes(pid).intersection(inodes) {
            // If processes share a socket, the first one is reported.
            holders.entry(*inode).or_insert(pid);
        }
    }
    holders
}

/// Returns the inodes of a process's sockets; none if it has exited or cannot be inspected.
fn open_socket_inodes(pid: u32) -> BTreeSet<u64> {
    let Ok(descriptors) = fs::read_dir(format!("/proc/{pid}/fd")) else { return BTreeSet::new() };
    let targets = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    targets.filter_map(|target| socket_inode(&target)).collect()
}

/// Returns the inode from a descriptor's link target, such as `socket:[12345]`.
fn socket_inode(link_target: &Path) -> Option<u64> {
    link_target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
}

/// Parses `0100007F:1F90`: the address as 32-bit words in native byte order, then the port.
fn parse_address(text: &str) -> Option<SocketAddr> {
    const WORD_DIGITS: usize = 8;
    const IPV4_DIGITS: usize = WORD_DIGITS;
    const IPV6_DIGITS: usize = 4 * WORD_DIGITS;

    let (ip, port) = text.split_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let word = |index: usize| {
        let digits = ip.get(index * WORD_DIGITS..(index + 1) * WORD_DIGITS)?;
        u32::from_str_radix(digits, 16).ok().map(u32::to_ne_bytes)
    };
    let ip = match ip.len() {
        IPV4_DIGITS => IpAddr::V4(Ipv4Addr::from(word(0)?)),
        IPV6_DIGITS => {
            let bytes = [word(0)?, word(1)?, word(2)?, word(3)?].concat();
            IpAddr::V6(Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?))
        }
        _ => return None,
    };
    Some(SocketAddr::new(ip, port))
}

// Names of release 0.3.0.
#[doc(hidden)]
pub use self::list_bound_sockets as bound;

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn parses_only_listening_sockets() {
        let table = "\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0102007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 4711 1 0
   1: 0101007F:1F0B 0100007F:9999 01 00000000:00000000 00:00000000 00000000  1000        0 4713 1 0
   2: cut
";
        let address = "127.0.2.1:8080".parse().expect("an address");
        assert_eq!(parse(table, false).collect::<Vec<_>>(), [SocketRow { address, udp: false, inode: 4711 }]);
        assert_eq!(parse(table, true).count(), 0);
    }

    #[test]
    fn own_sockets_are_seen_with_their_process() {
        let any: SocketAddr = "127.0.0.1:0".parse().expect("an address");
        let (listener, socket) = (TcpListener::bind(any).expect("bound"), UdpSocket::bind(any).expect("bound"));
        let found = list_bound_sockets(&BTreeSet::from([Ipv4Addr::LOCALHOST])).expect("Linux");
        for (address, udp) in [(listener.local_addr(), false), (socket.local_addr(), true)] {
            let address = address.expect("bound");
            let one = found.iter().find(|one| one.address == address && one.udp == udp).expect("it is there");
            assert_eq!(one.process.as_ref().map(|(pid, _)| *pid), Some(std::process::id()));
        }
        assert!(
            list_bound_sockets(&BTreeSet::new()).expect("Linux").iter().all(|one| one.address.ip().is_unspecified())
        );
    }

    #[test]
    fn each_socket_is_listed_once_while_others_open_and_close() {
        let bind = || UdpSocket::bind("127.0.0.1:0").expect("bound");
        // Several pages of the table, because rows get lost between pages.
        let sockets: Vec<UdpSocket> = (0..100).map(|_| bind()).collect();
        let table = TABLES.iter().find(|table| table.udp).expect("a UDP table");

        std::thread::scope(|scope| {
            let reader = scope.spawn(|| {
                for _ in 0..100 {
                    let rows = table.read_rows().expect("Linux");
                    for socket in &sockets {
                        let address = socket.local_addr().expect("bound");
                        assert_eq!(rows.iter().filter(|row| row.address == address).count(), 1, "{address}");
                    }
                }
            });
            while !reader.is_finished() {
                let _passing = bind();
                kvnode_runtime::clock::pause_thread(std::time::Duration::from_millis(2));
            }
        });
    }

    const TABLE: &str = "\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0102007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 4711 1 0
   1: 00000000:1F0A 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 4712 1 0
   2: 0101007F:1F0B 0100007F:9999 01 00000000:00000000 00:00000000 00000000  1000        0 4713 1 0
";

    #[test]
    #[cfg(target_endian = "little")]
    fn listeners_are_found_by_address_or_wildcard() {
        let check = |address: &str, inode: Option<u64>| {
            let desired = address.parse().expect("an address");
            assert_eq!(parse(TABLE, false).find(|row| row.blocks(desired)).map(|row| row.inode), inode, "{address}");
        };
        check("127.0.2.1:8080", Some(4711));
        check("127.0.1.1:8080", None);
        check("127.0.1.1:7946", Some(4712));
        check("127.0.1.1:7947", None);
    }
}
