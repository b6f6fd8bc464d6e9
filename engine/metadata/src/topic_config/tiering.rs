//! What the settings of a topic mean for tiered storage (KIP-405, KIP-950, KIP-1241).

use super::TopicConfig;

/// The value of a local retention limit that means the limit of the whole log.
const SAME_AS_TOTAL: i64 = -2;

impl TopicConfig {
    /// Whether the topic uses tiered storage, and this broker can serve it.
    #[must_use]
    pub const fn is_tiered(&self) -> bool {
        self.remote_storage_enable && self.has_store
    }

    /// The age in milliseconds at which uploaded segments leave the disk; negative for no limit.
    #[must_use]
    pub const fn local_retention_ms_max(&self) -> i64 {
        local_limit(self.local_retention_ms, self.retention_ms)
    }

    /// The local size at which uploaded segments leave the disk; negative for no limit.
    #[must_use]
    pub const fn local_retention_bytes_max(&self) -> i64 {
        local_limit(self.local_retention_bytes, self.retention_bytes)
    }

    /// The age in milliseconds at which the active segment is closed for its upload, even without appends.
    #[must_use]
    pub fn upload_roll_ms(&self) -> Option<i64> {
        let uploads = self.is_tiered() && !self.remote_log_copy_disable;
        (uploads && self.tiering_roll_ms >= 0).then_some(self.tiering_roll_ms)
    }

    /// Checks a new configuration against Kafka's rules. The error is a message for the client.
    pub(crate) fn check_tiering(&self, was_tiered: bool) -> Result<(), String> {
        if !self.remote_storage_enable {
            if was_tiered && !self.remote_log_delete_on_disable {
                return Err("Disabling remote storage deletes the remote records, which needs \
                    remote.log.delete.on.disable=true. To keep them, set remote.log.copy.disable=true \
                    instead."
                    .to_owned());
            }
            return Ok(());
        }
        if self.cleanup_policy.compact {
            return Err("A compacted topic cannot use remote storage.".to_owned());
        }
        for (unit, total, local, lag) in [
            (
                "bytes",
                self.retention_bytes,
                self.local_retention_bytes_max(),
                self.remote_copy_lag_bytes,
            ),
            ("ms", self.retention_ms, self.local_retention_ms_max(), self.remote_copy_lag_ms),
        ] {
            if total >= 0 && !(0..=total).contains(&local) {
                return Err(format!("local.retention.{unit} must not exceed retention.{unit}."));
            }
            if local >= 0 && lag > local {
                return Err(format!(
                    "remote.copy.lag.{unit} must not exceed local.retention.{unit}."
                ));
            }
            if self.remote_log_copy_disable && local != total {
                return Err(format!(
                    "With remote.log.copy.disable=true, local.retention.{unit} must equal retention.{unit}."
                ));
            }
        }
        Ok(())
    }
}

const fn local_limit(local: i64, total: i64) -> i64 {
    if local == SAME_AS_TOTAL { total } else { local }
}
