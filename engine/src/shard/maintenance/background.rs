//! The work for which a shard needs a turn among those of its log directory. The driver gets the turns.

use crate::partition::append::Clock;
use crate::shard::Shard;
use crate::shard::event::Effect;

/// At the default rate, these take an eighth of a small cloud volume's bandwidth, and read 1.4 TB a day.
const SCRUBS_PER_LOG_DIR: usize = 4;

/// A kind of work that reads whole logs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum BackgroundWork {
    Cleaning,
    Scrub,
}

impl Shard {
    /// Whether the work is due. That lasts until [`Self::use_turn`].
    pub(crate) const fn wants_turn(&self, work: BackgroundWork) -> bool {
        match work {
            BackgroundWork::Cleaning => self.cleaner.wants_turn,
            BackgroundWork::Scrub => self.scrubbing.wants_turn,
        }
    }

    pub(crate) fn is_running(&self, work: BackgroundWork) -> bool {
        match work {
            BackgroundWork::Cleaning => self.cleaner.is_running(),
            BackgroundWork::Scrub => self.scrubbing.is_running,
        }
    }

    /// How many shards of the log directory may do the work at once.
    pub(crate) fn turns_max(&self, work: BackgroundWork) -> usize {
        match work {
            BackgroundWork::Cleaning => self.cleaning_limits().per_log_dir,
            BackgroundWork::Scrub => SCRUBS_PER_LOG_DIR,
        }
    }

    /// Starts the work if it is still needed.
    pub(crate) fn use_turn(&mut self, work: BackgroundWork, now: Clock, effects: &mut Vec<Effect>) {
        match work {
            BackgroundWork::Cleaning => self.clean_next_log(now, effects),
            BackgroundWork::Scrub => self.begin_scrub(effects),
        }
    }
}
