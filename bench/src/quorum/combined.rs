//! How three nodes that are both brokers and controllers start, and how they react to failures and load.

use std::thread;
use std::time::Duration;

use millrace_client::admin::OffsetSpec;
use millrace_client::metadata::{Metadata, TopicSelection};
use millrace_client::request_error::RequestError;

use super::requests::{accept_existing, connect, leader, retry, seconds, topics_of};
use crate::cli::load::LoadArgs;
use crate::cli::target::{RunningTarget, await_idle_disks};
use crate::client::setup::require;
use crate::clock::{Clock, sleep};
use crate::report::figures::{Figures, Unit};
use crate::restart::append_to_each;
use crate::sys::Signal;
use crate::target::quorum::{NODE_IDS, Quorum};
use crate::target::start_error::{StartError, io_error};
use crate::wire::TOPIC_PREFIX;

const PAUSE: Duration = Duration::from_secs(2);
/// For the consequences of a pause or a restart to reach all brokers.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Starts the nodes. Returns the seconds until the first acknowledgement.
pub fn start(quorum: &mut Quorum<'_>) -> Result<f64, StartError> {
    await_idle_disks();
    let clock = Clock::start();
    quorum.start()?;
    let topic = format!("{TOPIC_PREFIX}first");
    // The assignment needs all three brokers, and the topic should not begin with fewer in sync.
    let address = quorum.layout.broker(NODE_IDS[0]);
    retry(|| {
        require(metadata(&address, &topic)?.nodes.len() == NODE_IDS.len(), "for all brokers")
    })?;
    create(&address, &topic, &[NODE_IDS.to_vec()])?;
    produce(&address, &topic)?;
    Ok(seconds(clock))
}

/// Suspends a node that is not the active controller, and then that one. A broker that is fenced loses its partitions.
pub fn pause(quorum: &Quorum<'_>, figures: &mut Figures) -> Result<(), StartError> {
    let mut fenced = 0;
    for is_active in [false, true] {
        let (paused, other) = choose(quorum, is_active)?;
        let (topic, address) =
            (format!("{TOPIC_PREFIX}pause-{is_active}"), quorum.layout.broker(other));
        create(&address, &topic, &NODE_IDS.map(replicas))?;
        let before = leader_epochs(&address, &topic)?;
        quorum.signal(paused, Signal::Stop)?;
        sleep(PAUSE);
        quorum.signal(paused, Signal::Continue)?;
        sleep(SETTLE_TIME);
        fenced +=
            leader_epochs(&address, &topic)?.iter().zip(before).filter(|(a, b)| **a != *b).count();
    }
    figures.add("brokers fenced by two pauses of 2 s", Unit::Count, fenced as f64);
    Ok(())
}

/// Kills the leader of a partition, and starts it again after the measurement.
pub fn kill(
    quorum: &mut Quorum<'_>,
    is_active: bool,
    run: u16,
    figures: &mut Figures,
) -> Result<(), StartError> {
    let (killed, other) = choose(quorum, is_active)?;
    let (topic, address) =
        (format!("{TOPIC_PREFIX}kill-{is_active}-{run}"), quorum.layout.broker(other));
    create(&address, &topic, &[replicas(killed)])?;
    produce(&address, &topic)?;
    sleep(SETTLE_TIME);
    let led = metadata(&address, &topic)?.leaders;
    require(led.get(&0) == Some(&killed), "for the preferred leader")?;

    let clock = Clock::start();
    quorum.signal(killed, Signal::Kill)?;
    let survivors = [replicas(killed)[1..].to_vec()];
    let create_another = || {
        let created = create(&address, &format!("{topic}-new"), &survivors);
        created.map(|()| seconds(clock))
    };
    let (produced, created) = thread::scope(|scope| {
        let creation = is_active.then(|| scope.spawn(create_another));
        let produced = produce(&address, &topic).map(|()| seconds(clock));
        (produced, creation.map(thread::ScopedJoinHandle::join))
    });
    let role = if is_active { "leader and active controller" } else { "leader" };
    figures.add(&format!("{role} killed, until an acknowledgement"), Unit::Seconds, produced?);
    if let Some(created) = created {
        let created = created.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        figures.add("active controller killed, until a topic is created", Unit::Seconds, created);
    }

    quorum.restart(killed)?;
    for address in NODE_IDS.map(|id| quorum.layout.broker(id)) {
        retry(|| require(metadata(&address, &topic)?.in_sync_partitions == 1, "for a follower"))?;
    }
    Ok(())
}

