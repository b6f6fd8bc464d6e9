//! The controllers of a simulated cluster. They are those that users run, with their listener.
//!
//! * [`process`]: a controller on its machine; [`relay`]: loses and delays its messages.
//! * [`history`]: what has to hold at every moment.
//! * [`changes`]: changes topics and settings, and finds them in the end; [`voters`]: changes the voters, and takes their disks.
//! * [`scenarios`]: failures in a fixed order.

pub mod changes;
pub mod history;
pub mod process;
pub mod relay;
pub mod scenarios;
pub mod voters;

use millrace_controller::QuorumStatus;

use super::Cluster;
use super::machine::Machine;

impl Cluster {
    pub fn controllers(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(|machine| self.layout.controllers.contains(&machine.id))
    }

    /// The active controller, unless a later one is known.
    pub fn active_controller(&self) -> Option<(&Machine, QuorumStatus)> {
        let (epoch, id) = self.history.last_leader()?;
        let machine = self.machine(id)?;
        let status = machine.quorum_status()?;
        (status.is_active && status.epoch == epoch).then_some((machine, status))
    }

    /// The same, if it has committed all that it has decided.
    pub fn idle_controller(&self) -> Option<(&Machine, QuorumStatus)> {
        self.active_controller().filter(|(_, status)| status.high_watermark == status.log_end)
    }
}
