//! What a broker keeps in memory for its mirrors.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use millrace_engine::shard::call::MirrorError;
use millrace_formats::codec::Str;
use millrace_formats::types::{Offset, ShardId, TimestampMs, TopicPartition};
use millrace_io::Env;
use millrace_io::event::{Event, race};
use millrace_metadata::MetadataImage;
use millrace_metadata::configs::ConfigMap;
use millrace_metadata::mirrors::{Mirror, MirroredTopic};

use crate::api::Broker;
use crate::mirror::awaited_end::AwaitedEnd;
use crate::mirror::shard::{Fetchers, TaskGuard};
use crate::mirror::source::SourceView;
use crate::protocol::messages::millrace_mirror::{MirrorComparison, MirrorGroupReport};

/// The mirrors of one shard.
#[derive(Default)]
pub(crate) struct Mirrors {
    pub(super) fetchers: Fetchers,
    /// Only on shard 0.
    pub(super) runners: RefCell<BTreeMap<String, (Rc<Runner>, TaskGuard)>>,
}

impl Mirrors {
    pub(super) fn runner(&self, name: &str) -> Option<Rc<Runner>> {
        self.runners.borrow().get(name).map(|(runner, _)| Rc::clone(runner))
    }
}

/// The reports of groups, by topic.
pub(super) type GroupReports = BTreeMap<String, Vec<MirrorGroupReport>>;

/// One mirror with one version of its settings.
#[derive(Default)]
pub(super) struct Runner {
    pub name: String,
    pub source_id: String,
    pub values: ConfigMap,
    /// The leaders of the mirrored topics in the source.
    pub view: RefCell<Rc<SourceView>>,
    pub surveys: Cell<i64>,
    pub problems: RefCell<Vec<String>>,
    pub lags: RefCell<BTreeMap<TopicPartition, Lag>>,
    pub groups: RefCell<GroupReports>,
    /// By group and topic: a hash of the source's offsets when this cluster last had the same ones.
    pub agreed: RefCell<BTreeMap<(String, String), u64>>,
    /// Whether the next survey ends with a comparison.
    pub is_comparison_due: Cell<bool>,
    pub comparison: RefCell<Option<MirrorComparison>>,
    /// Why partitions do not complete a cut or a stop.
    pub obstacles: RefCell<BTreeMap<TopicPartition, MirrorError>>,
    /// Where each partition is fetched, or would be. It may have moved since.
    pub shards: RefCell<BTreeMap<TopicPartition, ShardId>>,
    pub reassign: Event,
    pub inspect: Event,
    pub find_leaders: Event,
    pub survey: Event,
}

impl Runner {
    pub fn new(mirror: Mirror<'_>) -> Self {
        let (name, source_id) = (mirror.name.to_owned(), mirror.source_id().to_owned());
        Self { name, source_id, values: mirror.settings(), ..Self::default() }
    }

    /// The shard that has the fetcher of a partition, or would get it.
    pub fn shard_of(&self, broker: &Broker, id: TopicPartition) -> ShardId {
        self.shards.borrow().get(&id).copied().unwrap_or_else(|| broker.client.owner(id))
    }

    /// Logs the first problem if it is new.
    pub fn set_problems(&self, problems: Vec<String>) {
        match (problems.first(), self.problems.borrow().first()) {
            (Some(problem), None) => {
                tracing::warn!(mirror = self.name, ?problem, "a mirror has a problem: trying again")
            }
            (None, Some(_)) => tracing::info!(mirror = self.name, "the mirror works again"),
            _ => {}
        }
        self.problems.replace(problems);
    }
}

/// Where both logs began. The copy is read first, so that a deletion in between does not look like records that it lacks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Starts {
    pub copy: Offset,
    pub source: Offset,
}

/// How far a partition was behind when the source last answered.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Lag {
    pub source_end: Offset,
    /// They are only read for a comparison.
    pub starts: Option<Starts>,
    pub offsets: i64,
    /// Whether that was in the last survey.
    pub is_current: bool,
    /// The copy has all records that the source had at this time.
    pub complete_ms: TimestampMs,
    /// From this time on, the next survey is overdue.
    pub overdue_ms: TimestampMs,
    awaited: AwaitedEnd,
}

impl Lag {
    pub fn update(&mut self, source_end: Offset, copied: Offset, asked_ms: TimestampMs) {
        (self.source_end, self.offsets, self.is_current) =
            (source_end, (source_end - copied).max(0), true);
        self.complete_ms = self.awaited.update(source_end, asked_ms, copied).max(self.complete_ms);
    }
}

/// The topics whose source may have further records.
pub(super) fn open_topics<'a>(
    image: &'a MetadataImage,
    mirror: &'a str,
) -> impl Iterator<Item = MirroredTopic<'a>> {
    MirroredTopic::of_mirror(&image.configs, mirror).filter(|it| it.state().has_source())
}

/// The open topics that the source has deleted or created anew.
pub(super) fn broken_topics(image: &MetadataImage, mirror: &str, view: &SourceView) -> Vec<Str> {
    let links = open_topics(image, mirror);
    let broken = links.filter(|it| view.break_of(it.name, it.source_id()).is_some());
    broken.map(|it| it.name.into()).collect()
}

pub(super) async fn sleep(env: &Env, ms: u64) {
    env.sleep_until(env.now().plus_ms(ms)).await;
}

/// Waits for a time or an event, and returns whether it was the event.
pub(super) async fn is_raised_within(env: &Env, event: &Event, ms: u64) -> bool {
    let mut is_raised = false;
    let raised = async {
        event.wait().await;
        is_raised = true;
    };
    race(raised, sleep(env, ms)).await;
    is_raised
}
