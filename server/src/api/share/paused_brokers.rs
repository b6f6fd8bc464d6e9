//! Chooses the brokers that a last delivery asks about its member, and remembers their answers.

use std::collections::BTreeSet;
use std::rc::Rc;

use millrace_coordinators::share::state::ShareKey;
use millrace_formats::types::{Nanos, NodeId};

use super::notices::{self, PAUSE, RESUME};
use super::pauses::Pause;
use crate::api::Broker;

/// The interval at which a pause is extended on all its brokers.
pub(super) const EXTENSION_MS: u64 = 500;

/// The brokers of one pause, which has begun on this broker.
pub(super) struct PausedBrokers<'a> {
    broker: &'a Rc<Broker>,
    key: &'a ShareKey,
    pause: Pause,
    told: BTreeSet<NodeId>,
    busy: BTreeSet<NodeId>,
    extend_at: Nanos,
}

impl<'a> PausedBrokers<'a> {
    pub fn new(broker: &'a Rc<Broker>, key: &'a ShareKey, pause: Pause) -> Self {
        let own = BTreeSet::from([broker.node_id()]);
        Self { broker, key, pause, told: own.clone(), busy: own, extend_at: Nanos::default() }
    }

    /// Returns whether the member is busy on any broker. A paused member gets no records, so between two extensions this asks only
    /// the brokers on which it was busy. A broker that does not answer keeps its last answer, if it has one.
    pub async fn ask(&mut self) -> bool {
        let (broker, env) = (self.broker, self.broker.client.env());
        let extends = env.now() >= self.extend_at;
        let asked = match extends {
            true => notices::serving_brokers(broker, self.key).await,
            false => self.busy.clone(),
        };
        self.told.extend(&asked);
        let answers = notices::broadcast(broker, asked, self.key, PAUSE, &self.pause).await;
        let busy = answers.into_iter().filter_map(|(node, answer)| {
            answer.map_or_else(|_| self.busy.contains(&node), |it| it.is_busy).then_some(node)
        });
        self.busy = busy.collect();
        if extends {
            self.extend_at = env.now().plus_ms(EXTENSION_MS);
        }
        !self.busy.is_empty()
    }

    pub async fn resume(self) {
        notices::broadcast(self.broker, self.told, self.key, RESUME, &self.pause).await;
    }
}
