//! The checks after the last failure: every replica serves all records, and the store has nothing else.

use std::ops::Range;
use std::rc::Rc;

use millrace_formats::types::{NodeId, Offset};
use millrace_metadata::support::is_tiered;
use millrace_protocol::ErrorCode;
use millrace_store::format::SegmentName;
use millrace_tiering::catalog::SegmentState;

use super::super::clients::Route;
use super::super::{Cluster, RECOVERY_MS_MAX};
use super::expected::ExpectedLog;
use super::readers::{EARLIEST, LATEST};
use super::topics::{Policy, RETENTION_BYTES};
use super::{KEY_PREFIX, TieredRun};

/// After this time, brokers delete objects again and record the end of their deletion.
const GRACE_MS: i64 = 30_000;
/// A check that may fail while the brokers catch up is repeated this often, with these pauses.
const ATTEMPTS: u64 = 40;
const PAUSE_MS: u64 = 300;

impl Cluster {
    pub(super) fn check_settled(&self, run: &Rc<TieredRun>) {
        self.run_until(RECOVERY_MS_MAX, || run.bucket.late_requests.get() == 0);
        let is_idle = || self.clients.running_producers.get() == 0;
        // Jumps of the clocks skip the grace periods. They also expire the records of one topic, which are therefore read first.
        for log in run.logs().into_iter().filter(|log| log.policy == Policy::Time) {
            run.start_client(Rc::clone(run).read_replicas(log));
        }
        self.run_until(RECOVERY_MS_MAX, is_idle);
        run.logs().into_iter().for_each(|log| run.start_client(Rc::clone(run).check_log(log)));
        let has_ended = (0..8 * ATTEMPTS).any(|_| {
            self.set_wall_clocks(run.latest_wall_ms() + GRACE_MS);
            self.run_until(PAUSE_MS, is_idle)
        });
        if !has_ended {
            run.report("the final reads do not end", "");
        }
    }
}

impl TieredRun {
    async fn check_log(self: Rc<Self>, log: Rc<ExpectedLog>) {
        let mut route = Route::default();
        for attempt in 1..=ATTEMPTS {
            self.clients.pause(PAUSE_MS).await;
            match self.check_tiers(&mut route, &log).await {
                Ok(()) => break,
                Err(problem) if attempt == ATTEMPTS => {
                    self.report(format!("{log} does not settle"), problem)
                }
                Err(_) => {}
            }
        }
        self.read_replicas(log).await;
    }

    /// The offsets that the leader has.
    async fn offsets(&self, route: &mut Route, log: &ExpectedLog) -> Option<Range<Offset>> {
        let term = self.term(log.id)?;
        Some(
            self.list_offset(route, log.id, term, EARLIEST).await?
                ..self.list_offset(route, log.id, term, LATEST).await?,
        )
    }

    fn replicas(&self, log: &ExpectedLog) -> Vec<NodeId> {
        self.clients.history.partition(log.id).map(|it| it.replicas).unwrap_or_default()
    }

    /// Whether uploads and both kinds of retention have done all their work.
    async fn check_tiers(&self, route: &mut Route, log: &ExpectedLog) -> Result<(), String> {
        if !self.exists(log)
            || !is_tiered(&self.clients.history.image().configs, &log.policy.topic())
        {
            return self.check_objects(log, Offset::MAX);
        }
        let offsets = self.offsets(route, log).await.ok_or("the leader does not answer")?;
        self.check_objects(log, offsets.start)?;
        let bytes: usize =
            log.batches.borrow().range(offsets.start..).map(|(_, it)| it.bytes.len()).sum();
        let bytes_max = match log.policy {
            Policy::Size => RETENTION_BYTES * 3 / 2,
            Policy::Time => 0,
            // Uploads may be disabled, and local retention pauses for a minute after a change.
            Policy::Switched => return Ok(()),
            _ => usize::MAX,
        };
        if bytes > bytes_max {
            return Err(format!("retention leaves {bytes} bytes at {offsets:?}"));
        }
        match self.replicas(log).into_iter().find(|id| log.local_start(*id) < offsets.end) {
            Some(id) => Err(format!(
                "broker {id} keeps {offsets:?} on its disk from {} on",
                log.local_start(id)
            )),
            None => Ok(()),
        }
    }