/// Counts the elections of controllers while `load` runs.
pub fn load(
    quorum: &Quorum<'_>,
    load: &LoadArgs,
    core: Option<usize>,
    figures: &mut Figures,
) -> Result<(), StartError> {
    let (_, before) = leader(quorum)?;
    let address = quorum.layout.broker(NODE_IDS[0]);
    let target = RunningTarget { label: address.clone(), address, broker: None, kafka_cache: None };
    // The session pins its thread, which the nodes that are started later must not inherit.
    let measured = thread::scope(|scope| {
        let measure = || target.session(load, core).measure(|_| ()).map(|it| it.result);
        scope.spawn(move || measure().map_err(|error| error.to_string())).join()
    });
    let failed = |text: String| io_error("cannot produce")(std::io::Error::other(text));
    let result = measured.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    let result = result.map_err(failed)?;
    if let Some(reason) = result.incomplete_reason {
        return Err(failed(reason));
    }
    let (_, after) = leader(quorum)?;
    let bytes: u64 = result.seconds.iter().map(|second| second.produced_bytes).sum();
    figures.add("full load: elections", Unit::Count, f64::from(after - before));
    figures.add("full load: produced", Unit::Bytes, bytes as f64);
    Ok(())
}

/// Creates partitions that have a replica on each node, writes a record to each, and stops a node that is not the active controller.
pub fn many_partitions(
    quorum: &mut Quorum<'_>,
    partitions: i32,
    figures: &mut Figures,
) -> Result<(), StartError> {
    let (topics, address) = (topics_of(partitions), quorum.layout.broker(NODE_IDS[0]));
    let on_leaders = |topic: &str, size: i32, writes: bool| {
        let led = metadata(&address, topic)?.partitions_by_leader();
        require(led.values().map(Vec::len).sum::<usize>() == size as usize, "for leaders")?;
        led.iter().try_for_each(|(leader, indexes)| {
            let mut client = connect(leader)?;
            client.list_offsets(topic, indexes, OffsetSpec::Latest)?;
            if writes { append_to_each(&mut client, topic, indexes) } else { Ok(()) }
        })
    };
    await_idle_disks();
    let clock = Clock::start();
    for (topic, size) in &topics {
        let replicas = NODE_IDS.len() as i16;
        retry(|| accept_existing(connect(&address)?.create_topic(topic, *size, replicas, &[])))?;
    }
    for (writes, end) in [(false, "until leaders serve them"), (true, "until each has a record")] {
        for (topic, size) in &topics {
            retry(|| on_leaders(topic, *size, writes))?;
        }
        figures.add(&format!("{partitions} new partitions, {end}"), Unit::Seconds, seconds(clock));
    }

    await_idle_disks();
    let (stopped, other) = choose(quorum, false)?;
    let mut client = connect(&quorum.layout.broker(other))?;
    let name = |end| format!("controlled shutdown with {partitions} partitions, {end}");
    let clock = Clock::start();
    quorum.signal(stopped, Signal::Terminate)?;
    retry(|| {
        let brokers = client.cluster_metadata(TopicSelection::Named(&[]))?;
        require(brokers.node(stopped).is_none(), "for a broker to leave")
    })?;
    figures.add(&name("until the broker has left"), Unit::Seconds, seconds(clock));
    retry(|| require(quorum.has_exited(stopped), "for a broker to exit"))?;
    figures.add(&name("until it has exited"), Unit::Seconds, seconds(clock));
    Ok(())
}

/// The active controller or a node that is not, and another node.
fn choose(quorum: &Quorum<'_>, is_active: bool) -> Result<(i32, i32), RequestError> {
    let ids = replicas(leader(quorum)?.0);
    Ok((ids[usize::from(!is_active)], ids[2]))
}

/// All nodes, beginning with `first`.
fn replicas(first: i32) -> Vec<i32> {
    NODE_IDS.into_iter().cycle().skip_while(|id| *id != first).take(NODE_IDS.len()).collect()
}

fn metadata(address: &str, topic: &str) -> Result<Metadata, RequestError> {
    connect(address)?.metadata(topic)
}

fn create(address: &str, topic: &str, replicas: &[Vec<i32>]) -> Result<(), RequestError> {
    retry(|| accept_existing(connect(address)?.create_assigned_topic(topic, replicas, &[])))
}

/// Writes a record with `acks=all` to a topic with one partition, whose leader the broker at `address` names.
fn produce(address: &str, topic: &str) -> Result<(), RequestError> {
    retry(|| {
        let led = metadata(address, topic)?.partitions_by_leader();
        require(!led.is_empty(), "for a leader")?;
        led.iter().try_for_each(|(leader, led)| append_to_each(&mut connect(leader)?, topic, led))
    })
}

fn leader_epochs(address: &str, topic: &str) -> Result<Vec<i32>, RequestError> {
    retry(|| {
        let found = connect(address)?.cluster_metadata(TopicSelection::Named(&[topic.into()]))?;
        Ok(found.topic(topic)?.partitions.iter().map(|it| it.leader_epoch).collect())
    })
}
