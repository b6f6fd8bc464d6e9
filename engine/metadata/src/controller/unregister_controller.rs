//! Removes the registration of a controller (KIP-1312).

use millrace_formats::types::NodeId;

use super::Controller;
use super::error::ControllerError;
use super::write_batch::WriteBatch;
use crate::record;

/// The `metadata.version` that has the record: 4.4-IV2.
const LEVEL: i16 = 33;

impl Controller {
    pub(super) fn unregister_controller(
        &self,
        batch: &mut WriteBatch,
        controller_id: NodeId,
    ) -> Result<(), ControllerError> {
        if controller_id == self.settings.node_id {
            let message = "Controller cannot unregister itself while it is active.";
            return Err(ControllerError::InvalidRequest(message.to_owned()));
        }
        if self.cluster.voters.contains(&controller_id) {
            return Err(ControllerError::InvalidRequest(format!(
                "Cannot unregister controller {controller_id} because it is part of the voter set."
            )));
        }
        if batch.image().features.metadata_version() < LEVEL {
            let message = "Unregistering a controller needs metadata.version 4.4-IV2.";
            return Err(ControllerError::UnsupportedVersion(message.to_owned()));
        }
        if !batch.image().cluster.controllers.contains_key(&controller_id) {
            let message = format!("Controller ID {controller_id} is not currently registered.");
            return Err(ControllerError::ControllerNotRegistered(message));
        }
        batch.push(vec![record::UnregisterController { controller_id }.into()])
    }
}
