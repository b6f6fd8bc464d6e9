//! Who decides changes of the metadata, and what follows from that for the handlers.

use std::rc::Rc;
use std::sync::atomic::Ordering;

use millrace_base::typed_call::TypedCall;
use millrace_metadata::controller::ControllerCall;

use super::NodeContext;
use super::api_error::ControllerUnavailable;
use crate::cluster::forwarding::Controllers;
use crate::controller::QuorumController;

/// The kind of controller, as seen from one thread.
pub(crate) enum MetadataOwner {
    /// The embedded controller on shard 0.
    SingleNode,
    /// The controllers of a broker's cluster. The broker treats Kafka's, millrace's and the one in its own process alike.
    Remote(Box<Controllers>),
    /// The quorum of the controller that runs on this thread.
    OwnQuorum(Rc<QuorumController>),
}

impl MetadataOwner {
    /// Whether changes need no other node.
    pub(crate) const fn is_single_node(&self) -> bool {
        matches!(self, Self::SingleNode)
    }

    /// The controllers to which changes have to be forwarded.
    pub(crate) fn forwards_to(&self) -> Option<&Controllers> {
        if let Self::Remote(controllers) = self { Some(controllers) } else { None }
    }

    /// The controller of a quorum that runs on this thread.
    pub(super) fn own_quorum(&self) -> Option<&QuorumController> {
        if let Self::OwnQuorum(controller) = self { Some(controller) } else { None }
    }

    /// Whether the image has the users of the cluster. That of a broker always has.
    pub(super) fn knows_current_users(&self) -> bool {
        self.own_quorum().is_none_or(|controller| {
            controller.publish_image();
            controller.quorum.status().is_current
        })
    }

    /// Whether this thread keeps the certificates and keys of all listeners up to date. A controller does until a broker runs beside it.
    pub(crate) fn refreshes_keys(&self) -> bool {
        self.own_quorum().is_none_or(|it| !it.report.has_broker.load(Ordering::Relaxed))
    }
}

impl NodeContext {
    /// Calls the controller of this node: the embedded one, or that of the quorum. When the reply comes, the handlers have the new metadata.
    pub(super) async fn call_controller<C: TypedCall<ControllerCall>>(
        &self,
        call: C,
    ) -> Result<C::Reply, ControllerUnavailable> {
        match self.metadata_owner.own_quorum() {
            Some(controller) => {
                controller.call(call).await.map_err(|_| ControllerUnavailable::Standby)
            }
            None => self.client.call_controller(call).await.map_err(ControllerUnavailable::Offline),
        }
    }

    /// Whether this node belongs to the cluster with this id. A new controller learns the id only after its start.
    pub(super) fn is_of_cluster(&self, id: &str) -> bool {
        match self.metadata_owner.own_quorum() {
            Some(controller) => controller.quorum.status().cluster_id.as_deref() == Some(id),
            None => self.cluster_id == *id,
        }
    }
}
