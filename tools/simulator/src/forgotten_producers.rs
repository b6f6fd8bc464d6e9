//! Finds the logs whose segments were deleted while a full disk had no room for a producer snapshot. After a restart, the broker cannot know the
//! producers of these segments (`docs/concepts/durability.md`).

use millrace_engine::log::file_names::{FileKind, FileState, LogFileName, directory_name};
use millrace_engine::partition::producer_snapshot;
use millrace_formats::types::Offset;
use millrace_io::sim::Sim;

use super::context::{DiskFault, SimContext};
use super::copied_files::{bytes_of, partition_files};

/// Tells the model about them, at the end of an incarnation.
pub fn record(sim: &Sim, context: &SimContext) {
    if context.disk_fault.get() != DiskFault::FullDisk {
        return;
    }
    let mut model = context.model.borrow_mut();
    for key in model.live_partitions() {
        let name = directory_name(&model.topic(key.topic).name, key.partition);
        if let Some(start) = start_without_snapshot(sim, &name) {
            context.trace(|| format!("no snapshot has the producers of {name} before {start}"));
            model.forget_producers(key, start);
        }
    }
}

/// The base offset of a partition's first segment, unless it is 0 or a snapshot covers the records before it.
fn start_without_snapshot(sim: &Sim, partition: &str) -> Option<Offset> {
    let (mut segments, mut snapshots) = (Vec::new(), Vec::new());
    for (name, file) in partition_files(sim, partition) {
        let Some(name) = LogFileName::parse(&name) else { continue };
        match (name.state, name.kind) {
            (FileState::Live, FileKind::Log) => segments.push(name.offset),
            (FileState::Live, FileKind::ProducerSnapshot) => {
                snapshots.extend(producer_snapshot::decode(&bytes_of(&file)).map(|_| name.offset));
            }
            _ => {}
        }
    }
    let start = segments.into_iter().min()?;
    (start > 0 && snapshots.into_iter().all(|offset| offset < start)).then_some(start)
}
