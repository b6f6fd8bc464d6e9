//! Asks the source for its leaders and ends, and copies its topics, settings, ACLs and group offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use millrace_client::partition::NamedPartition;
use millrace_io::event::race;
use millrace_metadata::controller::mirror_change::{ChangeMirror, ChangedTopic};
use millrace_metadata::controller::topic_name::CONSUMER_OFFSETS;
use millrace_metadata::mirrors::{Mirror, MirrorState, MirroredTopic};

use super::changes::{in_parts, message, submit};
use super::state::{Runner, is_raised_within, sleep};
use super::{groups, led};
use crate::api::Broker;
use crate::mirror::settings::MirrorSettings;
use crate::mirror::source::{LATEST, Source, SourceView};
use crate::mirror::{selection, topics};
use crate::protocol::ErrorCode;

const SETTINGS_RETRY_MS: u64 = 5_000;
const LEADERS_INTERVAL_MS: u64 = 500;
/// A broker of the source that takes longer for its metadata is probably gone.
const SILENCE_MS: u64 = 5_000;
/// Topics and ACLs change rarely, and their responses are large.
const SURVEYS_PER_COMPARISON: i64 = 6;
const PROBLEMS_MAX: usize = 20;

/// Waits until the settings can be used. A file that they name may be missing on this broker.
pub(super) async fn open(broker: &Broker, runner: &Runner) -> Source {
    loop {
        match source_with(broker, runner.values.clone(), Some(&runner.source_id)).await {
            Ok(source) => return source,
            Err(error) => runner.set_problems(vec![format!(
                "cannot use the settings, which --alter replaces: {error}"
            )]),
        }
        sleep(broker.client.env(), SETTINGS_RETRY_MS).await;
    }
}

pub(super) async fn source_with(
    broker: &Broker,
    values: BTreeMap<String, String>,
    cluster_id: Option<&str>,
) -> Result<Source, String> {
    let (env, dir) = (broker.client.env(), broker.config.millrace.mirror_files_dir.clone());
    let settings = MirrorSettings::load(env, values, dir).await?;
    if settings.copies_acls && broker.authorizer.is_none() {
        return Err("mirror.acls.enable needs authorizer.class.name in this cluster".to_owned());
    }
    Ok(Source::new(env, settings, cluster_id))
}

/// How long after a survey the next one should have ended.
fn overdue_ms(source: &Source) -> u64 {
    source.settings.refresh_ms + SILENCE_MS
}

/// Finds the leaders whenever a fetcher lacks one, and while a survey waits for a silent broker.
pub(super) async fn watch_leaders(broker: &Broker, runner: &Runner, source: &Source) {
    let (env, mut timeout_ms) = (broker.client.env(), SILENCE_MS);
    loop {
        let surveys = runner.surveys.get();
        if !is_raised_within(env, &runner.find_leaders, overdue_ms(source)).await
            && surveys < runner.surveys.get()
        {
            continue;
        }
        let give_up = async {
            sleep(env, timeout_ms).await;
            source.prefer_next_broker();
            runner.find_leaders.raise();
            // All brokers of the source may be this slow.
            timeout_ms.saturating_mul(2)
        };
        let find = async {
            // The next survey reports an error.
            drop(find_leaders(broker, runner, source).await);
            SILENCE_MS
        };
        timeout_ms = race(find, give_up).await;
        sleep(env, LEADERS_INTERVAL_MS).await;
    }
}

async fn find_leaders(
    broker: &Broker,
    runner: &Runner,
    source: &Source,
) -> Result<Rc<SourceView>, String> {
    let image = broker.image();
    let names =
        Vec::from_iter(MirroredTopic::of_mirror(&image.configs, &runner.name).map(|it| it.name));
    let view = Rc::new(source.view(Some(&names)).await?);
    // Epochs go back if that broker is isolated, but also after a restore of the source.
    let outdated = view.outdated_by(&runner.view.borrow());
    if source.confirms_leaders(&view, &outdated).await {
        runner.view.replace(view);
    }
    runner.reassign.raise();
    Ok(Rc::clone(&runner.view.borrow()))
}

pub(super) async fn run(broker: &Rc<Broker>, runner: &Runner, source: &Source) {
    let (mut is_requested, mut of_topics) = (false, Vec::new());
    loop {
        let mut problems = match find_leaders(broker, runner, source).await {
            Ok(view) => {
                measure_lags(broker, runner, source, &view).await;
                if is_requested || runner.surveys.get() % SURVEYS_PER_COMPARISON == 0 {
                    of_topics = Box::pin(follow(broker, runner, source))
                        .await
                        .unwrap_or_else(|error| vec![error]);
                }
                [of_topics.clone(), Box::pin(groups::copy(broker, runner, source, &view)).await]
                    .concat()
            }
            Err(error) => {
                runner.lags.borrow_mut().values_mut().for_each(|lag| lag.is_current = false);
                vec![error]
            }
        };
        problems.truncate(if needs_source(broker, runner) { PROBLEMS_MAX } else { 0 });
        runner.set_problems(problems);
        runner.surveys.update(|count| count + 1);
        runner.inspect.raise();
        is_requested =
            is_raised_within(broker.client.env(), &runner.survey, source.settings.refresh_ms).await;
    }
}

