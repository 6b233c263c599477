//! Lists this machine's listening sockets and their processes from `/proc`, like `ss -lnp`.
//!
//! Only sockets on the given addresses or on a wildcard address are returned. Other users' processes cannot be
//! inspected, so their sockets have no process. The caller evaluates the result.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

use infra::verify::local::BoundSocket;
use procfs_core::net::{TcpNetEntries, TcpState, UdpNetEntries, UdpState};
use procfs_core::process::FDTarget;
use procfs_core::{ExplicitSystemInfo, FromReadSI, ProcResult};

use crate::nodes::process;
use crate::proc_files;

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
/// The tables' parsers need only the byte order.
const SYSTEM: ExplicitSystemInfo = ExplicitSystemInfo {
    is_little_endian: cfg!(target_endian = "little"),
    boot_time_secs: 0,
    ticks_per_second: 0,
    page_size: 0,
};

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
            rows.extend(parse(fs::File::open(self.path)?, self.udp).map_err(io::Error::other)?);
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

    fn with_owner(&self, holders: &BTreeMap<u64, u32>) -> BoundSocket {
        let process = holders.get(&self.inode).map(|pid| (*pid, process::short_name(*pid)));
        BoundSocket { address: self.address, udp: self.udp, process }
    }
}

/// The socket that keeps others from binding `address`. Tables that cannot be read are skipped.
pub(crate) fn find_conflicting_socket(address: SocketAddrV4, udp: bool) -> Option<BoundSocket> {
    let mut tables = TABLES.iter().filter(|table| table.udp == udp);
    let row = tables.find_map(|table| table.read_rows().ok()?.into_iter().find(|row| row.blocks(address)))?;
    Some(row.with_owner(&pids_by_inode(&BTreeSet::from([row.inode]))))
}

/// All sockets bound to one of the addresses, or to all addresses.
///
/// # Errors
/// A table cannot be read.
pub(crate) fn list_bound_sockets(addresses: &BTreeSet<Ipv4Addr>) -> io::Result<Vec<BoundSocket>> {
    let mut rows = read_tables(addresses)?;
    let holders = pids_by_inode(&rows.iter().map(|row| row.inode).collect());

    // A socket that was closed before its process was inspected would look like another user's.
    if rows.iter().any(|row| !holders.contains_key(&row.inode)) {
        let still_bound = read_tables(addresses)?;
        rows.retain(|row| holders.contains_key(&row.inode) || still_bound.contains(row));
    }
    Ok(rows.iter().map(|row| row.with_owner(&holders)).collect())
}

fn read_tables(addresses: &BTreeSet<Ipv4Addr>) -> io::Result<Vec<SocketRow>> {
    let mut rows = Vec::new();
    for table in TABLES {
        match table.read_rows() {
            Ok(found) => rows.extend(found.into_iter().filter(|row| matches_any(row.address.ip(), addresses))),
            Err(error) if !table.must_exist && error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(io::Error::new(error.kind(), format!("{}: {error}", table.path))),
        }
    }
    Ok(rows)
}

fn matches_any(ip: IpAddr, addresses: &BTreeSet<Ipv4Addr>) -> bool {
    let ipv4 = match ip {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(ip) => ip.to_ipv4_mapped(),
    };
    ip.is_unspecified() || ipv4.is_some_and(|ip| ip.is_unspecified() || addresses.contains(&ip))
}

/// Returns the listening sockets of a table such as `/proc/net/tcp`.
fn parse(table: impl Read, udp: bool) -> ProcResult<Vec<SocketRow>> {
    let row = |address, inode| SocketRow { address, udp, inode };
    Ok(if udp {
        // A UDP socket that is bound but not connected is in the state `Close`.
        let bound = UdpNetEntries::from_read(table, &SYSTEM)?.0.into_iter().filter(|it| it.state == UdpState::Close);
        bound.map(|socket| row(socket.local_address, socket.inode)).collect()
    } else {
        let listening =
            TcpNetEntries::from_read(table, &SYSTEM)?.0.into_iter().filter(|it| it.state == TcpState::Listen);
        listening.map(|socket| row(socket.local_address, socket.inode)).collect()
    })
}

/// Maps socket inodes to pids, in one pass over the processes that can be inspected.
fn pids_by_inode(inodes: &BTreeSet<u64>) -> BTreeMap<u64, u32> {
    let mut holders = BTreeMap::new();
    for pid in proc_files::pids() {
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
    let inodes = targets.filter_map(|target| match target.to_str()?.parse() {
        Ok(FDTarget::Socket(inode)) => Some(inode),
        _ => None,
    });
    inodes.collect()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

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
    fn short_lived_socket_is_not_taken_for_another_users() {
        let ip = Ipv4Addr::new(127, 77, 0, 1);
        std::thread::scope(|scope| {
            let lister = scope.spawn(|| {
                let found = (0..10).flat_map(|_| list_bound_sockets(&BTreeSet::from([ip])).expect("Linux"));
                found.filter(|socket| socket.address.ip() == ip && socket.process.is_none()).count()
            });
            while !lister.is_finished() {
                let _bound = UdpSocket::bind((ip, 0)).expect("bound");
                std::thread::yield_now();
            }
            assert_eq!(lister.join().expect("no panic"), 0);
        });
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
            assert_eq!(
                parse(TABLE.as_bytes(), false)
                    .unwrap()
                    .into_iter()
                    .find(|row| row.blocks(desired))
                    .map(|row| row.inode),
                inode,
                "{address}"
            );
        };
        check("127.0.2.1:8080", Some(4711));
        check("127.0.1.1:8080", None);
        check("127.0.1.1:7946", Some(4712));
        check("127.0.1.1:7947", None);
    }
}
