//! Checks a source, and the topics that a mirror is to copy, before anything changes.

use std::collections::BTreeMap;

use millrace_engine::shard::call::Isolation;
use millrace_formats::codec::Str;
use millrace_formats::types::TopicPartition;
use millrace_metadata::controller::mirror_change::{
    ChangeMirror, ChangedPartition, ChangedSetting, ChangedTopic,
};
use millrace_metadata::mirrors::{Mirror, MirroredTopic, is_read_only, producer_id_mask};

use super::changes::in_parts;
use super::survey::source_with;
use crate::api::Broker;
use crate::api::share::log_ends;
use crate::mirror::source::{Source, SourceView, check};
use crate::mirror::{groups, selection, topics};
use crate::protocol::ApiKey;
use crate::protocol::messages::MillraceMirrorRequest;

const CLUSTER_ID_BYTES_MAX: usize = 255;

/// What a request asks of the controller, in this order.
#[derive(Default)]
pub(super) struct Prepared {
    pub changes: Vec<ChangeMirror>,
    pub topics: Vec<Str>,
    pub warnings: Vec<Str>,
}

/// Creates or alters a mirror.
pub(super) async fn configure(
    broker: &Broker,
    action: i8,
    request: &MillraceMirrorRequest,
) -> Result<Prepared, String> {
    let given = request
        .settings
        .iter()
        .filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())));
    let values = BTreeMap::from_iter(given);
    let source = source_with(broker, values.clone(), None).await?;
    let source_id = source.view(Some(&[])).await?.cluster_id;
    if !(1..=CLUSTER_ID_BYTES_MAX).contains(&source_id.len()) {
        return Err("the source has no valid cluster id".to_owned());
    }
    if producer_id_mask(&source_id, &broker.cluster_id) == 0 {
        return Err(format!(
            "a cluster cannot mirror itself, and the source has the same cluster id, {source_id}"
        ));
    }
    if source.settings.copies_acls {
        topics::acls(&source, &broker.image(), &request.mirror).await?;
    }
    let settings = values
        .into_iter()
        .map(|(name, value)| ChangedSetting { name: name.into(), value: Some(value.into()) });
    let change = ChangeMirror {
        source_id: source_id.into(),
        settings: settings.collect(),
        ..ChangeMirror::new(action, &request.mirror)
    };
    Ok(Prepared { changes: vec![change], ..Prepared::default() })
}

/// Adds topics to a mirror.
pub(super) async fn add_topics(
    broker: &Broker,
    mirror: Mirror<'_>,
    request: &MillraceMirrorRequest,
) -> Result<Prepared, String> {
    let pattern = request.pattern.as_ref().ok_or("name the topics")?;
    let pattern = selection::compile(broker.client.env(), pattern).await?;
    let source = source_with(broker, mirror.settings(), Some(mirror.source_id())).await?;
    let view = source.view(None).await?;
    let (mut names, image) = (topics::select(&source, &view, &pattern).await?, broker.image());
    if names.is_empty() {
        return Err(
            "the pattern matches no topic that the user may describe in the source".to_owned()
        );
    }
    let mut prepared =
        Prepared { topics: names.iter().copied().map(Str::from).collect(), ..Prepared::default() };
    let is_own = |name: &str| {
        MirroredTopic::named(&image.configs, name).is_some_and(|it| it.mirror() == mirror.name)
    };
    names.retain(|name| !(is_own(name) && is_read_only(&image.configs, name)));
    let is_reversal = request.action == MillraceMirrorRequest::REVERSE;
    if let Some(name) = names.iter().find(|name| !is_reversal && image.topics.id_of(name).is_some())
    {
        return Err(format!(
            "topic {name} already exists in this cluster: delete it, leave it out, or add --reverse if the source has mirrored it"
        ));
    }
    let mut found = topics::compare(&source, &view, &image, &names).await?;
    found.problems.into_iter().try_for_each(Err)?;
    if is_reversal {
        find_cuts(broker, &source, &mut found.topics).await?;
        prepared.warnings = diverging_records(broker, &found.topics).await?;
        if let Some(first) = prepared.warnings.first().filter(|_| !request.accepts_loss) {
            let count = prepared.warnings.len();
            return Err(format!(
                "this cluster has records that the source lacks, which --accept-loss quarantines (partitions: {count}; {first})"
            ));
        }
    }
    let ignored = found
        .ignored
        .into_iter()
        .map(|(name, count)| format!("{name} is not copied (topics: {count})"));
    prepared.warnings.extend(ignored.map(Str::from));
    if hides_groups(&source, &view).await {
        prepared.warnings.push(
            "the source lists no groups to copy: if it has any, give the user Describe on them"
                .into(),
        );
    }
    prepared.changes = in_parts(ChangeMirror::START, mirror.name, found.topics);
    prepared.changes.push(ChangeMirror {
        pattern: request.pattern.clone(),
        ..ChangeMirror::new(ChangeMirror::START, mirror.name)
    });
    Ok(prepared)
}

