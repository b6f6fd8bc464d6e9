//! The controller of a quorum as a part of the server.
//!
//! The crate `millrace-controller` replicates the metadata log and decides. `transport` connects it to the other controllers, `fencing`
//! finds brokers whose process has ended, and `report` shows its state to other threads. `api` serves its listeners.

pub mod fencing;
pub mod report;
pub mod transport;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_base::typed_call::TypedCall;
use millrace_config::BrokerConfig;
use millrace_config::open_controller::Protection;
use millrace_controller::{NotController, Quorum, QuorumStatus};
use millrace_engine::rpc::ShardClient;
use millrace_formats::types::{LeaderEpoch, NodeId};
use millrace_metadata::controller::ControllerCall;
use millrace_metadata::controller::cluster_calls::EndSession;
use millrace_metadata::record::FeatureRange;
use millrace_metadata::{MetadataImage, support};

use self::fencing::EarlyFencing;
use self::report::ControllerReport;
use crate::cluster::protections::refusal_of_controller;

/// The least time between two counts of brokers and partitions for the metrics. Milliseconds.
const COUNT_INTERVAL_MS: u64 = 500;

/// The controller of this process, as the handlers of its listeners see it.
pub struct QuorumController {
    /// This node of the quorum.
    pub quorum: Quorum,
    /// Watches the brokers.
    pub fencing: Rc<EarlyFencing>,
    /// It has no shards, and only gives the handlers their metadata.
    client: ShardClient,
    /// The image of the quorum that the client has a copy of, and the brokers in it that are not watched.
    published: RefCell<(Arc<MetadataImage>, Vec<NodeId>)>,
    has_authorizer: bool,
    missing_protections: Vec<Protection>,
    /// What other threads know about it.
    pub report: Arc<ControllerReport>,
}

impl QuorumController {
    /// Keeps the metadata of `client` and the report up to date from now on.
    pub fn start(
        quorum: Quorum,
        client: ShardClient,
        config: &BrokerConfig,
        report: Arc<ControllerReport>,
    ) -> Rc<Self> {
        let (env, fencer) = (client.env().clone(), quorum.clone());
        let fencing = EarlyFencing::new(env.clone(), move |broker_id, broker_epoch| {
            let quorum = fencer.clone();
            Box::pin(async move {
                // A new active controller checks all brokers itself.
                quorum.call(EndSession { broker_id, broker_epoch }).await.ok();
            })
        });
        let controller = Rc::new(Self {
            quorum,
            fencing,
            client,
            published: RefCell::default(),
            has_authorizer: config.authorizer.is_some(),
            missing_protections: Protection::missing_in(config).collect(),
            report,
        });
        controller.publish_image();
        env.spawn(Rc::clone(&controller).follow_status());
        env.spawn(Rc::clone(&controller).count_metadata());
        if let Some(own) =
            config.controller.as_ref().filter(|_| !controller.missing_protections.is_empty())
        {
            let epoch = controller.quorum.status().log_end_epoch;
            env.spawn(Rc::clone(&controller).watch_brokers(own.session_timeout_ms, epoch));
        }
        controller
    }

    /// Calls the active controller. When the reply comes, the handlers have the new metadata.
    ///
    /// # Errors
    /// If another node is the active controller, or none is.
    pub async fn call<C: TypedCall<ControllerCall>>(
        &self,
        call: C,
    ) -> Result<C::Reply, NotController> {
        let reply = self.quorum.call(call).await;
        self.publish_image();
        reply
    }

