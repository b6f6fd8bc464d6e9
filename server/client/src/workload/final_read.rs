//! Reads all records and offsets after the workers have stopped.

use std::time::Duration;

use millrace_protocol::ErrorCode;

use super::{TransactionWorkload, WorkloadError};
use crate::history::{Completion, History, Operation, PartitionNumber, Step};
use crate::request_error::RequestError;
use crate::transactions::reads::FetchRange;
use crate::transactions::router::Router;
use crate::transactions::transport::Transport;

const FETCH_BYTES_MAX: i32 = 1 << 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl TransactionWorkload {
    /// Completes a history. A transaction hangs if it does not end within the retry timeout of the router.
    pub async fn read_all<T: Transport>(
        &self,
        router: &mut Router<T>,
        history: &mut History,
    ) -> Result<(), WorkloadError> {
        let mut ends = vec![0; self.partitions.len()];
        for step in history.operations.iter().flat_map(|operation| &operation.steps) {
            if let &Step::Send { partition, offset: Some(offset), .. } = step {
                ends[partition] = offset.saturating_add(1).max(ends[partition]);
            }
        }
        for (partition, end) in ends.into_iter().enumerate() {
            history.operations.push(self.read_partition(router, partition, end).await?);
        }
        for group in self.groups() {
            let steps = match self.group_offsets(router, &group).await {
                Ok(offsets) => {
                    let step = |(partition, offset)| Step::FetchOffset {
                        partition,
                        offset,
                        is_final: true,
                    };
                    offsets.into_iter().enumerate().map(step).collect()
                }
                Err(RequestError::TimedOut { last, waited })
                    if last.code() == Some(ErrorCode::UnstableOffsetCommit)
                        && waited >= router.retry_timeout =>
                {
                    vec![Step::FindUnstableOffsets]
                }
                Err(error) => return Err(error.into()),
            };
            let (operation, completion) =
                (Operation::new(self.tick(), Some(group)), Completion::Succeeded);
            history.operations.push(Operation { steps, completion, ..operation });
        }
        Ok(())
    }

    /// Reads until no transaction is open, and at least up to `end`, which a former leader may not have.
    async fn read_partition<T: Transport>(
        &self,
        router: &mut Router<T>,
        partition: PartitionNumber,
        end: i64,
    ) -> Result<Operation, WorkloadError> {
        let mut operation = Operation::new(self.tick(), None);
        let mut range = FetchRange { offset: 0, bytes_max: FETCH_BYTES_MAX, wait_ms: 0 };
        let mut progress_at = router.transport.elapsed();
        loop {
            let polled = self.poll(router, (partition, range), &mut operation).await?;
            let (last_stable_offset, high_watermark) =
                (polled.last_stable_offset, polled.high_watermark);
            if polled.position > range.offset {
                (range.offset, progress_at) = (polled.position, router.transport.elapsed());
                continue;
            }
            let waited = router.transport.elapsed().saturating_sub(progress_at);
            if range.offset >= end.max(high_watermark) || waited >= router.retry_timeout {
                operation.steps.push(Step::ReachEnd {
                    partition,
                    last_stable_offset,
                    high_watermark,
                });
                return Ok(Operation { completion: Completion::Succeeded, ..operation });
            }
            router.forget_addresses();
            router.transport.sleep(RETRY_INTERVAL).await;
            if router.transport.is_interrupted()
                && waited >= crate::blocking_client::INTERRUPT_GRACE
            {
                let what = format!("reading {} to its end", self.partitions[partition]);
                return Err(RequestError::from_code(what, ErrorCode::RequestTimedOut).into());
            }
        }
    }
}
