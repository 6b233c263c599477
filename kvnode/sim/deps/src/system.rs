//! `nix` and `socket2`: the free space of the simulated disk, and socket options that have no effect.
//!
//! The other system calls concern the small real files of a data directory, and are passed through.

use std::time::Duration;

use kvsim_world::net::TcpStream;
pub use nix::{errno, fcntl, unistd};

/// System calls.
pub mod sys {
    pub use nix::sys::{resource, signal};

    /// Free space.
    pub mod statvfs {
        use kvsim_world::disk::{self, Fault};
        use kvsim_world::host::Host;

        /// Blocks of 4 KiB: a disk of 64 GiB.
        const BLOCKS: u64 = 1 << 24;

        /// The free blocks of a disk.
        pub struct Statvfs(u64);

        /// The space of the current host's disk, whatever the path.
        pub fn statvfs(_path: &std::path::Path) -> nix::Result<Statvfs> {
            Ok(Statvfs(match disk::fault(Host::current()) {
                Fault::Full => 0,
                // 32 MiB: below the floor, and too little for a second store.
                Fault::NearlyFull => 1 << 13,
                _ => BLOCKS / 2,
            }))
        }

        impl Statvfs {
            /// The size of a block in bytes.
            #[must_use]
            pub fn fragment_size(&self) -> u64 {
                4096
            }

            /// All blocks.
            #[must_use]
            pub fn blocks(&self) -> u64 {
                BLOCKS
            }

            /// The free blocks.
            #[must_use]
            pub fn blocks_available(&self) -> u64 {
                self.0
            }
        }
    }
}

/// Keep-alive settings, which are ignored: the daemon's own pings notice a dead peer sooner.
#[derive(Default)]
pub struct TcpKeepalive;

impl TcpKeepalive {
    /// The defaults.
    #[must_use]
    pub fn new() -> Self {
        Self
    }

    /// Ignores the idle time.
    #[must_use]
    pub fn with_time(self, _idle: Duration) -> Self {
        self
    }

    /// Ignores the probe interval.
    #[must_use]
    pub fn with_interval(self, _interval: Duration) -> Self {
        self
    }
}

/// Access to the options of a socket.
pub struct SockRef;

impl From<&TcpStream> for SockRef {
    fn from(_stream: &TcpStream) -> Self {
        Self
    }
}

impl SockRef {
    /// Does nothing.
    pub fn set_tcp_keepalive(&self, _keepalive: &TcpKeepalive) -> std::io::Result<()> {
        Ok(())
    }
}
