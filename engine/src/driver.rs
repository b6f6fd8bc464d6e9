//! Runs a shard's event loop and executes its effects.

mod departure;
mod handover;
mod router;

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use futures_lite::future;
use millrace_base::inject_fault;
use millrace_base::limits::{EARLY_SUBMISSION_ACKS_MIN, FULL_DISK_RETRY_MS, ITERATION_CALLS_MAX};
use millrace_formats::types::{Nanos, ShardId};
use millrace_io::Env;
use millrace_io::event::Slot;
use millrace_io::memory::lending::Allowance;
use millrace_io::shard_queue::ShardQueueReceiver;
use millrace_io::shortage::remedy_for;
use millrace_metadata::controller::call::ReportOfflineLogDirs;

use self::handover::Handover;
use self::router::Route;
use crate::background_turns::BackgroundTurn;
use crate::disk_health::DiskMonitor;
use crate::log_dir_move;
use crate::partition::append::Clock;
use crate::prefault::Prefaulter;
use crate::replica_repair::ReplicaRepair;
use crate::rpc::{Message, ShardClient};
use crate::shard::call::{ApplyMetadata, Call, Caller, Reply};
use crate::shard::event::{Commit, Effect, Event, Job};
use crate::shard::housekeeping::NamedOffset;
use crate::shard::{BackgroundWork, Shard};
use crate::storage::Storage;
use crate::storage::scheduler::run_jobs::{QueuedJob, RunningJobGuard};
use crate::subscriptions::Publisher;

/// Creates the server's task on a shard.
pub type ServerTask = Box<dyn FnOnce(ShardClient) -> Pin<Box<dyn Future<Output = ()>>>>;

/// The state of a shard after it has stopped.
#[derive(Debug, Default)]
pub struct ShardShutdown {
    /// The shard.
    pub shard: ShardId,
    /// Whether the segments hold the whole content of every partition.
    pub is_clean: bool,
    /// The log end offset of each partition.
    pub end_offsets: Vec<NamedOffset>,
    /// The high watermark of each partition.
    pub high_watermarks: Vec<NamedOffset>,
    /// The log start offsets that differ from the base offset of the first segment.
    pub log_start_offsets: Vec<NamedOffset>,
    /// For compacted logs, the offset up to which each is clean.
    pub clean_offsets: Vec<NamedOffset>,
}

/// The entry for the task that writes to the write-ahead log, or `None` to end that task. A shard has one at a time.
type NextCommit = Slot<Option<(Commit, RunningJobGuard)>>;

async fn write_commits(next: Rc<NextCommit>, storage: Storage, client: ShardClient) {
    while let Some((commit, _running)) = next.take().await {
        client.push(Event::Committed(storage.commit(commit).await));
    }
}

/// A shard with its queues and its storage.
pub struct Driver {
    env: Env,
    shard: Box<Shard>,
    client: ShardClient,
    storage: Storage,
    disks: DiskMonitor,
    turns: [(BackgroundWork, BackgroundTurn); 2],
    prefaulter: Prefaulter,
    publisher: Publisher,
    receivers: Vec<ShardQueueReceiver<Message>>,
    effects: Vec<Effect>,
    commits: Rc<NextCommit>,
    tail_memory: Allowance,
    handover: Handover,
    /// The task that repairs corrupt segments has a clone while it runs.
    repairs: Rc<()>,
    /// Whether the files of the partitions are complete. From then on, only the commits of other shards are served.
    is_sealed: bool,
}

impl Driver {
    /// A driver for a shard that receives messages from other shards through `receivers`. `client` knows the log
    /// directories already.
    #[must_use]
    pub fn new(
        mut shard: Shard,
        client: ShardClient,
        storage: Storage,
        receivers: Vec<ShardQueueReceiver<Message>>,
    ) -> Self {
        let env = client.env().clone();
        let lenders = &client.signals().lenders;
        let tail_memory = lenders.tails.allowance(shard.memory_limit(), client.shards());
        storage.share_memory(lenders, client.shards());
        let log_dir = client.log_dirs().index_for_shard(client.shard());
        let disks = DiskMonitor::new(client.signals().disks.clone(), log_dir);
        let (signals, log_dirs) = (client.signals(), client.log_dirs());
        let peers = || (0..client.shards()).filter(|it| log_dirs.index_for_shard(*it) == log_dir);
        let turns = [
            (BackgroundWork::Cleaning, &signals.cleanings),
            (BackgroundWork::Scrub, &signals.scrubs),
        ];
        let turns = turns
            .map(|(work, all)| (work, all.of_shard(client.shard(), log_dir, peers().collect())));
        storage.share_cleaner_rate(signals.cleanings.running());
        storage.share_decompression(&signals.decompression);
        storage.share_disk(&signals.disk_queues[log_dir], peers().count());
        storage.show_writes(&signals.write_progress[usize::from(client.shard())]);
        let prefaulter = Prefaulter::default();
        shard.set_follower_fetches(client.signals().follower_fetches.clone());
        Self {
            publisher: Publisher::new(client.shard(), client.shards()),
            env,
            shard: Box::new(shard),
            client,
            storage,
            disks,
            turns,
            prefaulter,
            receivers,
            effects: Vec::new(),
            commits: Rc::default(),
            tail_memory,
            handover: Handover::default(),
            repairs: Rc::default(),
            is_sealed: false,
        }
    }

