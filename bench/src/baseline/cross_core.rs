//! What it costs to wake a sleeping thread on another core and to get its reply. A request pays at least this for each further
//! shard that it involves, unless that shard is awake.

use std::fs::File;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::event::{EventfdFlags, eventfd};
use serde::{Deserialize, Serialize};

use crate::clock::Clock;
use crate::sys::{self, CpuSet, EventWaiter};

/// The means of a round trip.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CrossCoreCall {
    /// Of both threads together.
    pub cpu_us: f64,
    pub elapsed_us: f64,
    /// 2 if each thread has slept. A thread that gets its event before it waits does not sleep.
    pub sleeps: f64,
}

/// `None` if this thread may use only one core.
pub fn measure(duration: Duration) -> io::Result<Option<CrossCoreCall>> {
    let allowed = sys::thread_affinity()?;
    let mut cores = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core));
    let Some((first, second)) = cores.next().zip(cores.next()) else { return Ok(None) };
    let create = || eventfd(0, EventfdFlags::CLOEXEC).map(File::from);
    let (request, reply) = (create()?, create()?);
    let (clock, is_over) = (Clock::start(), AtomicBool::new(false));
    let take_turns = |core, own: &File, other: &File| {
        let turns = (|| {
            sys::pin_to_core(core)?;
            let mut waiter = EventWaiter::new(own);
            let (before, mut turns) = (sys::thread_usage()?, 0_u64);
            while turns == 0
                || !is_over.load(Ordering::Relaxed)
                    && Duration::from_nanos(clock.now_ns()) < duration
                    && !sys::is_interrupted()
            {
                waiter.wait()?;
                signal(other)?;
                turns += 1;
            }
            let after = sys::thread_usage()?;
            io::Result::Ok([
                turns,
                after.cpu_us - before.cpu_us,
                after.context_switches - before.context_switches,
            ])
        })();
        // The other thread must not wait for a further turn.
        is_over.store(true, Ordering::SeqCst);
        signal(other).and(turns)
    };
    signal(&request)?;
    let [caller, callee] = std::thread::scope(|scope| {
        let caller = scope.spawn(|| take_turns(first, &reply, &request));
        let callee = scope.spawn(|| take_turns(second, &request, &reply));
        [caller, callee].map(|thread| {
            thread.join().map_err(|_| io::Error::other("a waking thread panicked"))?
        })
    });
    let ([calls, caller_us, caller_sleeps], [_, callee_us, callee_sleeps]) = (caller?, callee?);
    let mean = |total: u64| total as f64 / calls as f64;
    Ok(Some(CrossCoreCall {
        cpu_us: mean(caller_us + callee_us),
        elapsed_us: mean(clock.now_ns() / 1000),
        sleeps: mean(caller_sleeps + callee_sleeps),
    }))
}

fn signal(mut eventfd: &File) -> io::Result<()> {
    eventfd.write_all(&1_u64.to_ne_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_needs_two_cores_and_takes_time() {
        let allowed = sys::thread_affinity().expect("the cores");
        let call = measure(Duration::from_millis(50)).expect("a measurement");
        assert_eq!(call.is_some(), allowed.count() > 1);
        assert!(
            call.is_none_or(|call| call.elapsed_us > 0.0 && call.cpu_us.is_finite()),
            "{call:?}"
        );
        let core = (0..CpuSet::MAX_CPU).find(|core| allowed.is_set(*core)).expect("a core");
        sys::pin_to_core(core).expect("an allowed core");
        assert!(measure(Duration::ZERO).expect("no measurement").is_none());
        sys::set_thread_affinity(&allowed).expect("the former cores");
    }
}
