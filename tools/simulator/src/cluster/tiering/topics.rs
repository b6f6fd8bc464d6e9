//! The tiered topics, and an operator who changes and deletes them.

use std::rc::Rc;

use millrace_metadata::configs::ResourceKind;
use millrace_protocol::messages::DeleteTopicsRequest;
use millrace_protocol::messages::delete_topics::DeleteTopicsRequestTopic;

use super::super::quorum::changes::{SET, alter_request};
use super::super::transactions::INPUT;
use super::TieredRun;

pub const RETENTION_BYTES: usize = 30_000;
pub const RETENTION_MS: i64 = 4_000;
const LOCAL_RETENTION: (&str, &str) = ("local.retention.ms", "300");
const OPERATOR_PAUSE_MS_MAX: u64 = 2_000;

/// What happens to the records of a topic. Each topic is named after its policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Policy {
    /// They stay, in segments of several blocks. Some downloads are corrupt.
    Kept,
    /// They stay, and belong to the transactional clients.
    Transactions,
    /// A client deletes them.
    Trimmed,
    /// `retention.bytes` and `retention.ms` delete them.
    Size,
    Time,
    /// Tiering is turned on and off, and uploads are disabled.
    Switched,
    /// The topic is deleted and created again.
    Replaced,
    /// Unclean elections discard them, without and with a client that deletes them.
    Unclean,
    UncleanTrimmed,
}

impl Policy {
    pub fn all() -> impl Iterator<Item = Self> {
        <Self as clap::ValueEnum>::value_variants().iter().copied()
    }

    pub fn topic(self) -> String {
        if self == Self::Transactions { INPUT.to_owned() } else { format!("{self:?}") }
    }

    pub fn is_unclean(self) -> bool {
        matches!(self, Self::Unclean | Self::UncleanTrimmed)
    }

    pub fn segment_bytes(self) -> usize {
        match self {
            Self::Kept => 24_000,
            Self::Transactions => 1_200,
            _ => 3_000,
        }
    }

    /// Calls `apply` with the settings of the topic.
    pub fn with_configs<T>(self, apply: impl FnOnce(&[(&str, &str)]) -> T) -> T {
        let [segment, bytes] = [self.segment_bytes(), RETENTION_BYTES].map(|it| it.to_string());
        let ms = RETENTION_MS.to_string();
        let own = match self {
            Self::Size => ("retention.bytes", &*bytes),
            Self::Time => ("retention.ms", &*ms),
            Self::Switched => ("remote.log.delete.on.disable", "true"),
            Self::Unclean | Self::UncleanTrimmed => ("unclean.leader.election.enable", "true"),
            _ => ("local.retention.bytes", &*segment),
        };
        apply(&[
            ("remote.storage.enable", if self == Self::Switched { "false" } else { "true" }),
            ("internal.segment.bytes", &segment),
            ("index.interval.bytes", "500"),
            LOCAL_RETENTION,
            own,
        ])
    }
}

impl TieredRun {
    /// Changes topics until the last failure. Any request may fail.
    pub async fn operate(self: Rc<Self>) {
        let (clients, rng) = (&self.clients, &self.clients.context.rng);
        while !clients.is_ending.get() {
            match rng.below(8) {
                0 => self.replace_topic().await,
                1 => {
                    self.switch(&[("remote.log.copy.disable", "true"), (LOCAL_RETENTION.0, "-2")])
                        .await
                }
                2 | 3 => {
                    self.switch(&[("remote.storage.enable", "false")]).await;
                    clients.pause(rng.log_uniform(OPERATOR_PAUSE_MS_MAX)).await;
                    continue;
                }
                _ => {
                    let copy = ("remote.log.copy.disable", "false");
                    self.switch(&[("remote.storage.enable", "true"), copy, LOCAL_RETENTION]).await;
                }
            }
            clients.pause(rng.below(OPERATOR_PAUSE_MS_MAX)).await;
        }
    }

    async fn switch(&self, configs: &[(&str, &str)]) {
        let request = alter_request(ResourceKind::TOPIC, &Policy::Switched.topic(), SET, configs);
        let response = self.clients.controllers.call(&request).await;
        self.trace(|| format!("the operator sets {configs:?}: {response:?}"));
    }

    pub async fn replace_topic(&self) {
        let (clients, name) = (&self.clients, Policy::Replaced.topic());
        if let Some(topic_id) = clients.history.image().topics.id_of(&name) {
            self.trace(|| format!("the operator deletes topic {topic_id}"));
            let topics = vec![DeleteTopicsRequestTopic { name: None, topic_id }];
            let request = DeleteTopicsRequest { topics, timeout_ms: 1_000, ..Default::default() };
            clients.controllers.call(&request).await.ok();
        }
        let request = Policy::Replaced.with_configs(|it| clients.create_request(&name, 1, it));
        clients.controllers.call(&request).await.ok();
    }
}