    /// Runs the shard until the broker shuts down and everything has been written to disk. Starts `serve` once the
    /// broker is registered.
    pub async fn run(self, serve: Option<ServerTask>) -> ShardShutdown {
        // In the caller's task, each wake-up would pass through all futures that have started the shard.
        let ended = Rc::new(Slot::default());
        self.env.clone().spawn(self.run_task(serve, Rc::clone(&ended)));
        ended.take().await
    }

    async fn run_task(mut self, mut serve: Option<ServerTask>, ended: Rc<Slot<ShardShutdown>>) {
        let env = self.env.clone();
        env.spawn(write_commits(
            Rc::clone(&self.commits),
            self.storage.clone(),
            self.client.clone(),
        ));
        // The deadline rarely changes, so its timer outlasts an iteration.
        let (mut timer, mut armed) = (pin!(env.sleep_until(Nanos::NEVER)), None);
        while !self.client.is_stopping() {
            let has_more = self.run_iteration();
            self.prefaulter.refill(&self.env, self.shard.tail_bytes());
            self.start_repairs();
            if self.client.may_serve()
                && let Some(serve) = serve.take()
            {
                self.env.spawn(serve(self.client.clone()));
            }
            if has_more {
                // Let jobs and connections run, and the receivers of full queues.
                future::yield_now().await;
                continue;
            }
            let deadline = self.shard.next_deadline();
            let mut is_armed = armed == Some(deadline) && deadline > self.shard.last_iteration();
            if !is_armed {
                timer.set(env.sleep_until(deadline));
                armed = None;
            }
            let due = poll_fn(|cx| {
                if std::mem::take(&mut is_armed) {
                    return Poll::Pending;
                }
                let poll = timer.as_mut().poll(cx);
                armed = poll.is_pending().then_some(deadline);
                poll
            });
            self.client.lend(self.shard);
            future::or(env.notified(), due).await;
            self.shard = self.client.take_back();
        }
        timer.set(env.sleep_until(Nanos::NEVER));
        ended.put(self.shut_down().await);
    }

    async fn shut_down(mut self) -> ShardShutdown {
        self.stop().await;
        self.serve_guests().await;
        self.shard.prepare_to_close_wal(self.now(), &mut self.effects);
        self.drain().await;
        self.commits.put(None);
        if !inject_fault!(KeepWalAfterShutdown) {
            self.storage.erase_wal(&self.shard.close_wal()).await;
        }
        self.storage.remove_all_spares().await;
        self.client.signals().activity.set_awaited_jobs(self.client.shard(), None);
        ShardShutdown {
            shard: self.client.shard(),
            is_clean: self.shard.is_clean() && !self.storage.has_sealed_old_bytes(),
            end_offsets: self.shard.log_end_offsets(),
            high_watermarks: self.shard.high_watermarks(),
            log_start_offsets: self.shard.log_start_offsets(),
            clean_offsets: self.shard.clean_offsets(),
        }
    }

    fn start_repairs(&self) {
        if self.storage.has_new_corruption()
            && Rc::strong_count(&self.repairs) == 1
            && let Some(task) =
                ReplicaRepair::new(&self.storage, &self.client, self.shard.node_id())
        {
            let running = Rc::clone(&self.repairs);
            self.env.spawn(async move {
                Box::pin(task.run()).await;
                drop(running);
            });
        }
    }

    fn now(&self) -> Clock {
        Clock { monotonic: self.env.now(), wall_ms: self.env.wall_ms() }
    }

