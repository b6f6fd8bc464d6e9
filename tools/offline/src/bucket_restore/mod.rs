//! Builds the directories of a new cluster from the bucket of a lost one.
//!
//! The first node takes the bucket over, makes a plan, and stores it there. Every node then writes its part of that plan, so all replicas
//! are identical. Nothing that the old cluster wrote is changed until the new one runs.

mod bucket;
mod catalog;
mod checkpoints;
mod cut;
mod directories;
mod groups;
mod history;
mod known_segments;
mod metadata;
mod partition;
mod plan;
mod planner;
mod progress;
pub mod report;
mod retrying_store;
mod rewrite;
mod search;
mod shorten;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use millrace_config::BrokerConfig;
use millrace_config::tiering::TieringConfig;
use millrace_formats::types::{NodeId, TimestampMs, Uuid};
use millrace_store::{Condition, ErrorKind, StoreClient, StoreError};
use millrace_tiering::ownership::{self, Owner};
use millrace_tiering::settings::TieringSettings;

use self::bucket::Bucket;
use self::known_segments::KnownSegments;
use self::plan::Plan;
use self::planner::Draft;
use self::progress::Progress;
use self::report::Report;
use self::retrying_store::RetryingStore;
use crate::backup::output::sleep;

/// A cluster that has written a checkpoint within this many intervals counts as running.
pub(crate) const SILENT_INTERVALS_MIN: i64 = 3;

/// What the operator has chosen. Only the first node uses it.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The brokers of the new cluster. Empty for those of the old one.
    pub brokers: Vec<NodeId>,
    /// Topics that do not hold the cut back, and so may lack parts of transactions.
    pub partial_topics: Vec<String>,
    /// Whether to continue despite [`Report::losses`].
    pub accepts_loss: bool,
    /// Whether to take the bucket from a cluster that seems to run.
    pub takes_over: bool,
    /// The file that saves a repeated command from reading the manifests again.
    pub progress_file: Option<PathBuf>,
    /// The time at which the command began.
    pub now_ms: TimestampMs,
}

/// Why a restore has stopped.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The operator has to decide or correct something.
    #[error("{0}")]
    Refused(String),
    /// A request to the store has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A file cannot be written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

type Result<T> = std::result::Result<T, RestoreError>;

fn refuse<T>(text: impl Into<String>) -> Result<T> {
    Err(RestoreError::Refused(text.into()))
}

pub(crate) fn tiering_of(config: &BrokerConfig) -> Result<&TieringConfig> {
    let Some(tiering) = &config.tiering else {
        return refuse(millrace_config::tiering::refusal(config).map_or_else(
                || "the configuration has no bucket: set remote.log.storage.system.enable and rsm.config.*".to_owned(),
                |problem| problem.to_string(),
            ));
    };
    Ok(tiering)
}

/// The restore of one node.
pub struct Restore<'a> {
    config: &'a BrokerConfig,
    settings: TieringSettings,
    bucket: Bucket,
    options: Options,
}

impl<'a> Restore<'a> {
    /// Prepares the client of the store. `print` gets lines about the progress.
    pub fn new(config: &'a BrokerConfig, options: Options, print: fn(&str)) -> Result<Self> {
        let tiering = tiering_of(config)?;
        let bucket = Bucket {
            store: RetryingStore::new(StoreClient::start(&tiering.store)?, Progress::new(print)),
            config: tiering.store.clone(),
            known: KnownSegments::load(options.progress_file.clone())?.into(),
        };
        Ok(Self { config, settings: tiering.settings, bucket, options })
    }

    /// Finds out what a restore would do, and changes nothing.
    pub async fn examine(&self) -> Result<Report> {
        let (owner, condition) = self.owner().await?;
        Ok(self.draft(&owner, &condition).await?.report)
    }

    /// Writes the directories of this node for the cluster `id`. Returns `None` if it has them already.
    pub async fn execute(&self, id: Uuid) -> Result<Option<Report>> {
        let (id, node_id) = (&id.to_string(), self.config.node_id);
        if directories::prepare(self.config, id)? {
            if self.bucket.plan(id).await?.is_none() {
                return refuse(format!(
                    "the directories of cluster {id} do not come from a restore: use empty ones, and a new id from `storage random-uuid`"
                ));
            }
            return self.check_owner(id).await.map(|()| None);
        }
        let plan = self.bucket.plan(id).await?;
        let ((owner, condition), written) = (self.owner().await?, self.bucket.names(id).await?);
        // A node may be late for its cluster, but it must not take one that has run back to its beginning.
        let is_used = match &plan {
            Some(plan) => {
                owner.cluster_id != *id
                    || written.iter().any(|it| [plan.founder, it.broker].contains(&node_id))
            }
            None => !written.is_empty(),
        };
        if is_used {
            return refuse(format!(
                "the cluster id {id} has been used: to replace a disk, start the node with an empty one; to restore all nodes, \
                 take a new id from `storage random-uuid`"
            ));
        }
        let plan = match plan {
            Some(plan) => plan,
            None => self.make_plan(owner, condition, id).await?,
        };
        if self.is_single_node() && (plan.founder != node_id || plan.brokers != [node_id]) {
            return refuse(format!(
                "the restore {id} is for other nodes, but this is a single node: take a new id"
            ));
        }
        directories::write(self.config, id, &plan)?;
        self.bucket.known.borrow_mut().remove_file();
        Ok(Some(serde_json::from_slice(&plan.report).map_err(io::Error::other)?))
    }

