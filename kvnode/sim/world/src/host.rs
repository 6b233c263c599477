//! A simulated machine: its address, its wall clock, and the one process that it runs.
//!
//! Every task belongs to a host. Killing the process drops its tasks without letting them send or write anything more.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use tokio::sync::Notify;

use crate::{disk, executor, time, worker};

/// The wall time at which every world begins: 2030-01-01, in microseconds since 1970.
const WALL_ORIGIN_MICROS: u64 = 1_893_456_000_000_000;
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 0);

/// A simulated machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host(u16);

#[derive(Default)]
struct HostState {
    certificate: Vec<u8>,
    clock_offset_micros: i64,
    is_paused: bool,
    pauses: u64,
    is_dying: bool,
    sigterm: Arc<Notify>,
}

thread_local! {
    static HOSTS: RefCell<Vec<HostState>> = const { RefCell::new(Vec::new()) };
    static CURRENT: Cell<Host> = const { Cell::new(Host::OUTSIDE) };
}

pub(crate) fn reset() {
    HOSTS.set(vec![HostState::default()]);
    CURRENT.set(Host::OUTSIDE);
}

pub(crate) fn all() -> impl DoubleEndedIterator<Item = Host> {
    (0..count()).map(Host)
}

pub(crate) fn count() -> u16 {
    u16::try_from(HOSTS.with_borrow(Vec::len)).expect("at most 65535 hosts")
}

impl Host {
    /// The host of the clients and the operator. Its clock is always correct.
    pub const OUTSIDE: Self = Self(0);

    /// Adds a host that presents this DER certificate in TLS handshakes.
    #[must_use]
    pub fn add(certificate: Vec<u8>) -> Self {
        HOSTS.with_borrow_mut(|hosts| hosts.push(HostState { certificate, ..HostState::default() }));
        all().next_back().expect("just added")
    }

    /// The host of the running task.
    #[must_use]
    pub fn current() -> Self {
        CURRENT.get()
    }

    /// Returns the host's index in order of creation; 0 for [`Host::OUTSIDE`].
    #[must_use]
    pub fn number(self) -> usize {
        self.0.into()
    }

    /// Returns the host's address, which exists only in the simulated network.
    #[must_use]
    pub fn ip(self) -> IpAddr {
        Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + u32::from(self.0)).into()
    }

    pub(crate) fn from_ip(ip: IpAddr) -> Option<Self> {
        let IpAddr::V4(ip) = ip else { return None };
        let number = u16::try_from(ip.to_bits().checked_sub(FIRST_ADDRESS.to_bits())?).ok()?;
        (number < count()).then_some(Self(number))
    }

    fn with_state<T>(self, access: impl FnOnce(&mut HostState) -> T) -> T {
        HOSTS.with_borrow_mut(|hosts| access(&mut hosts[usize::from(self.0)]))
    }

    pub(crate) fn enter<T>(self, work: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(self);
        let result = work();
        CURRENT.set(outer);
        result
    }

    /// The certificate given to [`Host::add`].
    #[must_use]
    pub fn certificate(self) -> Vec<u8> {
        self.with_state(|state| state.certificate.clone())
    }

    /// Returns the host's wall time, in microseconds since 1970.
    #[must_use]
    pub fn wall_micros(self) -> u64 {
        let age = u64::try_from(time::age().as_micros()).unwrap_or(u64::MAX);
        (WALL_ORIGIN_MICROS + age).saturating_add_signed(self.with_state(|state| state.clock_offset_micros))
    }

    /// Sets how far the host's wall clock is ahead of the true time.
    pub fn set_clock_offset(self, micros: i64) {
        self.with_state(|state| state.clock_offset_micros = micros);
    }

    /// Pauses or resumes the process, like SIGSTOP and SIGCONT. The kernel still accepts connections and data.
    pub fn set_paused(self, is_paused: bool) {
        self.with_state(|state| {
            state.pauses += u64::from(is_paused && !state.is_paused);
            state.is_paused = is_paused;
        });
        executor::unpark();
        worker::schedule_steps(self);
    }

    /// Returns how many times the process has been paused.
    #[must_use]
    pub fn pauses(self) -> u64 {
        self.with_state(|state| state.pauses)
    }

    #[must_use]
    pub fn is_paused(self) -> bool {
        self.with_state(|state| state.is_paused)
    }

    /// Returns the notifier that delivers SIGTERM to the current process.
    #[must_use]
    pub fn sigterm(self) -> Arc<Notify> {
        self.with_state(|state| Arc::clone(&state.sigterm))
    }

    /// Whether the destructors of a killed process are running. They must have no effect on the world.
    #[must_use]
    pub fn is_dying(self) -> bool {
        self.with_state(|state| state.is_dying)
    }

    /// Kills the process. Its sockets close, and a random suffix of its unsynced writes is lost.
    pub fn kill(self) {
        self.with_state(|state| (state.is_dying, state.is_paused, state.sigterm) = (true, false, Arc::default()));
        // The callbacks of queued writes keep the store alive, so the workers must run to fail those writes.
        self.enter(|| while executor::drop_tasks(self) | worker::step_if_ready(self) {});
        self.enter(|| worker::remove(self));
        disk::lose_unsynced(self);
        self.with_state(|state| state.is_dying = false);
    }
}
