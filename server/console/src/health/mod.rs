//! The health of the cluster as each user may see it. It is checked in the background, and only while somebody asks.

mod sampled;
mod surveyed;
mod verdict;

use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_client::clock::sleep;

pub(crate) use self::verdict::Finding;
use self::verdict::{Grants, Verdict};
use crate::call::Call;
use crate::error::ApiError;
use crate::host::{Operation, Resource, User};
use crate::monitor::Snapshot;
use crate::routes::visible::Visible;
use crate::sync::{self, Lock, now};

const USERS_MAX: usize = 64;
const RUNNING_MAX: usize = 4;
/// How long a request waits for the check that it has started.
const WAIT: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The pause after a check for each topic, partition and group, and for each user. It bounds the share of a core that checks take.
const PAUSE_PER_ITEM: Duration = Duration::from_millis(2);
/// The verdict of a user who has not asked for this long is dropped.
const IDLE_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Health(Lock<Vec<Entry>>);

struct Entry {
    user: User,
    asked: Instant,
    started: Option<Instant>,
    /// When the last check started.
    symptoms: Symptoms,
    /// A running check has the only other reference.
    latest: Arc<Latest>,
}

type Latest = Lock<Option<Arc<Verdict>>>;

/// A change of these is worth an early check.
#[derive(Clone, Copy, Default, PartialEq)]
struct Symptoms {
    reporting_brokers: usize,
    has_offline: bool,
    has_under_replicated: bool,
}

impl Health {
    /// The latest verdict. There is none while the first check is running.
    pub(crate) fn verdict(&self, call: &Call<'_>) -> Result<Option<Arc<Verdict>>, ApiError> {
        let snapshot = call.console.monitor.snapshot()?;
        if let Some(latest) = self.claim_check(call, &snapshot) {
            start_check(call, Grants::of(call, &snapshot)?, latest)?;
            let deadline = now() + WAIT;
            while self.is_checking(&call.user) && now() < deadline {
                sleep(POLL_INTERVAL);
            }
        }
        let verdict = self
            .0
            .lock()
            .iter()
            .find(|it| it.is_of(&call.user))
            .and_then(|it| it.latest.lock().clone());
        if let Some(verdict) = &verdict
            && !verdict.is_still_permitted(call)?
        {
            self.0.lock().retain(|it| !it.is_of(&call.user));
            return Ok(None);
        }
        Ok(verdict)
    }

    fn is_checking(&self, user: &User) -> bool {
        self.0.lock().iter().any(|it| it.is_of(user) && it.is_running())
    }

    /// Returns the place for a new verdict, if one is due.
    fn claim_check(&self, call: &Call<'_>, snapshot: &Snapshot) -> Option<Arc<Latest>> {
        let symptoms = Symptoms {
            reporting_brokers: snapshot.brokers.iter().filter(|it| it.report.is_some()).count(),
            has_offline: snapshot.topics.iter().any(|it| it.offline() > 0),
            has_under_replicated: snapshot.topics.iter().any(|it| it.under_replicated() > 0),
        };
        let items = snapshot
            .topics
            .iter()
            .fold(snapshot.groups.len(), |sum, it| sum + 1 + it.partitions.len());
        let mut entries = self.0.lock();
        entries.retain(|it| it.asked.elapsed() < IDLE_MAX);
        let mut entry = match entries.iter().position(|it| it.is_of(&call.user)) {
            Some(position) => Entry { asked: now(), ..entries.remove(position) },
            None => Entry {
                user: call.user.clone(),
                asked: now(),
                started: None,
                symptoms,
                latest: Arc::default(),
            },
        };
        let mut pause = call.console.settings.sample_interval
            + PAUSE_PER_ITEM * (items * (entries.len() + 1)) as u32;
        let has_changed = symptoms != entry.symptoms;
        // The same number of brokers may have been silent for another reason, such as their start.
        let is_doubtful = symptoms.reporting_brokers < snapshot.brokers.len()
            && entry.started.is_some_and(|it| it.elapsed() >= 2 * pause);
        if has_changed {
            pause /= 4;
        }
        if has_changed || is_doubtful {
            // The next check takes seconds if a broker hangs, and the page must not say "healthy" meanwhile.
            entry.latest.lock().take_if(|it| it.findings.is_empty());
        }
        let is_due = entry.started.is_none_or(|it| it.elapsed() >= pause)
            && !entry.is_running()
            && entries.iter().filter(|it| it.is_running()).count() < RUNNING_MAX;
        if is_due {
            (entry.started, entry.symptoms) = (Some(now()), symptoms);
        }
        let latest = is_due.then(|| Arc::clone(&entry.latest));
        if entries.len() == USERS_MAX
            && let Some(oldest) = entries.iter().position(|it| !it.is_running())
        {
            entries.remove(oldest);
        }
        entries.push(entry);
        latest
    }
}

impl Entry {
    /// Compares all that ACLs depend on.
    fn is_of(&self, user: &User) -> bool {
        self.user.principal == user.principal
            && self.user.name_forms == user.name_forms
            && self.user.address.ip() == user.address.ip()
    }

    fn is_running(&self) -> bool {
        Arc::strong_count(&self.latest) > 1
    }
}

fn start_check(call: &Call<'_>, grants: Grants, latest: Arc<Latest>) -> Result<(), ApiError> {
    let visible = Visible::of(call)?;
    let may_read_settings = call.may(Operation::DescribeConfigs, Resource::Cluster, "")?;
    let (host, monitor) = (Arc::clone(&call.console.host), Arc::clone(&call.console.monitor));
    let user = call.user.clone();
    let work = move || {
        let mut report = surveyed::check(&host, &user, may_read_settings);
        let may_read = |topic: &str| {
            host.permitted(&user, Operation::Read, Resource::Topic, &[topic]) == Ok(vec![true])
        };
        sampled::check(&monitor, &visible, &may_read, &mut report);
        if visible.cluster && !may_read_settings {
            sampled::add_reported_problems(&visible.snapshot, &mut report);
        }
        *latest.lock() = Some(Arc::new(Verdict::new(&report, grants)));
    };
    sync::spawn("console-health", Box::new(work))
        .map_err(|error| ApiError::unavailable(format!("The check cannot start: {error}.")))
}
