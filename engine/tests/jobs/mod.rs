//! Storage jobs on a simulated disk, driven by a shard with a single partition.
#![expect(clippy::await_holding_refcell_ref, reason = "one task at a time uses the model")]

#[cfg(test)]
mod bombs;
#[cfg(test)]
mod checkpoints;
#[cfg(test)]
mod cleaning;
#[cfg(test)]
mod compaction;
#[cfg(test)]
mod corruption;
#[cfg(test)]
mod corruption_positions;
#[cfg(test)]
mod crashes;
#[cfg(test)]
mod files;
#[cfg(test)]
mod gradual_removal;
#[cfg(test)]
mod kafka_logs;
#[cfg(test)]
mod large_batches;
#[cfg(test)]
mod log_changes;
#[cfg(test)]
mod many_keys;
#[cfg(test)]
mod misleading_batches;
#[cfg(test)]
mod read_cache;
#[cfg(test)]
mod reads;
#[cfg(test)]
mod recycling;
#[cfg(test)]
mod retention;
#[cfg(test)]
mod scrub;
#[cfg(test)]
mod shared_flushes;
#[cfg(test)]
pub mod test_shard;
