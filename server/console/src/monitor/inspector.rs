//! Asks several brokers at once, without waiting for those that are down.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use crate::host::Host;
use crate::report::{Answer, Query};
use crate::sync::{self, Lock};

/// How long to wait for other brokers while a page waits.
pub(super) const SHORT_WAIT: Duration = Duration::from_millis(700);
pub(super) const LONG_WAIT: Duration = Duration::from_secs(3);
/// How long to wait for a broker whose last answer was late or an error.
const SUSPECT_WAIT: Duration = Duration::from_millis(100);

/// An answer, or why there is none.
pub(super) type Outcome = Result<Answer, String>;

pub(super) struct Inspector {
    pub(super) host: Arc<dyn Host>,
    state: Arc<Lock<State>>,
}

#[derive(Default)]
struct State {
    suspects: Vec<i32>,
    /// The broker of each running thread.
    asked: Vec<i32>,
}

impl State {
    fn set_suspect(&mut self, node: i32, is_suspect: bool) {
        self.suspects.retain(|it| *it != node);
        self.suspects.extend(is_suspect.then_some(node));
    }
}

impl Inspector {
    pub(super) fn new(host: Arc<dyn Host>) -> Self {
        Self { host, state: Arc::default() }
    }

    /// The outcomes in the order of the queries. This thread asks the broker `local` itself.
    pub(super) fn ask(&self, local: i32, queries: &[(i32, Query)], wait: Duration) -> Vec<Outcome> {
        let (sender, receiver) = mpsc::channel();
        let started = sync::now();
        let mut outcomes: Vec<Outcome> = Vec::new();
        let mut waits = Vec::new();
        for (index, (node, query)) in queries.iter().enumerate() {
            outcomes.push(Err("it does not respond in time".to_owned()));
            let sender = sender.clone();
            let deliver = Box::new(move |outcome| drop(sender.send((index, outcome))));
            waits.push(if *node == local { None } else { self.start(*node, query, wait, deliver) });
        }
        if let Some(index) = queries.iter().position(|it| it.0 == local) {
            outcomes[index] = inspect(&*self.host, local, &queries[index].1);
        }
        while let Some(longest) = waits.iter().flatten().max().copied()
            && let Ok((index, outcome)) =
                receiver.recv_timeout(longest.saturating_sub(started.elapsed()))
        {
            (outcomes[index], waits[index]) = (outcome, None);
        }
        for ((node, _), _) in queries.iter().zip(waits).filter(|it| it.1.is_some()) {
            self.state.lock().set_suspect(*node, true);
        }
        outcomes
    }

    /// Asks on a new thread, and returns how long to wait for it. Threads do not pile up for a broker that hangs.
    fn start(
        &self,
        node: i32,
        query: &Query,
        wait: Duration,
        deliver: Box<dyn FnOnce(Outcome) + Send>,
    ) -> Option<Duration> {
        let mut state = self.state.lock();
        let is_suspect = state.suspects.contains(&node);
        if is_suspect && state.asked.contains(&node) {
            return None;
        }
        let (host, shared, query) =
            (Arc::clone(&self.host), Arc::clone(&self.state), query.clone());
        let work = move || {
            let started = sync::now();
            let outcome = inspect(&*host, node, &query);
            let mut state = shared.lock();
            state.set_suspect(node, outcome.is_err() || started.elapsed() > LONG_WAIT);
            if let Some(index) = state.asked.iter().position(|it| *it == node) {
                state.asked.swap_remove(index);
            }
            drop(state);
            deliver(outcome);
        };
        sync::spawn("console-ask", Box::new(work)).ok()?;
        state.asked.push(node);
        Some(if is_suspect { SUSPECT_WAIT } else { wait })
    }
}

fn inspect(host: &dyn Host, node: i32, query: &Query) -> Outcome {
    host.inspect(node, query).map_err(|error| error.to_string())
}

/// The answers of all brokers that have one.
#[derive(Default)]
pub(crate) struct Answers {
    pub(crate) by_broker: Vec<(i32, Answer)>,
    /// Sentences that say what is missing.
    pub(crate) notices: Vec<String>,
}

impl Answers {
    pub(super) fn add(&mut self, node: i32, outcome: Outcome) {
        match outcome {
            Ok(answer) => {
                if answer.is_truncated {
                    self.notices.push(format!(
                        "Broker {node} has more to report than its limit allows, so some rows are missing."
                    ));
                }
                self.by_broker.push((node, answer));
            }
            Err(reason) => self.notices.push(format!(
                "The figures of broker {node} are missing: {}.",
                reason.trim_end_matches('.')
            )),
        }
    }
}