    /// Runs one event-loop iteration. Returns whether there may be more to do right away.
    fn run_iteration(&mut self) -> bool {
        // Other shards start on their calls while this one processes its own.
        self.client.flush_queues();
        self.client.signals().activity.set_writing_wal(self.client.shard(), false);
        let now = self.now();
        let mut taken = 0;
        while taken < ITERATION_CALLS_MAX.get()
            && let Some(event) = self.client.pop()
        {
            self.deliver(now, event);
            taken += 1;
        }
        if !self.env.delays_messages() && !self.receivers.iter().all(ShardQueueReceiver::is_empty) {
            taken += self.receive_messages(now);
        }
        self.client.wake_up().poll();
        if let Some(failure) = self.disks.take_remote_failure() {
            self.shard.on_event(now, Event::JobFailed(failure), &mut self.effects);
        }
        self.report_offline_log_dirs();
        if let Some(bytes) = self.disks.take_free_bytes() {
            self.shard.on_event(now, Event::FreeSpace(bytes), &mut self.effects);
        }
        if let Some(is_own) = self.disks.take_full() {
            self.storage.note_disk_full();
            self.shard.on_event(now, Event::DiskFull { is_own }, &mut self.effects);
        }
        if self.shard.next_deadline() <= now.monotonic {
            self.deliver(now, Event::Tick);
            taken += 1;
        }
        self.take_turns(now);
        // Processing the events took time.
        let end = if taken > 0 { Clock { monotonic: self.env.now(), ..now } } else { now };
        self.balance_memory();
        self.shard.end_iteration(end, &mut self.effects);
        self.shard.schedule(now);
        let readiness = &self.client.signals().readiness;
        readiness.set(
            self.client.shard(),
            self.shard.unserved_partitions(),
            self.env.shortages().is_stalled(),
        );
        let activity = &self.client.signals().activity;
        activity.set_writing_wal(self.client.shard(), self.shard.is_writing_wal());
        self.storage.set_reads_give_way(!self.shard.commits_only_share_state());
        self.publish();
        self.execute_effects();
        let has_more = self.continue_handover(end);
        let is_full = self.client.flush_queues();
        taken >= ITERATION_CALLS_MAX.get() || is_full || has_more
    }

    #[inline]
    fn publish(&mut self) {
        if self.shard.has_log_changes() {
            self.publisher
                .publish(&mut self.shard, &mut |to, notice| self.client.send_notice(to, notice));
        }
    }

    /// Processes messages of other shards, and returns their number.
    fn receive_messages(&mut self, now: Clock) -> usize {
        let (receivers, mut taken) = (std::mem::take(&mut self.receivers), 0);
        for receiver in &receivers {
            for message in receiver.drain(ITERATION_CALLS_MAX.get()) {
                taken += 1;
                let is_forwarded = matches!(message, Message::Forwarded(..));
                match self.client.receive(message) {
                    Some(Event::Call(caller, call)) if is_forwarded => {
                        self.route(now, caller, call, Route::Forwarded);
                    }
                    Some(event) => self.deliver(now, event),
                    None => {}
                }
            }
        }
        self.receivers = receivers;
        taken
    }

    /// Passes on the turns whose work has ended, and starts the work whose turn has come.
    fn take_turns(&mut self, now: Clock) {
        for &mut (work, ref mut turn) in &mut self.turns {
            while !self.is_sealed && !self.shard.is_running(work) {
                if turn.is_held() {
                    turn.end(self.shard.turns_max(work));
                }
                if !self.shard.wants_turn(work) || !turn.try_begin(self.shard.turns_max(work)) {
                    break;
                }
                self.shard.use_turn(work, now, &mut self.effects);
            }
        }
        let cleanings = self.client.signals().cleanings.running();
        self.shard.set_running_cleanings(cleanings.load(Ordering::Relaxed));
    }

    fn deliver(&mut self, now: Clock, event: Event) {
        match event {
            Event::Call(caller, call) => self.route(now, caller, call, Route::From(caller.shard)),
            Event::Tick if self.is_sealed => {}
            Event::Sent { id, result } => self.on_markers_sent(now, id, result),
            event => self.shard.on_event(now, event, &mut self.effects),
        }
    }

    /// Processes a call whose partitions are on this shard, or nowhere in its log directory.
    #[inline]
    fn call_shard(&mut self, now: Clock, caller: Caller, call: Call) {
        match call {
            Call::Handover(call) => return self.on_handover_call(now, caller, *call),
            Call::Append(ref append) => self.env.spend_on_batches(append.items.len()),
            _ => {}
        }
        self.shard.on_event(now, Event::Call(caller, call), &mut self.effects);
    }

