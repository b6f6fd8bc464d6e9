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

#[cfg(test)]
mod tests {
    use std::any::Any;
    use std::cell::Cell;

    use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
    use millrace_formats::types::Uuid;
    use millrace_protocol::messages::fetch::{
        FetchResponse, FetchResponsePartition, FetchResponseTopic,
    };
    use millrace_protocol::messages::metadata::{
        MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    };
    use millrace_protocol::messages::{FetchRequest, Request};

    use super::*;
    use crate::transaction_requests::TransactionProtocol;
    use crate::transactions::transport::complete;
    use crate::workload::encode_value;

    /// Two brokers that both name themselves as the leader. Only broker 1 has the record.
    #[derive(Default)]
    struct DeposedFirstBroker {
        asked: i32,
        now: Cell<Duration>,
    }

    impl DeposedFirstBroker {
        fn metadata(&self) -> MetadataResponse {
            let broker =
                |id| MetadataResponseBroker { node_id: id, port: id, ..Default::default() };
            let (leader_id, leader_epoch) = (self.asked, self.asked);
            let topic = MetadataResponseTopic {
                name: Some("in".into()),
                topic_id: Uuid(7),
                partitions: vec![MetadataResponsePartition {
                    leader_id,
                    leader_epoch,
                    ..Default::default()
                }],
                ..Default::default()
            };
            let brokers = vec![broker(0), broker(1)];
            MetadataResponse { brokers, topics: vec![topic], ..Default::default() }
        }
    }

    fn fetch(address: Option<&str>, request: &FetchRequest) -> FetchResponse {
        let end = i64::from(address == Some(":1"));
        let records = (request.topics[0].partitions[0].fetch_offset < end).then(|| {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.push(0, None, Some(&encode_value(5)), &[]).unwrap();
            batch.finish().into()
        });
        let partitions = vec![FetchResponsePartition {
            high_watermark: end,
            last_stable_offset: end,
            records,
            ..Default::default()
        }];
        let responses = vec![FetchResponseTopic { partitions, ..Default::default() }];
        FetchResponse { responses, ..Default::default() }
    }

    impl Transport for DeposedFirstBroker {
        async fn call<R: Request + Clone + 'static>(
            &mut self,
            address: Option<&str>,
            _: i16,
            request: &R,
        ) -> Result<R::Response, RequestError> {
            let response: Box<dyn Any> = match (request as &dyn Any).downcast_ref() {
                Some(request) => Box::new(fetch(address, request)),
                None => Box::new(self.metadata()),
            };
            Ok(*response.downcast().unwrap())
        }

        fn switch_broker(&mut self) {
            self.asked = 1 - self.asked;
        }

        async fn sleep(&self, time: Duration) {
            self.now.set(self.now.get() + time);
        }

        fn elapsed(&self) -> Duration {
            self.now.get()
        }

        fn unix_ms(&self) -> i64 {
            0
        }

        fn request_timeout(&self) -> Duration {
            Duration::MAX
        }

        fn is_interrupted(&self) -> bool {
            false
        }
    }

    #[test]
    fn records_that_a_deposed_leader_lacks_are_read_from_its_successor() {
        let timeout = Duration::from_secs(60);
        let workload =
            TransactionWorkload::new((["in", "out"], 1), 1, TransactionProtocol::V1, timeout);
        let mut router = Router::new(DeposedFirstBroker::default(), timeout);
        let steps = complete(workload.read_partition(&mut router, 0, 1)).unwrap().steps;
        assert!(
            matches!(&steps[..], [Step::Poll { records, .. }, Step::ReachEnd { high_watermark: 1, .. }] if records == &[(0, 5)]),
            "{steps:?}"
        );
    }
}
