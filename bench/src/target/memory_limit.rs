//! Limits the memory of a broker, including its page cache, as a container does.

use std::fs;
use std::process::Command;

use super::control_group::{ControlGroup, Controller, Hierarchy};
use super::start_error::StartError;

const CONTROLLER: Controller =
    Controller { flag: "--memory-limit", v1_name: "memory", v2_name: "memory" };

/// Creates a group with a limit of `bytes`, and a command that runs `command` in it. Moving the process later would not move the
/// memory that it has by then, and brokers read their limit when they start.
pub fn confine(command: &Command, bytes: u64) -> Result<(ControlGroup, Command), StartError> {
    let group = ControlGroup::create(CONTROLLER)?;
    let (limit, swap, swap_limit) = match group.hierarchy {
        Hierarchy::V1(_) => ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes", bytes),
        Hierarchy::V2(_) => ("memory.max", "memory.swap.max", 0),
    };
    let limit = group.path.join(limit);
    fs::write(&limit, bytes.to_string()).map_err(CONTROLLER.error(&limit))?;
    // Kernels that do not account for swap lack this file.
    fs::write(group.path.join(swap), swap_limit.to_string()).ok();
    let mut confined = Command::new("sh");
    confined.args(["-c", r#"echo $$ > "$0" && exec "$@""#]).arg(group.processes_file());
    confined.arg(command.get_program()).args(command.get_args());
    Ok((group, confined))
}
