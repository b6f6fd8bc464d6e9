//! Carries out one rebalance at a time on a thread of this node, as the user who has started it.
//!
//! If the node stops, the controller completes the moves in progress, no others start, and the throttle stays. The throttle can be
//! recognized in the settings, so that any node or `millrace-tools` can continue or clean up.

use std::sync::Arc;
use std::time::Duration;

use millrace_admin::admin::Admin;
use millrace_admin::error::{AdminError, invalid};
use millrace_admin::rebalance::{Event, Plan, Task, next_steps};
use millrace_client::clock::{sleep, unix_ms};
use millrace_client::error_code::is_retriable;
use millrace_client::request_error::RequestError;
use serde::Serialize;

use crate::call::Call;
use crate::error::{ApiError, sentence};
use crate::host::{self, Host, THIS_BROKER, User};
use crate::sync::{self, Lock, now};

/// How long a run waits for a broker or a controller that does not respond.
const OUTAGE_MAX: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a request waits for the thread to end.
const STOP_WAIT: Duration = Duration::from_secs(20);
const NOTES_MAX: usize = 20;

/// The latest run of this node.
#[derive(Clone, Default)]
pub(crate) struct Rebalancer(Arc<Lock<Option<Run>>>);

#[derive(Clone, Default, Serialize)]
pub(crate) struct Run {
    state: State,
    #[serde(skip)]
    principal: String,
    #[serde(skip)]
    must_stop: bool,
    drain: Option<i32>,
    started_ms: i64,
    ended_ms: Option<i64>,
    moves_done: usize,
    moves_total: usize,
    bytes_done: u64,
    bytes_total: u64,
    /// Warnings, the cause of a failure, and the steps that follow a drain.
    notes: Vec<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    #[default]
    Running,
    Done,
    Cancelled,
    Failed,
}

impl Rebalancer {
    /// Notes can name topics, so only the user who has started the run gets them.
    pub(crate) fn latest(&self, user: &User) -> Option<Run> {
        let mut run = self.0.lock().clone()?;
        if run.principal != user.principal {
            run.notes.clear();
        }
        Some(run)
    }

    pub(crate) fn start(&self, call: &Call<'_>, task: Task, plan: Plan) -> Result<(), ApiError> {
        let mut latest = self.0.lock();
        if latest.as_ref().is_some_and(|it| it.state == State::Running) {
            return Err(ApiError::conflict("A rebalance is already running.")
                .remedy("Wait for it, or cancel it."));
        }
        let (host, user) = (Arc::clone(&call.console.host), call.user.clone());
        *latest = Some(Run {
            principal: user.principal.clone(),
            drain: task.leaving,
            started_ms: unix_ms(),
            moves_total: plan.adopted + plan.moves.len(),
            ..Run::default()
        });
        drop(latest);
        let driver = Driver { rebalancer: self.clone(), host, user, task, is_done: false };
        sync::spawn("console-mover", Box::new(move || driver.run(plan)))
            .map_err(|error| ApiError::unavailable(format!("The rebalance cannot start: {error}.")))
    }

    /// Returns when this node starts no more moves.
    pub(crate) fn stop(&self) -> Result<(), ApiError> {
        self.update(&|run| run.must_stop = true);
        let deadline = now() + STOP_WAIT;
        while self.0.lock().as_ref().is_some_and(|it| it.state == State::Running) {
            if now() > deadline {
                return Err(ApiError::unavailable("The rebalance is still waiting for a broker.")
                    .remedy("Cancel it again."));
            }
            sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    fn update(&self, change: &dyn Fn(&mut Run)) {
        self.0.lock().iter_mut().for_each(change);
    }

    fn note(&self, text: &str) {
        let text = sentence(text);
        self.update(&|run| {
            run.notes.retain(|it| *it != text);
            run.notes.truncate(NOTES_MAX);
            run.notes.push(text.clone());
        });
    }
}

/// The state of the thread. Dropping it ends the run, also after a panic.
struct Driver {
    rebalancer: Rebalancer,
    host: Arc<dyn Host>,
    user: User,
    task: Task,
    is_done: bool,
}

impl Driver {
    fn run(mut self, plan: Plan) {
        tracing::info!(user = ?self.user.principal, moves = plan.moves.len(), "rebalance started");
        let result = self.carry_out(plan);
        self.is_done = result.is_ok();
        match result {
            Ok(()) => tracing::info!("rebalance completed"),
            Err(_) if self.must_stop() => tracing::info!("rebalance cancelled"),
            Err(error) => {
                tracing::warn!(%error, "rebalance stopped (start it again, or cancel it to remove its throttle)");
                self.rebalancer.note(&ApiError::from(error).message);
            }
        }
    }

    /// The console's client does not retry a broker that is down, so this plans again instead.
    fn carry_out(&self, plan: Plan) -> Result<(), AdminError> {
        let admin = &mut Admin::through(host::cluster(&self.host, &self.user), THIS_BROKER);
        let rebalancer = self.rebalancer.clone();
        admin.warn = Box::new(move |text| rebalancer.note(text));
        let (mut first, mut reported) = (Some(plan), now());
        let snapshot = loop {
            self.check_may_continue()?;
            let result =
                first.take().map_or_else(|| self.task.prepare(admin), Ok).and_then(|plan| {
                    self.task.carry_out(admin, plan, &mut |event| {
                        if let Event::Progress(it) = event {
                            reported = now();
                            self.rebalancer.update(&|run| {
                                (run.moves_done, run.moves_total) = (it.moves_done, it.moves_total);
                                (run.bytes_done, run.bytes_total) = (it.bytes_done, it.bytes_total);
                            });
                        }
                        self.check_may_continue()
                    })
                });
            match result {
                Err(AdminError::Request(error))
                    if may_pass(&error) && reported.elapsed() < OUTAGE_MAX =>
                {
                    sleep(RETRY_INTERVAL)
                }
                result => break result?,
            }
        };
        if let Some(id) = self.task.leaving {
            next_steps(id, admin, &snapshot).iter().for_each(|step| self.rebalancer.note(step));
        }
        Ok(())
    }

    fn must_stop(&self) -> bool {
        self.rebalancer.0.lock().as_ref().is_some_and(|it| it.must_stop)
    }

    fn check_may_continue(&self) -> Result<(), AdminError> {
        if self.must_stop() {
            return invalid("the rebalance was cancelled");
        }
        if self.host.is_valid(&self.user) == Ok(false) {
            return invalid("the credentials that started the rebalance have expired or changed");
        }
        Ok(())
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.rebalancer.update(&|run| {
            run.ended_ms = Some(unix_ms());
            run.state = match (self.is_done, run.must_stop) {
                (true, _) => State::Done,
                (false, true) => State::Cancelled,
                (false, false) => State::Failed,
            };
        });
    }
}

fn may_pass(error: &RequestError) -> bool {
    error.is_connection_error()
        || matches!(error, RequestError::TimedOut { .. })
        || error.code().is_some_and(|it| is_retriable(it.code()))
}
