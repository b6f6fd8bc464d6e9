//! Reads every replica as a consumer of committed records.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::{NodeId, Offset, TopicPartition};
use millrace_protocol::messages::FetchRequest;

use super::pair::{Pair, SINGLE, TOPIC};
use crate::cluster::Cluster;
use crate::cluster::clients::{Clients, Route, fetch_request};
use crate::cluster::recoveries::ledger::Acknowledged;

/// What a consumer sees of a partition.
#[derive(Debug, Default, PartialEq, Eq)]
struct Log {
    /// The timestamp and the records of each batch.
    batches: BTreeMap<Offset, (i64, Bytes)>,
    /// The first offsets of aborted transactions.
    aborted: BTreeSet<Offset>,
}

/// Returns `None` after an error, and while a transaction is open.
async fn read(
    clients: Rc<Clients>,
    broker: NodeId,
    id: TopicPartition,
    mut offset: Offset,
) -> Option<Log> {
    let (mut route, mut log) = (Route::default(), Log::default());
    loop {
        let request = FetchRequest {
            isolation_level: 1,
            max_wait_ms: 0,
            ..fetch_request(id, offset, &clients.context.rng)
        };
        let mut response = clients.call(&mut route, broker, &request).await?;
        let part = response.responses.pop()?.partitions.pop()?;
        (part.error_code == 0 && part.last_stable_offset == part.high_watermark).then_some(())?;
        log.aborted.extend(part.aborted_transactions.iter().flatten().map(|it| it.first_offset));
        let mut records = part.records.unwrap_or_default().into_bytes();
        while let Some(header) =
            BatchHeader::parse(&records).ok().filter(|it| it.size_bytes() <= records.len())
        {
            assert!(
                header.is_intact(&records),
                "broker {broker} returns a corrupt batch at {offset}"
            );
            let batch = records.split_to(header.size_bytes());
            log.batches
                .insert(header.base_offset, (header.max_timestamp, batch.slice(HEADER_BYTES..)));
            offset = header.next_offset();
        }
        if offset >= part.high_watermark {
            return Some(log);
        }
    }
}

impl Pair {
    /// The partitions of a topic from their first acknowledged records on.
    fn logs(&self, cluster: &Cluster, topic: &str) -> Option<Vec<Log>> {
        let read_all = |id: TopicPartition| {
            let is_own = |it: &&Acknowledged| it.topic == topic && it.partition == id.partition;
            let start = self.ledger.0.borrow().iter().find(is_own)?.offset;
            self.until("all replicas are equal, and have no open transaction", || {
                let replicas = cluster.history.partition(id)?.replicas.clone();
                let reads = replicas
                    .iter()
                    .map(|it| cluster.finish(read(Rc::clone(&cluster.clients), *it, id, start))?);
                let mut logs = reads.collect::<Option<Vec<_>>>()?;
                logs.pop().filter(|last| logs.iter().all(|log| log == last))
            })
        };
        cluster.partitions_of(topic).into_iter().map(read_all).collect()
    }

    pub fn expect_equal_logs(&self, topic: &str) -> Option<()> {
        self.calm()?;
        self.check(
            self.logs(&self.source, topic)? == self.logs(&self.destination, topic)?,
            "the copy equals the source",
        )
    }

    /// Each acknowledged batch has to be at its offset.
    pub fn audit(&self, cluster: &Cluster) -> Option<()> {
        self.calm()?;
        for topic in [TOPIC, SINGLE] {
            let logs = self.logs(cluster, topic)?;
            for expected in self.ledger.0.borrow().iter().filter(|it| it.topic == topic) {
                let found = logs.get(expected.partition as usize)?.batches.get(&expected.offset);
                self.check(
                    found.is_some_and(|it| it.1 == expected.batch[HEADER_BYTES..]),
                    &format!("{expected} is stored"),
                )?;
            }
        }
        Some(())
    }

    /// Removes acknowledgements, and returns their records.
    pub fn forget(&self, is_lost: impl Fn(&Acknowledged) -> bool) -> Vec<Bytes> {
        self.ledger
            .0
            .borrow_mut()
            .extract_if(.., |it| is_lost(it))
            .map(|it| it.batch.slice(HEADER_BYTES..))
            .collect()
    }

    pub fn expect_quarantined(&self, batches: &[Bytes]) -> Option<()> {
        let machines = self.destination.machines.iter();
        let files = machines
            .flat_map(|it| it.log_dirs.iter().flat_map(|dir| it.sim.copy_tree(Path::new(dir))));
        let quarantined = files.filter(|(path, _)| path.to_string_lossy().contains("-stray"));
        let contents =
            Vec::from_iter(quarantined.filter_map(|(_, file)| Some(file?.written_bytes())));
        let is_kept = |batch: &Bytes| {
            contents.iter().any(|file| file.windows(batch.len()).any(|it| it == batch))
        };
        self.check(
            batches.iter().all(is_kept),
            "the records that the source lacks are in the quarantine",
        )
    }
}
