//! The part of a shard in the verification of transactional writes. `partition::producers` has the rules.

use millrace_coordinators::group::GroupError;
use millrace_coordinators::group::call::{TxnOffsetCommitCall, TxnOffsetCommitError};
use millrace_formats::types::{Clock, TopicPartition, Verification};

use crate::partition::AppendError;
use crate::partition::producers::{ProducerError, TransactionalWrite};
use crate::shard::Shard;
use crate::shard::call::{BeginVerification, ReadError};
use crate::shard::query::QueryKind;

pub(in crate::shard) const VERIFICATIONS: QueryKind<
    BeginVerification,
    (TopicPartition, TransactionalWrite),
    Result<Verification, AppendError>,
> = QueryKind {
    partition: |(id, _)| *id,
    run: |shard, now, (id, write), _, _| Some(shard.begin_verification(now, id, write)),
    pending: |queries| &mut queries.verifications,
};

impl Shard {
    fn begin_verification(
        &mut self,
        now: Clock,
        id: TopicPartition,
        write: TransactionalWrite,
    ) -> Result<Verification, AppendError> {
        let has_failed = self.unavailable_reason(id) == ReadError::Storage;
        let Some(partition) = self.partition_mut(id).filter(|partition| partition.is_leader())
        else {
            return Err(if has_failed { AppendError::Storage } else { AppendError::NotLeader });
        };
        // A marker moves the end of the log, and only a new leader moves it back.
        let (leader_epoch, log_end) = (partition.leader_epoch, partition.offsets.log_end());
        let guard = Verification::Guard { leader_epoch, log_end };
        Ok(partition.producers.begin_verification(write, guard, now.wall_ms)?)
    }

    /// Checks the producer of offsets against the log of their coordinator. The coordinator must get the call before the log changes.
    pub(in crate::shard) fn check_transactional_commit(
        &self,
        id: TopicPartition,
        call: &TxnOffsetCommitCall,
    ) -> Result<(), TxnOffsetCommitError> {
        let partition = self.partition(id).filter(|partition| partition.is_leader());
        let producers = &partition.ok_or(GroupError::NotCoordinator)?.producers;
        match producers.check_verified(call.producer.id, call.producer.epoch, call.verification) {
            Ok(()) => Ok(()),
            Err(ProducerError::InvalidEpoch { .. }) => {
                Err(TxnOffsetCommitError::InvalidProducerEpoch)
            }
            Err(_) => Err(TxnOffsetCommitError::InvalidTxnState),
        }
    }
}
