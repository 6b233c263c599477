//! `tokio`: tasks, sockets and signals of the simulated world, and the real `sync` and `io`, which need no runtime.
//!
//! There is no `time`, because the daemon sleeps only through `runtime::clock`.

pub use tokio::select as real_select;
pub use tokio::{io, join, sync};

pub use kvsim_world::spawn;

/// `tokio::select!`, always biased, because tokio's random branch order cannot be seeded.
#[macro_export]
macro_rules! select {
    (biased; $($branches:tt)*) => { $crate::real_select! { biased; $($branches)* } };
    ($($branches:tt)*) => { $crate::real_select! { biased; $($branches)* } };
}

/// Simulated sockets.
pub mod net {
    pub use kvsim_world::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

    /// Parses `ip:port`. The simulated network has no host names.
    pub async fn lookup_host(address: &str) -> std::io::Result<impl Iterator<Item = std::net::SocketAddr>> {
        address.parse().map(std::iter::once).map_err(std::io::Error::other)
    }
}

/// The blocking pool and `yield_now`.
pub mod task {
    use std::time::Duration;

    pub use tokio::task::yield_now;

    /// Runs the work in a task, after a delay in which other tasks may run.
    pub fn spawn_blocking(work: impl FnOnce() + 'static) {
        kvsim_world::spawn(async move {
            kvsim_world::time::sleep(Duration::from_micros(crate::random_range(0..2000))).await;
            work();
        });
    }
}

/// Signals of the simulated process.
pub mod signal {
    /// Simulated Unix signals. Only SIGTERM is ever sent.
    pub mod unix {
        use std::sync::Arc;

        use kvsim_world::host::Host;
        pub use tokio::signal::unix::SignalKind;
        use tokio::sync::Notify;

        /// A stream of one kind of signal.
        pub struct Signal(Arc<Notify>);

        /// Listens for a signal to the current process.
        pub fn signal(kind: SignalKind) -> std::io::Result<Signal> {
            Ok(Signal(if kind == SignalKind::terminate() { Host::current().sigterm() } else { Arc::default() }))
        }

        impl Signal {
            /// Waits for the next signal.
            pub async fn recv(&mut self) -> Option<()> {
                self.0.notified().await;
                Some(())
            }
        }
    }
}
