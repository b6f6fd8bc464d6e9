//! Asks the source for its leaders and ends, and runs the copying of everything but records.

use std::collections::BTreeMap;
use std::rc::Rc;

use millrace_client::partition::NamedPartition;
use millrace_io::event::race;
use millrace_metadata::mirrors::{MirrorState, MirroredTopic};

use super::state::{Runner, Starts, is_raised_within, sleep};
use super::{comparison, follow, groups, led};
use crate::api::Broker;
use crate::mirror::settings::MirrorSettings;
use crate::mirror::source::{EARLIEST, LATEST, Offsets, Source, SourceView};
use crate::protocol::messages::millrace_mirror::MirrorComparison;

const SETTINGS_RETRY_MS: u64 = 5_000;
const LEADERS_INTERVAL_MS: u64 = 500;
/// A broker of the source that takes longer for its metadata is probably gone.
const SILENCE_MS: u64 = 5_000;
/// Topics and ACLs change rarely, and their responses are large.
const SURVEYS_PER_FOLLOW: i64 = 6;

/// Waits until the settings can be used. A file that they name may be missing on this broker.
pub(super) async fn open(broker: &Broker, runner: &Runner) -> Source {
    loop {
        match source_with(broker, runner.values.clone(), Some(&runner.source_id)).await {
            Ok(source) => return source,
            Err(error) => {
                let problems =
                    vec![format!("cannot use the settings, which --alter replaces: {error}")];
                comparison::finish(runner, MirrorComparison::default(), &problems);
                runner.set_problems(problems);
            }
        }
        sleep(broker.client.env(), SETTINGS_RETRY_MS).await;
    }
}

pub(super) async fn source_with(
    broker: &Broker,
    values: BTreeMap<String, String>,
    cluster_id: Option<&str>,
) -> Result<Source, String> {
    let env = broker.client.env();
    let settings = MirrorSettings::load(env, values, &broker.config).await?;
    if settings.copies_acls == Some(true) && broker.authorizer.is_none() {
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
        let (compares, mut found) = (runner.is_comparison_due.take(), MirrorComparison::default());
        let mut problems = match find_leaders(broker, runner, source).await {
            Ok(view) => {
                measure_lags(broker, runner, source, &view, compares).await;
                if is_requested || compares || runner.surveys.get() % SURVEYS_PER_FOLLOW == 0 {
                    let followed = Box::pin(follow::run(broker, &runner.name, source)).await;
                    of_topics = followed.unwrap_or_else(|error| vec![error]);
                }
                let (before, mut copied) = (broker.image(), Vec::new());
                let kept = compares.then_some(&mut copied);
                let of_groups = Box::pin(groups::copy(broker, runner, source, &view, kept)).await;
                if compares {
                    found =
                        Box::pin(comparison::run(broker, runner, source, &before, &copied)).await;
                }
                [of_topics.clone(), of_groups].concat()
            }
            Err(error) => {
                runner.lags.borrow_mut().values_mut().for_each(|lag| lag.is_current = false);
                vec![error]
            }
        };
        if compares {
            comparison::finish(runner, found, &problems);
        }
        if !needs_source(broker, runner) {
            problems.clear();
        }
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

async fn measure_lags(
    broker: &Rc<Broker>,
    runner: &Runner,
    source: &Source,
    view: &SourceView,
    with_starts: bool,
) {
    let (image, asked_ms) = (broker.image(), broker.client.env().wall_ms());
    let mut led = led::partitions(broker, &image, &runner.name);
    led.retain(|it| view.break_of(it.link.name, it.link.source_id()).is_none());
    let named = |it: &led::Led<'_>| NamedPartition::new(it.link.name, it.id.partition);
    let ends = source.offsets(view, led.iter().map(named).collect(), LATEST).await;
    let (mut own_starts, mut starts) = (BTreeMap::new(), Offsets::new());
    if with_starts {
        let logs = led::inspect(broker, runner, led.clone()).await;
        own_starts
            .extend(logs.into_iter().map(|(partition, log, _)| (partition.id, log.log_start)));
        starts = source.offsets(view, led.iter().map(named).collect(), EARLIEST).await;
    }
    let logs = led::inspect(broker, runner, led).await;
    let mut lags = runner.lags.borrow_mut();
    lags.retain(|id, lag| {
        lag.is_current = false;
        image.topics.partition(*id).is_some()
    });
    for (partition, log, _) in logs {
        if let Some(Ok(end)) = ends.get(&named(&partition)) {
            let lag = lags.entry(partition.id).or_default();
            lag.update(*end, partition.copied(&log), asked_ms);
            if let Some(start) = starts.get(&named(&partition)) {
                let both = own_starts.get(&partition.id).zip(start.as_ref().ok());
                lag.starts = both.map(|(&copy, &source)| Starts { copy, source });
            }
            lag.overdue_ms = asked_ms.saturating_add_unsigned(overdue_ms(source));
        }
    }
}
