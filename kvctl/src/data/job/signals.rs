//! Receives kvctl's signals while it supervises a job, and lets kvctl die of one after it has cleaned up.
//!
//! On a terminal the job shares kvctl's process group, so a signal for the group, such as Ctrl-C, must not be forwarded:
//! Terraform and others abort without cleanup at a second one. A handler cannot see whom a signal was sent to. An idle
//! process in the group therefore blocks all signals, and those that are pending there were sent to the group.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use futures_util::future::select_all;
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use tokio::signal::unix::{self, SignalKind};

use crate::proc_files;

pub(super) const FORWARDED_SIGNALS: [Signal; 6] =
    [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM, Signal::SIGUSR1, Signal::SIGUSR2];

/// A shell reports the death by a signal as this number plus the signal's.
pub(crate) const SIGNAL_EXIT_BASE: u8 = 128;

static DEFERRED_SIGNAL: OnceLock<Signal> = OnceLock::new();

/// Makes kvctl die of `signal` instead of exiting. bash continues a script after Ctrl-C unless its child does so.
pub(crate) fn defer(signal: Signal) {
    let _first = DEFERRED_SIGNAL.set(signal);
}

/// Ends this process with the deferred signal. Returns if there is none, or no shell.
pub(crate) fn raise_deferred() {
    if let Some(signal) = DEFERRED_SIGNAL.get() {
        // kvctl's handler would catch the signal, and in safe Rust only `exec` removes a handler. So kvctl becomes a
        // shell that signals itself. Process 1 of a container survives that, and exits with the equivalent code.
        let script = format!("kill -{0} $$; exit $((128 + {0}))", *signal as i32);
        drop(Command::new("/bin/sh").arg("-c").arg(script).env_clear().exec());
    }
}

pub(crate) struct SignalListeners {
    streams: Vec<(Signal, unix::Signal)>,
    probe: Option<GroupProbe>,
    /// The mask of signals that were sent to the process group and have not been returned yet.
    sent_to_group: u64,
}

impl SignalListeners {
    /// Listens for the signals that are forwarded to a job. Ctrl-C is also [deferred](defer).
    pub(crate) fn install() -> io::Result<Self> {
        // The probe comes first, so that it sees every Ctrl-C that does not simply end kvctl.
        let probe = GroupProbe::start();
        let mut listeners = Self::install_for(&FORWARDED_SIGNALS)?;
        listeners.probe = probe;
        Ok(listeners)
    }

    /// Signals that kvctl was started to ignore, as under nohup, stay ignored for it and for the command.
    pub(crate) fn install_for(signals: &[Signal]) -> io::Result<Self> {
        let ignored = proc_files::stat("self").map_or(mask_of(Signal::SIGHUP), |stat| stat.sigignore);
        let handled = signals.iter().copied().filter(|signal| ignored & mask_of(*signal) == 0);
        let listen = |signal| Ok((signal, unix::signal(SignalKind::from_raw(signal as i32))?));
        Ok(Self { streams: handled.map(listen).collect::<io::Result<_>>()?, probe: None, sent_to_group: 0 })
    }

    pub(crate) async fn next(&mut self) -> Signal {
        if self.streams.is_empty() {
            return std::future::pending().await;
        }
        let (_, position, _) = select_all(self.streams.iter_mut().map(|(_, stream)| Box::pin(stream.recv()))).await;
        self.streams[position].0
    }

    /// Whether the signal that [`Self::next`] has just returned was sent to the whole process group.
    pub(crate) fn reached_group(&mut self, signal: Signal) -> bool {
        self.collect_group_signals();
        let reached_group = self.sent_to_group & mask_of(signal) != 0;
        self.sent_to_group &= !mask_of(signal);
        reached_group
    }

    /// Treats the signals so far as sent to kvctl alone, because a job that has just started missed them.
    pub(crate) fn forget_group_signals(&mut self) {
        self.collect_group_signals();
        self.sent_to_group = 0;
    }

    fn collect_group_signals(&mut self) {
        let pending = self.read_probe_and_defer_sigint();
        if pending != 0 {
            self.sent_to_group |= pending;
            self.probe = GroupProbe::start();
        }
    }

    /// Returns the mask of handled signals that are pending in the probe (the idle process), and so were sent to the
    /// whole group.
    fn read_probe_and_defer_sigint(&self) -> u64 {
        let handled = self.streams.iter().fold(0, |mask, (signal, _)| mask | mask_of(*signal));
        let Some(GroupProbe(probe)) = &self.probe else { return 0 };
        let pending = proc_files::status(probe.id()).map_or(0, |status| status.shdpnd) & handled;

        // After Ctrl-C, kvctl must die of SIGINT once it has cleaned up, or a calling bash script would continue.
        if pending & mask_of(Signal::SIGINT) != 0 {
            defer(Signal::SIGINT);
        }
        pending
    }
}

impl Drop for SignalListeners {
    fn drop(&mut self) {
        // Ctrl-C also counts while kvctl waits for the lock or releases it.
        self.read_probe_and_defer_sigint();
    }
}

/// The idle process that collects the signals of the process group. It exits with kvctl, at the end of its input.
struct GroupProbe(Child);

impl GroupProbe {
    /// Starts the idle process: a `cat` whose input stays empty. If that fails, kvctl forwards every signal.
    fn start() -> Option<Self> {
        // This thread blocks all signals during the spawn, so that the child inherits that mask.
        let previous_mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK).ok()?;
        let spawn = |path| Command::new(path).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let probe = spawn("/bin/cat").or_else(|_| spawn("cat")).ok().map(Self);
        previous_mask.thread_set_mask().ok()?;
        probe
    }
}

impl Drop for GroupProbe {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

fn mask_of(signal: Signal) -> u64 {
    1 << (signal as i32 - 1)
}