/// Without the permission, the list is empty. Surveys report errors.
async fn hides_groups(source: &Source, view: &SourceView) -> bool {
    for address in view.brokers.values() {
        let listed = async { groups::list(source, &*source.connection(address).await?).await };
        if !listed.await.is_ok_and(|groups| groups.is_empty()) {
            return false;
        }
    }
    true
}

/// Asks the source where it has stopped copying the topics that exist here.
async fn find_cuts(
    broker: &Broker,
    source: &Source,
    topics: &mut [ChangedTopic],
) -> Result<(), String> {
    if source.any_connection().await?.version_of(ApiKey::MillraceMirror).is_none() {
        return Err("--reverse needs millrace as the source".to_owned());
    }
    let response = source.ask(&MillraceMirrorRequest::default()).await?;
    check(
        || "its mirrors, which need the permission Describe on the cluster".to_owned(),
        response.error_code,
    )?;
    let copies = response
        .mirrors
        .iter()
        .filter(|it| it.source_id == broker.cluster_id)
        .flat_map(|it| &it.topics);
    let ends =
        BTreeMap::from_iter(copies.filter(|it| it.is_stopped()).map(|it| (it.source_id, &it.ends)));
    for topic in topics.iter_mut().filter(|topic| !topic.id.is_zero()) {
        let ends = ends
            .get(&topic.id)
            .ok_or_else(|| format!("the source has no stopped mirror of topic {}", topic.name))?;
        let cut = |(index, offset): (i32, &i64)| ChangedPartition {
            index,
            offset: *offset,
            ..Default::default()
        };
        // The source has copied nothing of the partitions that were added later.
        topic.partitions = (0..topic.partition_count)
            .zip(ends.iter().chain(std::iter::repeat(&0)))
            .map(cut)
            .collect();
    }
    Ok(())
}

async fn diverging_records(broker: &Broker, topics: &[ChangedTopic]) -> Result<Vec<Str>, String> {
    let mut cuts = BTreeMap::new();
    for topic in topics {
        let id = |partition| TopicPartition { topic_id: topic.id, partition };
        cuts.extend(topic.partitions.iter().map(|it| (id(it.index), (&topic.name, it.offset))));
    }
    cuts.retain(|id, _| broker.image().topics.partition(*id).is_some());
    let deadline = broker.client.env().now().plus_ms(log_ends::WAIT_MS + cuts.len() as u64);
    let mut found = Vec::new();
    for (id, end) in
        log_ends::find(broker, cuts.keys().copied().collect(), Isolation::Uncommitted, deadline)
            .await
    {
        let ((topic, cut), index) = (cuts[&id], id.partition);
        let end = end
            .map_err(|error| format!("cannot find the end of {topic}-{index}: {}", error.name()))?;
        found.extend((end > cut).then(|| {
            format!("{topic}-{index}: the offsets from {cut} to {} go to the quarantine", end - 1)
                .into()
        }));
    }
    Ok(found)
}