    /// On the controller's shard: removes log directories that have failed from the broker's registration.
    fn report_offline_log_dirs(&mut self) {
        if !self.shard.hosts_controller() || !self.client.may_serve() {
            return;
        }
        let Some(failed) = self.disks.take_newly_failed() else { return };
        let log_dirs = self.client.log_dirs();
        let ids = failed.into_iter().filter_map(|index| log_dirs.id(index)).collect();
        let call = ReportOfflineLogDirs { broker_id: self.shard.node_id(), log_dirs: ids };
        let client = self.client.clone();
        self.env.spawn(async move {
            // The controller refuses calls while the disk is full.
            while client.call_controller(call.clone()).await.is_err()
                && !client.is_stopping()
                && !client.signals().disks.has_lost_metadata()
            {
                let env = client.env();
                env.sleep_until(env.now().plus_ms(FULL_DISK_RETRY_MS)).await;
            }
        });
    }

    /// Borrows memory from other shards, or returns it.
    fn balance_memory(&mut self) {
        if self.client.shards() > 1 {
            let (wanted, used) = (self.shard.wanted_memory(), self.shard.tail_bytes());
            self.shard.set_memory_limit(self.tail_memory.adjust(wanted, used));
            self.storage.return_memory();
        }
    }

    /// Acknowledgements come last, so that the disk works on the next commit while their responses are encoded and sent.
    fn execute_effects(&mut self) {
        if self.effects.len() <= 1 {
            return self.effects.pop().map_or((), |only| self.execute(only));
        }
        let mut effects = std::mem::take(&mut self.effects);
        let writes_only_segments = effects.len() > EARLY_SUBMISSION_ACKS_MIN
            && effects.iter().any(|effect| matches!(effect, Effect::Run(Job::Flush { .. })))
            && !effects.iter().any(|effect| matches!(effect, Effect::Run(Job::Commit(_))));
        let is_ack = |effect: &Effect| matches!(effect, Effect::Reply(_, Reply::Append(_)));
        effects.extract_if(.., |effect| !is_ack(effect)).for_each(|effect| self.execute(effect));
        if writes_only_segments && effects.len() >= EARLY_SUBMISSION_ACKS_MIN {
            self.env.submit_early();
        }
        effects.drain(..).for_each(|effect| self.execute(effect));
        effects.shrink_to(ITERATION_CALLS_MAX.get());
        self.effects = effects;
    }

    fn spawn_job(
        &mut self,
        job: Job,
        run: impl AsyncFnOnce(&Storage, QueuedJob, &dyn Fn(Event)) + 'static,
    ) {
        let (storage, client) = (self.storage.clone(), self.client.clone());
        let now = self.shard.last_iteration();
        let measured = job.allocated_bytes().and_then(|it| self.disks.note_allocation(now, it));
        let queued = storage.enqueue(job);
        self.env.spawn(async move {
            run(&storage, queued, &|event| client.push(event)).await;
            // The writes report a disk that fails.
            if let Some(log_dir) = measured
                && let Ok(bytes) = client.env().free_bytes(storage.log_dir()).await
            {
                client.signals().disks.set_free_bytes(log_dir, bytes);
            }
        });
    }

    fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::Reply(caller, Reply::GetStats(mut stats)) => {
                (stats.read_cache_bytes, stats.read_cache_loaded_bytes) =
                    self.storage.read_cache_bytes();
                stats.memory.indexes += self.storage.cached_index_bytes();
                stats.corrupt_ranges = self.storage.corrupt_ranges();
                stats.resource_waits = self.env.shortages().waits();
                (stats.wake_ups, stats.system_calls) = self.env.sleeps_and_system_calls();
                stats.cross_shard_messages = self.client.stats().cross_shard_messages;
                stats.moves =
                    self.client.signals().loads.stats(self.client.shard(), self.env.now());
                stats.wal_bytes = self.storage.wal_bytes();
                stats.segment_bytes = self.storage.segment_bytes();
                stats.recycled_segments = self.storage.recycled_segments();
                self.client.reply(caller, Reply::GetStats(stats));
            }
            Effect::Reply(caller, reply) => self.client.reply(caller, reply),
            Effect::Tell(shard, message) => self.client.tell(shard, message),
            Effect::ApplyImage(image) => self.client.set_image(image),
            Effect::ReturnableSpace(bytes) => self.disks.report_returnable(bytes),
            Effect::DiskFull => self.disks.report_full(),
            Effect::PrioritizeOpen(dir) => self.storage.prioritize_open(&dir),
            Effect::Cache(range) => {
                let active = self.client.signals().loads.active_shards();
                self.storage.cache_written(*range, usize::from(self.client.shards()) / active);
            }
            Effect::MovePartition(started) => {
                let (storage, client) = (self.storage.clone(), self.client.clone());
                self.env.spawn(log_dir_move::run(storage, client, *started));
            }
            Effect::LogDirOffline(failure) => {
                let log_dir = self.storage.log_dir().display();
                let remedy = remedy_for(&failure.reason);
                tracing::error!(%failure, %log_dir, "THE LOG DIRECTORY IS OFFLINE: writes to its partitions \
                    fail, and to all partitions if it holds the metadata log; {remedy}, then restart \
                    the broker");
                self.disks.report_failure();
            }
            Effect::Run(Job::Commit(commit)) => {
                self.commits.put(Some((commit, self.storage.track_running())))
            }
            Effect::Run(job @ Job::Flush { truncate_to_content: false, .. }) => {
                self.spawn_job(job, Storage::run_queued);
            }
            Effect::Run(job) => self.spawn_job(job, Storage::run_compactly),
            Effect::Serve(reply, call) => self.client.queue_server_call(reply, call),
            Effect::Send { id, markers } => self.client.queue_markers(id, markers),
            // Kafka's controllers write such a record twice a second. Only the heartbeats of this shard report its offset.
            Effect::PublishMetadata(update) if update.only_advances(&self.client.image()) => {
                self.client.set_image(update.image);
                self.client.push(Event::MetadataApplied);
            }
            Effect::PublishMetadata(update) => {
                let client = self.client.clone();
                self.env.spawn(async move {
                    let calls: Vec<_> = (0..client.shards())
                        .map(|shard| client.call(shard, ApplyMetadata(update.clone())))
                        .collect();
                    for call in calls {
                        call.await;
                    }
                    client.push(Event::MetadataApplied);
                });
            }
        }
    }

    /// Makes all accepted appends durable, then completes the files of every partition.
    async fn stop(&mut self) {
        // Running calls can cause more writes: deleting a topic writes tombstones for its group offsets.
        const ROUNDS_MAX: usize = 8;
        while self.client.signals().loads.expects_partitions(self.client.shard()) {
            match self.run_iteration() {
                true => future::yield_now().await,
                false => {
                    future::or(self.env.notified(), self.env.sleep_until(self.env.now().plus_ms(1)))
                        .await
                }
            }
        }
        self.shard.close();
        self.end_handover(self.now());
        self.storage.prepare_stop();
        self.drain().await;
        for _ in 0..ROUNDS_MAX {
            let now = self.now();
            self.shard.flush_all(&mut self.effects);
            self.shard.end_iteration(now, &mut self.effects);
            self.drain().await;
            self.shard.seal_all(&mut self.effects);
            self.shard.save_metadata(now, &mut self.effects);
            self.drain().await;
            if self.shard.is_clean() {
                return;
            }
        }
    }

    /// Keeps the write-ahead log open until the other shards of the log directory have stopped.
    async fn serve_guests(&mut self) {
        self.is_sealed = true;
        let (client, log_dirs) = (self.client.clone(), self.client.log_dirs());
        let guests: Vec<_> = log_dirs.guests_of(client.shard(), client.shards()).collect();
        let has_stopped = |guest: &ShardId| client.signals().activity.has_stopped(*guest);
        self.drain_until(|| guests.iter().all(has_stopped)).await;
    }

    /// Runs iterations until the shard waits for no job. Jobs that wait for a deadline (deletions) do not count.
    async fn drain(&mut self) {
        self.drain_until(|| true).await;
    }

    /// The same, and until an iteration has followed `is_done`.
    async fn drain_until(&mut self, is_done: impl Fn() -> bool) {
        loop {
            let was_done = is_done();
            let has_more = self.run_iteration();
            let jobs = self.storage.running_jobs();
            self.client.signals().activity.set_awaited_jobs(self.client.shard(), Some(jobs));
            if was_done && jobs == 0 && !self.shard.is_busy() {
                return;
            }
            if has_more {
                future::yield_now().await;
            } else {
                self.env.notified().await;
            }
        }
    }
}
