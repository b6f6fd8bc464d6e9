//! The signals that shut the broker down, SIGINT and SIGTERM, and those that must not end it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;
use std::{io, thread};

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::flag;
use signal_hook::iterator::Signals;
use signal_hook::low_level::signal_name;

use super::shutdown_deadline::{Deadline, Step, Verdict};

/// Signals within this time after the first one are duplicates of it. Wrappers such as `timeout` forward a signal that the broker
/// also receives as a member of their process group, and the kernel does not deliver pending signals in the order of their arrival.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(1);

/// The exit status with which shells report SIGINT.
const INTERRUPTED_STATUS: i32 = 128 + SIGINT;

/// Scripts send these to make a server reload its files, reopen its log or, with Java, print its threads. By default they kill it.
const IGNORED: [i32; 4] = [SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2];

/// Receives the first termination signal.
#[derive(Debug)]
pub(super) struct TerminationSignals {
    is_received: Arc<AtomicBool>,
    exits_at_once: Arc<AtomicBool>,
    name: Receiver<&'static str>,
    steps: Sender<Step>,
}

impl TerminationSignals {
    /// Installs the handlers. The first signal ends [`Self::wait`]. After [`DUPLICATE_WINDOW`], SIGINT ends the process immediately.
    /// SIGTERM never does, but the process ends if its shutdown stalls. At first, [`Self::exit_at_once`] is on.
    pub(super) fn install() -> io::Result<Self> {
        let mut signals = Signals::new([SIGINT, SIGTERM].iter().chain(&IGNORED))?;
        let exits_at_once = Arc::new(AtomicBool::new(true));
        for signal in [SIGINT, SIGTERM] {
            flag::register_conditional_shutdown(signal, 0, Arc::clone(&exits_at_once))?;
        }
        let can_force_exit = Arc::new(AtomicBool::new(false));
        flag::register_conditional_shutdown(
            SIGINT,
            INTERRUPTED_STATUS,
            Arc::clone(&can_force_exit),
        )?;
        let (sender, name) = channel();
        let is_received = Arc::new(AtomicBool::new(false));
        let (steps, begun_steps) = channel();
        let termination =
            Self { is_received: Arc::clone(&is_received), exits_at_once, name, steps };
        // The main thread cannot do this, because it may be waiting for a stuck shard.
        thread::Builder::new().name("signals".into()).spawn(move || {
            let is_interrupt = await_termination(&mut signals) == Some(SIGINT);
            is_received.store(true, Ordering::SeqCst);
            // The receiver is gone if the broker is already stopping after an error.
            sender.send(if is_interrupt { "SIGINT" } else { "SIGTERM" }).ok();
            sleep(DUPLICATE_WINDOW);
            can_force_exit.store(true, Ordering::SeqCst);
            log_aside(|| {
                tracing::info!(
                    "still shutting down; Ctrl-C (SIGINT) now ends the process immediately"
                );
            });
            exit_when_stalled(&begun_steps);
        })?;
        Ok(termination)
    }

    /// Sets whether a signal ends the process immediately, with status 0. That is right while no log is open. The default action
    /// would not do, because the first process of a container has none.
    pub(super) fn exit_at_once(&self, is_on: bool) {
        self.exits_at_once.store(is_on, Ordering::SeqCst);
    }

    /// Notes what the main thread waits for from now on.
    pub(super) fn begin(&self, step: Step) {
        self.steps.send(step).ok();
    }

    /// Whether there was a signal.
    pub(super) fn is_received(&self) -> bool {
        self.is_received.load(Ordering::SeqCst)
    }

    /// Returns the name of the first signal, once, or `None` after `timeout`.
    pub(super) fn wait(&self, timeout: Duration) -> Option<&'static str> {
        self.name.recv_timeout(timeout).ok()
    }
}

fn await_termination(signals: &mut Signals) -> Option<i32> {
    for signal in signals.forever() {
        if !IGNORED.contains(&signal) {
            return Some(signal);
        }
        let name = signal_name(signal).unwrap_or_default();
        log_aside(move || {
            tracing::info!(
                "ignoring {name}: new certificates are loaded without a signal, and SIGTERM stops the node"
            );
        });
    }
    None
}

fn exit_when_stalled(steps: &Receiver<Step>) {
    let (mut step, mut deadline) = (Step::Start, Deadline::default());
    loop {
        if let Some(next) = steps.try_iter().last() {
            (step, deadline) = (next, Deadline::default());
        }
        let verdict = deadline.check(&step).map(|verdict| (verdict, step.to_string()));
        match verdict.clone() {
            Some((Verdict::Report, awaited)) => {
                log_aside(move || tracing::warn!("the shutdown waits for {awaited}"));
            }
            Some((Verdict::Exit, awaited)) => log_aside(move || {
                tracing::error!(
                    "ending the process, because the shutdown has waited too long for {awaited}: check the disk; the next start \
                     recovers as after a crash"
                );
            }),
            None => {}
        }
        sleep(Duration::from_secs(1));
        if matches!(verdict, Some((Verdict::Exit, _))) {
            signal_hook::low_level::exit(1);
        }
    }
}

/// Logs on another thread, because the messages may go to the disk that hangs.
fn log_aside(log: impl FnOnce() + Send + 'static) {
    drop(thread::Builder::new().name("signals".into()).spawn(log));
}

fn sleep(duration: Duration) {
    #[expect(clippy::disallowed_methods, reason = "this thread is not a shard")]
    thread::sleep(duration);
}
