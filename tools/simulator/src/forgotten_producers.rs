//! Finds the logs whose segments were deleted while a full disk had no room for a producer snapshot. After a crash, the broker cannot know the
//! producers of these segments (`docs/concepts/durability.md`).

use std::path::Path;

use millrace_engine::log::file_names::{FileKind, FileState, LogFileName, directory_name};
use millrace_engine::partition::producer_snapshot;
use millrace_formats::types::Offset;
use millrace_io::sim::Sim;

use super::broker::LOG_DIRS;
use super::context::{DiskFault, SimContext};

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
    let files = LOG_DIRS.into_iter().flat_map(|dir| sim.copy_tree(&Path::new(dir).join(partition)));
    for (path, file) in files {
        let name = path.file_name().and_then(|name| LogFileName::parse(name.to_str()?));
        let (Some(name), Some(file)) = (name, file) else { continue };
        match (name.state, name.kind) {
            (FileState::Live, FileKind::Log) => segments.push(name.offset),
            (FileState::Live, FileKind::ProducerSnapshot) => {
                let mut bytes = file.written_bytes();
                bytes.resize(usize::try_from(file.size()).ok()?, 0);
                snapshots.extend(producer_snapshot::decode(&bytes).map(|_| name.offset));
            }
            _ => {}
        }
    }
    let start = segments.into_iter().min()?;
    (start > 0 && snapshots.into_iter().all(|offset| offset < start)).then_some(start)
}