    /// Gives the handlers the committed metadata.
    pub fn publish_image(&self) {
        let (image, inherited) = (self.quorum.image(), self.quorum.inherited_brokers());
        let before = self.published.replace((Arc::clone(&image), inherited.clone()));
        if Arc::ptr_eq(&before.0, &image) && before.1 == inherited {
            return;
        }
        self.report.gauges.count_unclean_elections(&before.0, &image);
        // The controller authorizes the requests that brokers forward.
        if let Some(refusal) = support::access_refusal(&image).filter(|_| !self.has_authorizer) {
            self.refuse(&refusal.to_string());
        }
        let brokers = image.cluster.brokers.values().map(|broker| &**broker);
        self.fencing.on_brokers(brokers.filter(|broker| !inherited.contains(&broker.id)));
        self.client.set_image(image);
        self.report.is_in_doubt.store(self.pending_refusal().is_some(), Ordering::Relaxed);
    }

    /// Why this controller ends the process soon, unless it turns out that these brokers have stopped.
    pub(crate) fn pending_refusal(&self) -> Option<String> {
        let image = self.client.image();
        let mut unfenced = image.cluster.brokers.values().filter(|it| !it.fenced);
        unfenced.find_map(|it| self.refusal_for(it.id, &it.features))
    }

    /// Serves no further client, and ends the process.
    fn refuse(&self, reason: &str) {
        let _was_suspended = self.client.signals().suspension.replace(true);
        self.report.fail(reason);
    }

    /// Why this controller must not work with a broker that has these features.
    pub(crate) fn refusal_for(
        &self,
        broker_id: NodeId,
        features: &[FeatureRange],
    ) -> Option<String> {
        refusal_of_controller(&self.missing_protections, broker_id, features)
    }

    /// A broker is known to run. Ends the process if its clients could get around its restrictions here.
    pub(crate) fn on_running_broker(&self, broker_id: NodeId) {
        let image = self.client.image();
        let features = image.cluster.broker(broker_id).map(|it| it.features.as_slice());
        if let Some(reason) = self.refusal_for(broker_id, features.unwrap_or_default()) {
            self.refuse(&reason);
        }
    }

    /// Only the active controller gets heartbeats. A broker that has stopped stays unfenced for up to a session after an election.
    async fn watch_brokers(self: Rc<Self>, session_ms: u64, epoch_at_start: LeaderEpoch) {
        let mut status = self.quorum.status();
        while !status.is_current {
            status = self.quorum.changed(&status).await;
        }
        // There was no election. Exiting at once stops a rolling restart before it reaches the majority.
        if status.epoch == epoch_at_start && !status.is_active {
            self.publish_image();
            let image = self.client.image();
            image.cluster.active_brokers().for_each(|it| self.on_running_broker(it.id));
        }
        let (env, mut earlier) = (self.client.env(), (None, Vec::new()));
        loop {
            env.sleep_until(env.now().plus_ms(2 * session_ms)).await;
            let (status, image) = (self.quorum.status(), self.client.image());
            let epoch = status.is_current.then_some(status.epoch);
            let running = image.cluster.brokers.values().filter(|it| !it.fenced);
            let running = Vec::from_iter(running.map(|it| (it.id, it.epoch)));
            if epoch.is_some() && epoch == earlier.0 {
                let stayed = running.iter().filter(|it| earlier.1.contains(*it));
                stayed.for_each(|(id, _)| self.on_running_broker(*id));
            }
            earlier = (epoch, running);
        }
    }

    async fn follow_status(self: Rc<Self>) {
        let (mut status, mut active_epoch) = (self.quorum.status(), None);
        loop {
            self.publish_image();
            self.report.set_status(&status);
            let epoch = status.is_active.then_some(status.epoch);
            match epoch {
                _ if epoch == active_epoch => {}
                Some(_) => self.fencing.on_activation(status.lost_leader),
                None => self.fencing.on_resignation(),
            }
            active_epoch = epoch;
            status = self.quorum.changed(&status).await;
        }
    }

    async fn count_metadata(self: Rc<Self>) {
        let (env, mut status) = (self.client.env(), QuorumStatus::default());
        loop {
            status = self.quorum.changed(&status).await;
            self.report.gauges.count(&self.quorum.image());
            env.sleep_until(env.now().plus_ms(COUNT_INTERVAL_MS)).await;
        }
    }
}
