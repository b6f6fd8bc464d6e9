//! The kinds of coordinators, and the topic that has the logs of each.

use millrace_coordinators::coordinator::{Coordinator, CoordinatorRuntime, LoadId};
use millrace_coordinators::group::GroupCoordinator;
use millrace_coordinators::share::coordinator::ShareCoordinator;
use millrace_coordinators::transaction::TransactionCoordinator;
use millrace_formats::types::TopicPartition;
use millrace_metadata::controller::topic_name::{
    CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE,
};

use crate::shard::ShardSettings;
use crate::shard::call::{
    CallGroup, CallShare, CallTransaction, Caller, CoordinatorError, ReplyTo,
};
use crate::shard::event::Effect;

/// The group coordinators of a shard.
pub type GroupCoordinators = CoordinatorRuntime<GroupCoordinator>;

/// One runtime for each kind. A runtime ignores the events of partitions that it does not host.
#[derive(Debug, Default)]
pub(in crate::shard) struct Runtimes {
    pub(super) groups: GroupCoordinators,
    pub(super) transactions: CoordinatorRuntime<TransactionCoordinator>,
    pub(super) shares: CoordinatorRuntime<ShareCoordinator>,
}

/// Evaluates an expression for the runtime of each kind, and returns an array of the results.
macro_rules! each_runtime {
    ($runtimes:expr, |$runtime:ident| $body:expr) => {{
        let Runtimes { groups, transactions, shares } = $runtimes;
        [
            {
                let $runtime = groups;
                $body
            },
            {
                let $runtime = transactions;
                $body
            },
            {
                let $runtime = shares;
                $body
            },
        ]
    }};
}

/// Calls the runtime of each kind, and does what it returns.
macro_rules! update_runtimes {
    ($shard:expr, $now:expr, $effects:expr, $update:expr) => {{
        $shard.update_runtime::<GroupCoordinator>($now, $effects, $update);
        $shard.update_runtime::<TransactionCoordinator>($now, $effects, $update);
        $shard.update_runtime::<ShareCoordinator>($now, $effects, $update);
    }};
}

pub(super) use {each_runtime, update_runtimes};

/// A coordinator that the shard hosts.
pub(in crate::shard) trait Kind:
    Coordinator<Call: Send> + Sized + 'static
{
    fn runtime(runtimes: &mut Runtimes) -> &mut CoordinatorRuntime<Self>;

    fn reply(caller: Caller, result: Result<Self::Reply, CoordinatorError>) -> Effect;
}

impl Kind for GroupCoordinator {
    fn runtime(runtimes: &mut Runtimes) -> &mut CoordinatorRuntime<Self> {
        &mut runtimes.groups
    }

    fn reply(caller: Caller, result: Result<Self::Reply, CoordinatorError>) -> Effect {
        ReplyTo::<CallGroup>::new(caller).with(result)
    }
}

impl Kind for TransactionCoordinator {
    fn runtime(runtimes: &mut Runtimes) -> &mut CoordinatorRuntime<Self> {
        &mut runtimes.transactions
    }

    fn reply(caller: Caller, result: Result<Self::Reply, CoordinatorError>) -> Effect {
        ReplyTo::<CallTransaction>::new(caller).with(result)
    }
}

impl Kind for ShareCoordinator {
    fn runtime(runtimes: &mut Runtimes) -> &mut CoordinatorRuntime<Self> {
        &mut runtimes.shares
    }

    fn reply(caller: Caller, result: Result<Self::Reply, CoordinatorError>) -> Effect {
        ReplyTo::<CallShare>::new(caller).with(result)
    }
}

impl ShardSettings {
    /// How long the calls to the coordinators of a topic wait for followers.
    pub(in crate::shard) fn commit_timeout_ms(&self, topic: &str) -> u64 {
        match topic {
            SHARE_GROUP_STATE => self.share.write_timeout_ms,
            _ => self.group.commit_timeout_ms,
        }
    }
}

impl Runtimes {
    /// Hosts a new coordinator, if the partitions of `topic` are the logs of coordinators.
    pub(super) fn load(
        &mut self,
        topic: &str,
        id: TopicPartition,
        settings: &ShardSettings,
    ) -> Option<LoadId> {
        Some(match topic {
            CONSUMER_OFFSETS => self.groups.load(id, GroupCoordinator::new(settings.group.clone())),
            TRANSACTION_STATE => {
                let budget = settings.producer_budget.clone();
                self.transactions
                    .load(id, TransactionCoordinator::new(settings.transaction, id, budget))
            }
            SHARE_GROUP_STATE => self
                .shares
                .load(id, ShareCoordinator::new(settings.share, settings.group.budget.clone())),
            _ => return None,
        })
    }

    /// The load of the coordinator that a partition has now, if it has one.
    pub(super) fn current_load(&self, id: TopicPartition) -> Option<LoadId> {
        each_runtime!(self, |runtime| runtime.current_load(id)).into_iter().flatten().next()
    }
}
