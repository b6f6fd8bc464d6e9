//! The precision of timers.

use std::io;
use std::num::NonZeroU64;

/// Makes the timers of the calling thread as precise as possible. The default slack is 50 µs.
pub fn minimize_timer_slack() -> io::Result<()> {
    Ok(rustix::thread::set_current_timer_slack(Some(NonZeroU64::MIN))?)
}