/// After a switch, the source may be shut down.
fn needs_source(broker: &Broker, runner: &Runner) -> bool {
    let image = broker.image();
    MirroredTopic::of_mirror(&image.configs, &runner.name)
        .any(|it| it.state() != MirrorState::Stopped)
}

async fn measure_lags(broker: &Rc<Broker>, runner: &Runner, source: &Source, view: &SourceView) {
    let (image, asked_ms) = (broker.image(), broker.client.env().wall_ms());
    let mut led = led::partitions(broker, &image, &runner.name);
    led.retain(|it| view.break_of(it.link.name, it.link.source_id()).is_none());
    let named = |it: &led::Led<'_>| NamedPartition::new(it.link.name, it.id.partition);
    let ends = source.offsets(view, led.iter().map(named).collect(), LATEST).await;
    let logs = led::inspect(broker, &runner.name, led).await;
    let mut lags = runner.lags.borrow_mut();
    lags.retain(|id, lag| {
        lag.is_current = false;
        image.topics.partition(*id).is_some()
    });
    for (partition, log, _) in logs {
        if let Some(Ok(end)) = ends.get(&named(&partition)) {
            let lag = lags.entry(partition.id).or_default();
            lag.update(*end, partition.copied(&log), asked_ms);
            lag.overdue_ms = asked_ms.saturating_add_unsigned(overdue_ms(source));
        }
    }
}

/// The running broker with the lowest id copies topics and ACLs. Returns the problems of single topics.
async fn follow(broker: &Broker, runner: &Runner, source: &Source) -> Result<Vec<String>, String> {
    let (image, name) = (broker.image(), runner.name.as_str());
    let is_first = image.cluster.active_brokers().all(|it| it.id >= broker.node_id());
    let Some(mirror) = Mirror::named(&image.configs, name).filter(|_| is_first) else {
        return Ok(Vec::new());
    };
    let links =
        || MirroredTopic::of_mirror(&image.configs, name).filter(|it| it.state().has_source());
    if !mirror.adds_topics() && links().next().is_none() {
        return Ok(Vec::new());
    }
    let view = source.view(None).await?;
    let intact = links().filter(|it| {
        view.topics.contains_key(it.name) && view.break_of(it.name, it.source_id()).is_none()
    });
    let (mut names, mut problems) = (BTreeSet::from_iter(intact.map(|it| it.name)), Vec::new());
    let mut coordinators =
        view.topics.get(CONSUMER_OFFSETS).into_iter().flat_map(|it| &it.partitions);
    if coordinators.any(|it| it.leader_id < 0) {
        problems.push(format!(
            "groups may be missing: a partition of {CONSUMER_OFFSETS} has no leader in the source"
        ));
    }
    let is_paused = !mirror.adds_topics() && links().any(|it| it.state() == MirrorState::Paused);
    for pattern in mirror.patterns().filter(|_| !is_paused) {
        let pattern = selection::compile(&source.env, pattern).await?;
        for topic in topics::select(source, &view, &pattern).await? {
            let is_new = image.topics.id_of(topic).is_none();
            if is_new && !mirror.adds_topics() {
                problems.push(format!("cannot mirror topic {topic}: new topics are paused, so run --resume without --topics"));
            } else if is_new {
                names.insert(topic);
            } else if MirroredTopic::named(&image.configs, topic)
                .is_none_or(|it| it.mirror() != name)
            {
                problems.push(format!("cannot mirror topic {topic}: both clusters have it, so delete one, or add it to mirror.topics.exclude"));
            }
        }
    }
    let mut found = topics::compare(source, &view, &image, &Vec::from_iter(names)).await?;
    found.topics.retain(|topic| {
        let has_all = image
            .topics
            .by_id(topic.id)
            .is_some_and(|it| it.partition(topic.partition_count - 1).is_some());
        !has_all || !topic.settings.is_empty()
    });
    problems.append(&mut found.problems);
    problems.extend(change_topics(broker, name, found.topics).await);
    if source.settings.copies_acls {
        let acls = topics::acls(source, &broker.image(), name).await?;
        let copied = submit(
            broker,
            ChangeMirror { acls, ..ChangeMirror::new(ChangeMirror::COPY_ACLS, name) },
        )
        .await;
        problems
            .extend(copied.err().map(|error| format!("cannot copy the ACLs: {}", message(error))));
    }
    Ok(problems)
}

/// A topic that the controller refuses does not hold up the others.
async fn change_topics(broker: &Broker, mirror: &str, topics: Vec<ChangedTopic>) -> Vec<String> {
    let mut problems = Vec::new();
    for part in in_parts(ChangeMirror::FOLLOW, mirror, topics) {
        match submit(broker, part.clone()).await {
            Ok(()) => {}
            Err(error) if error.code != ErrorCode::InvalidRequest.code() => {
                return vec![message(error)];
            }
            Err(_) => {
                for topic in part.topics {
                    let single = ChangeMirror {
                        topics: vec![topic],
                        ..ChangeMirror::new(part.action, mirror)
                    };
                    problems.extend(submit(broker, single).await.err().map(message));
                }
            }
        }
    }
    problems
}