    /// Reading a large bucket can take hours.
    fn now_ms(&self) -> TimestampMs {
        self.options.now_ms.saturating_add(self.bucket.store.progress.elapsed().as_millis() as i64)
    }

    fn is_single_node(&self) -> bool {
        self.config.cluster.is_none() && self.config.controller.is_none()
    }

    /// The owner, and the condition for replacing it. If its object is lost, that is the cluster that has written last.
    async fn owner(&self) -> Result<(Owner, Condition)> {
        let Bucket { store, config, .. } = &self.bucket;
        if let Some((owner, version)) = Owner::read(store, &config.key_prefix).await? {
            return Ok((owner, Condition::Matches(version)));
        }
        let Some(cluster_id) = self.bucket.last_writer().await? else {
            return refuse(format!(
                "no cluster of millrace owns {}: check the bucket and rsm.config.key.prefix",
                config.location()
            ));
        };
        let lease_ms = ownership::LEASE_MS_MAX;
        Ok((
            Owner { cluster_id, restored_from: None, is_unused: false, lease_ms },
            Condition::Absent,
        ))
    }

    async fn make_plan(&self, mut owner: Owner, condition: Condition, id: &str) -> Result<Plan> {
        if self.config.controller.is_none() && !self.is_single_node() {
            return refuse("restore a controller first, with the same --cluster-id");
        }
        let Bucket { store, config, .. } = &self.bucket;
        if owner.cluster_id != id {
            if owner.is_unused && !self.options.takes_over {
                return refuse(format!(
                    "a restore has begun with --cluster-id {}: use that id on all nodes, or add --take-over to begin again",
                    owner.cluster_id
                ));
            }
            // A restore that cannot succeed leaves the bucket to its owner.
            let Report { source_cluster_id: source, checkpoint_ms, .. } =
                self.accept(self.draft(&owner, &condition).await?)?.report;
            let age_ms = self.options.now_ms.saturating_sub(checkpoint_ms);
            let is_recent =
                age_ms / SILENT_INTERVALS_MIN < self.settings.checkpoint_interval_ms.cast_signed();
            if is_recent && source == owner.cluster_id && !self.options.takes_over {
                return refuse(format!(
                    "cluster {source} may still run, because its last checkpoint is {} s old: stop it and wait, or add --take-over",
                    age_ms / 1000
                ));
            }
            store.check().await?;
            owner = Owner {
                cluster_id: id.to_owned(),
                restored_from: Some(source),
                is_unused: true,
                ..owner
            };
            match owner.write(store, &config.key_prefix, condition).await {
                Err(error) if error.kind == ErrorKind::Conflict => self.check_owner(id).await?,
                result => result?,
            }
        }
        let seconds = owner.lease_ms / 1000;
        (store.progress.print)(&format!(
            "Waiting {seconds} s until the old cluster has stopped writing."
        ));
        sleep(Duration::from_millis(owner.lease_ms));
        let plan = self.accept(Draft::new(self, &owner).await?)?.commit(self, id).await?;
        self.check_owner(id).await.map(|()| plan)
    }

    async fn check_owner(&self, id: &str) -> Result<()> {
        match self.owner().await?.0.cluster_id {
            other if other != id => {
                refuse(format!("another restore has taken the bucket over, for cluster {other}"))
            }
            _ => Ok(()),
        }
    }

    async fn draft(&self, owner: &Owner, condition: &Condition) -> Result<Draft> {
        let mut draft = Draft::new(self, owner).await?;
        if *condition == Condition::Absent {
            let (name, id) = (ownership::NAME, &owner.cluster_id);
            draft.report.losses.push(format!(
                "{name} is missing, so the restore takes {id}, which has the newest checkpoint"
            ));
        }
        Ok(draft)
    }

    fn accept(&self, draft: Draft) -> Result<Draft> {
        match draft.report.losses.first().filter(|_| !self.options.accepts_loss) {
            Some(loss) => refuse(format!(
                "{loss}: run without --execute to see all losses, and add --accept-loss to continue"
            )),
            None => Ok(draft),
        }
    }
}
