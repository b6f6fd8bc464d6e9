//! Which shards have partitions.

use super::BrokerConfig;

impl BrokerConfig {
    /// `millrace.shards.active`, within its limits.
    #[must_use]
    pub fn fixed_active_shards(&self) -> Option<u16> {
        let wanted = u16::try_from(self.settings.limit("millrace.shards.active")?).ok()?;
        Some(wanted.max(self.first_shards()).min(self.millrace.shards))
    }

    /// How many of the first shards have work at any load.
    #[must_use]
    pub fn permanent_shards(&self) -> u16 {
        self.fixed_active_shards().unwrap_or_else(|| self.first_shards())
    }

    /// `millrace.shards.shuffle.ms`.
    #[must_use]
    pub fn shuffle_ms(&self) -> Option<u64> {
        self.settings.limit("millrace.shards.shuffle.ms")
    }

    fn first_shards(&self) -> u16 {
        u16::try_from(self.log_dirs.len()).unwrap_or(u16::MAX).max(1)
    }
}
