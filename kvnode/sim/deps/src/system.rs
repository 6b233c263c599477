//! `nix` and `socket2`: the free space of the simulated disk, and socket options that have no effect.
//!
//! The other system calls concern the small real files of a data directory, and are passed through.

use std::time::Duration;

use kvsim_world::net::TcpStream;
pub use nix::{errno, unistd};

pub mod fcntl {
    pub use nix::fcntl::*;

    /// Does nothing: the engine's rows are not in its file.
    pub fn fallocate(_file: &std::fs::File, _mode: FallocateFlags, _offset: i64, _length: i64) -> nix::Result<()> {
        Ok(())
    }

    /// Only sets the length, which the simulated disk counts as used.
    pub fn posix_fallocate(file: &std::fs::File, offset: i64, length: i64) -> nix::Result<()> {
        nix::unistd::ftruncate(file, offset + length)
    }
}

pub mod sys {
    pub use nix::sys::{resource, signal};

    pub mod statvfs {
        use kvsim_world::disk;
        use kvsim_world::host::Host;

        const BLOCK_BYTES: u64 = 4096;

        /// The free blocks of a disk.
        pub struct Statvfs(u64);

        /// Returns the space on the current host's disk, whatever the path.
        pub fn statvfs(_path: &std::path::Path) -> nix::Result<Statvfs> {
            Ok(Statvfs(disk::free_bytes(Host::current()) / BLOCK_BYTES))
        }

        impl Statvfs {
            /// The size of a block in bytes.
            #[must_use]
            pub fn fragment_size(&self) -> u64 {
                BLOCK_BYTES
            }

            #[must_use]
            pub fn blocks(&self) -> u64 {
                disk::DISK_BYTES / BLOCK_BYTES
            }

            /// Equals `blocks_available`, because no blocks are reserved for root.
            #[must_use]
            pub fn blocks_free(&self) -> u64 {
                self.0
            }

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
    #[must_use]
    pub fn new() -> Self {
        Self
    }

    /// Ignores the keep-alive idle time.
    #[must_use]
    pub fn with_time(self, _idle: Duration) -> Self {
        self
    }

    /// Ignores the keep-alive probe interval.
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
    /// Ignores the limit, which has no effect in the simulation.
    pub fn set_tcp_notsent_lowat(&self, _bytes: u32) -> std::io::Result<()> {
        Ok(())
    }

    /// Ignores the keep-alive settings, which have no effect in the simulation.
    pub fn set_tcp_keepalive(&self, _keepalive: &TcpKeepalive) -> std::io::Result<()> {
        Ok(())
    }
}