    /// The store must have exactly the objects of the finished segments that end after `start`.
    fn check_objects(&self, log: &ExpectedLog, start: Offset) -> Result<(), String> {
        let (topic, objects) = (log.policy.topic(), self.bucket.objects.borrow());
        let recorded = self.uploads.recorded.borrow();
        // An upload that no other one replaces may yet finish, so it stays until the log start passes it.
        let may_be_unfinished = log.policy.is_unclean() || log.policy == Policy::Switched;
        for segment in recorded.values().filter(|it| it.partition == log.id).map(|it| &it.segment) {
            let keys = segment
                .name(log.id, &topic)
                .keys(KEY_PREFIX, &[])
                .expect("nothing overrides them")
                .all();
            let count = keys.iter().filter(|key| objects.contains_key(*key)).count();
            let is_right = match segment.state {
                SegmentState::CopyStarted => segment.end > start && may_be_unfinished,
                SegmentState::CopyFinished => segment.end > start && count == keys.len(),
                SegmentState::DeleteStarted => false,
                SegmentState::DeleteFinished => count == 0,
            };
            if !is_right {
                return Err(format!(
                    "the log starts at {start}, and the store has {count} objects of {}, {segment:?}",
                    segment.id
                ));
            }
        }
        let is_recorded = |key: &str| {
            SegmentName::of_key(KEY_PREFIX, key).is_some_and(|it| recorded.contains_key(&it.id))
        };
        let folder = SegmentName::topic_folder(KEY_PREFIX, &topic, log.id.topic_id);
        let orphan = objects.keys().find(|key| key.starts_with(&folder) && !is_recorded(key));
        orphan.map_or(Ok(()), |key| Err(format!("{key} has no record")))
    }

    async fn read_replicas(self: Rc<Self>, log: Rc<ExpectedLog>) {
        for broker in self.replicas(&log) {
            let (mut route, mut position, mut attempt) = (Route::default(), 0, 0);
            loop {
                let before = position;
                attempt += 1;
                match self.read_rest(&mut route, &log, broker, &mut position).await {
                    Ok(()) => break,
                    Err(_) if position > before => attempt = 0,
                    Err(problem) if attempt == ATTEMPTS => {
                        return self.report(
                            format!("{log} has LOST records in the end"),
                            format!("broker {broker} at {position}: {problem}"),
                        );
                    }
                    Err(_) => self.clients.pause(PAUSE_MS).await,
                }
            }
        }
        if let Some(offset) = log.misjudged_batch() {
            self.report(format!("{log} lists wrong aborted transactions"), offset);
        }
    }

    async fn read_rest(
        &self,
        route: &mut Route,
        log: &ExpectedLog,
        broker: NodeId,
        position: &mut Offset,
    ) -> Result<(), String> {
        let offsets = self.offsets(route, log).await.ok_or("the leader does not answer")?;
        let expected = log.start_max(self.latest_wall_ms())..self.current_end(log);
        if offsets.start > expected.start || offsets.end < expected.end {
            return Err(format!("the leader has {offsets:?} instead of {expected:?}"));
        }
        *position = offsets.start.max(*position);
        while *position < offsets.end {
            *position = match self.read(route, log, broker, *position).await {
                Ok(next) if next > *position => next,
                // A follower may have deleted more than its leader.
                Err(ErrorCode::OffsetOutOfRange) if *position < expected.start => expected.start,
                other => return Err(format!("a fetch in {offsets:?} gives {other:?}")),
            };
        }
        Ok(())
    }
}
