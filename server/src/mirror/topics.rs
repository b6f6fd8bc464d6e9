//! Finds how local topics and ACLs differ from those of the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_client::partition::NamedPartition;
use millrace_formats::codec::Str;
use millrace_formats::text::pattern::NamePattern;
use millrace_formats::types::TopicId;
use millrace_metadata::configs::{ConfigMap, ResourceKind};
use millrace_metadata::controller::mirror_change::{ChangedSetting, ChangedTopic};
use millrace_metadata::controller::topic_name;
use millrace_metadata::mirrors::MirroredTopic;
use millrace_metadata::record::AccessControlEntry;
use millrace_metadata::{MetadataImage, acl, topic_config};

use super::settings::MirrorSettings;
use super::source::{EARLIEST, Source, SourceView, check};
use super::{groups, selection};
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequestResource, DescribeConfigsResponseResource,
};
use crate::protocol::messages::metadata::MetadataResponseTopic;
use crate::protocol::messages::{DescribeAclsRequest, DescribeConfigsRequest};

/// These decide which records a topic accepts and keeps, so they are copied even if they are defaults of the source's brokers.
const PINNED: [&str; 7] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// The beginnings of settings that describe the replicas and the bucket of one cluster.
const OF_CLUSTER: [&str; 6] =
    ["follower.", "leader.", "local.", "min.insync.", "remote.", "unclean."];
const SET_ON_TOPIC: i8 = 1;
const READ_BIT: i32 = 1 << 3;
const TOPIC_ACL: i8 = 2;
const GROUP_ACL: i8 = 3;
const TRANSACTIONAL_ID_ACL: i8 = 5;
const TOPICS_PER_REQUEST: usize = 200;

/// What makes local topics equal those of the source.
#[derive(Default)]
pub(crate) struct Differences {
    pub topics: Vec<ChangedTopic>,
    /// Why topics are missing from that list.
    pub problems: Vec<String>,
    /// The settings that are not copied, with the number of their topics.
    pub ignored: BTreeMap<String, usize>,
}

/// The topics of the source that a pattern selects.
pub(crate) async fn select<'a>(
    source: &Source,
    view: &'a SourceView,
    pattern: &Arc<NamePattern>,
) -> Result<Vec<&'a str>, String> {
    let ordinary = view.topics.iter().filter(|(name, topic)| {
        !topic.is_internal && topic_name::check(name).is_ok() && !topic_name::is_of_broker(name)
    });
    let (names, excluded) = (ordinary.map(|it| it.0.as_str()), &source.settings.excluded_topics);
    let found = selection::matching_except(&source.env, pattern, excluded, names.clone()).await?;
    Ok(names.filter(|name| found.contains(*name)).collect())
}

/// Compares topics that `view` has.
pub(crate) async fn compare(
    source: &Source,
    view: &SourceView,
    image: &MetadataImage,
    names: &[&str],
) -> Result<Differences, String> {
    let mut found = Differences::default();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        let described = source.ask(&settings_request(names)).await?.results;
        let new_partitions = |name: &str| {
            let known = image.topics.by_name(name).map_or(0, |it| it.partitions.len());
            let all = (0..).zip(&view.topics[name].partitions);
            Vec::from_iter(all.skip(known).map(|(index, _)| NamedPartition::new(name, index)))
        };
        let new = names.iter().flat_map(|name| new_partitions(name)).collect();
        let starts = source.offsets(view, new, EARLIEST).await;
        let excluded = excluded_settings(source, &described, image, names).await?;
        for &name in names {
            let mut compare_one = || {
                let mut topic = layout(&source.settings, image, &view.topics[name])?;
                let theirs = settings_in(&described, name)?;
                let ours = image.configs.get_topic(name).cloned().unwrap_or_default();
                topic.settings = changed_settings(&excluded, theirs, &ours, &mut found.ignored);
                for partition in new_partitions(name) {
                    topic
                        .late_starts
                        .extend((starts[&partition].clone()? > 0).then_some(partition.index));
                }
                Ok::<_, String>(topic)
            };
            match compare_one() {
                Ok(topic) => found.topics.push(topic),
                Err(reason) => found.problems.push(format!("cannot mirror topic {name}: {reason}")),
            }
        }
    }
    Ok(found)
}

pub(super) fn settings_request(names: &[&str]) -> DescribeConfigsRequest {
    let resources = names.iter().map(|name| DescribeConfigsRequestResource {
        resource_type: ResourceKind::TOPIC.0,
        resource_name: (*name).into(),
        configuration_keys: None,
    });

    DescribeConfigsRequest { resources: resources.collect(), ..Default::default() }
}

pub(super) fn settings_in<'a>(
    described: &'a [DescribeConfigsResponseResource],
    topic: &str,
) -> Result<&'a DescribeConfigsResponseResource, String> {
    let found = described.iter().find(|it| it.resource_name == topic);
    let found = found.ok_or("the source does not describe its settings")?;
    check(
        || "its settings, which need the permission DescribeConfigs".to_owned(),
        found.error_code,
    )?;
    Ok(found)
}

fn layout(
    settings: &MirrorSettings,
    image: &MetadataImage,
    topic: &MetadataResponseTopic,
) -> Result<ChangedTopic, String> {
    check(|| "its metadata".to_owned(), topic.error_code)?;
    // Some services report no operations at all.
    if topic.topic_authorized_operations > 0 && topic.topic_authorized_operations & READ_BIT == 0 {
        return Err("the user lacks the permission Read on it in the source".to_owned());
    }
    let theirs = topic.partitions.iter().map(|it| it.replica_nodes.len()).min().unwrap_or(1);
    let replicas = theirs.min(image.cluster.brokers.len()).max(1) as u64;
    let name = topic.name.clone().unwrap_or_default();
    Ok(ChangedTopic {
        id: image.topics.id_of(&name).unwrap_or(TopicId::ZERO),
        name,
        source_id: topic.topic_id,
        partition_count: topic.partitions.len().try_into().unwrap_or(i32::MAX),
        replication_factor: settings
            .replication_factor
            .unwrap_or(replicas)
            .try_into()
            .unwrap_or(i16::MAX),
        ..ChangedTopic::default()
    })
}

/// The settings that the topics have in either cluster, and that the mirror excludes.
async fn excluded_settings(
    source: &Source,
    described: &[DescribeConfigsResponseResource],
    image: &MetadataImage,
    topics: &[&str],
) -> Result<BTreeSet<String>, String> {
    let theirs = described.iter().flat_map(|it| &it.configs).map(|it| it.name.as_str());
    let ours = topics.iter().filter_map(|it| image.configs.get_topic(it)).flat_map(|it| it.keys());
    let names: BTreeSet<&str> = theirs.chain(ours.map(String::as_str)).collect();
    selection::matching(&source.env, &source.settings.excluded_settings, names.into_iter()).await
}

fn changed_settings(
    excluded: &BTreeSet<String>,
    theirs: &DescribeConfigsResponseResource,
    ours: &ConfigMap,
    ignored: &mut BTreeMap<String, usize>,
) -> Vec<ChangedSetting> {
    let follows =
        |name: &str| !OF_CLUSTER.iter().any(|it| name.starts_with(it)) && !excluded.contains(name);
    let removable =
        ours.keys().map(String::as_str).filter(|name| follows(name) && !PINNED.contains(name));
    let mut wanted: BTreeMap<&str, Option<&str>> = removable.map(|name| (name, None)).collect();
    for config in &theirs.configs {
        let (name, is_pinned) = (config.name.as_str(), PINNED.contains(&config.name.as_str()));
        let Some(value) =
            config.value.as_deref().filter(|_| is_pinned || config.config_source == SET_ON_TOPIC)
        else {
            continue;
        };
        // The controller refuses a topic whose pinned settings are invalid.
        if follows(name)
            && (is_pinned
                || topic_config::definition(name).is_some_and(|it| it.parse(value).is_ok()))
        {
            wanted.insert(name, Some(value));
        } else {
            *ignored.entry(name.to_owned()).or_default() += 1;
        }
    }
    wanted.retain(|name, value| ours.get(*name).map(String::as_str) != *value);
    let setting = |(name, value): (&str, Option<&str>)| ChangedSetting {
        name: name.into(),
        value: value.map(Str::from),
    };
    wanted.into_iter().map(setting).collect()
}

/// The ACLs of the source for groups, transactional ids and the topics of a mirror. Those for its cluster would govern this one.
pub(crate) async fn acls(
    source: &Source,
    image: &MetadataImage,
    mirror: &str,
) -> Result<Vec<AccessControlEntry>, String> {
    let request = DescribeAclsRequest {
        resource_type_filter: acl::ANY,
        resource_name_filter: None,
        pattern_type_filter: acl::ANY,
        principal_filter: None,
        host_filter: None,
        operation: acl::ANY,
        permission_type: acl::ANY,
    };
    let response = source.ask(&request).await?;
    check(
        || "its ACLs, which need the permission Describe on the cluster".to_owned(),
        response.error_code,
    )?;
    let topics = Vec::from_iter(MirroredTopic::of_mirror(&image.configs, mirror).map(|it| it.name));
    let of_groups = response.resources.iter().filter(|it| it.resource_type == GROUP_ACL);
    let groups = groups::copied(source, of_groups.map(|it| it.resource_name.as_str())).await?;
    let mut entries = Vec::new();
    for resource in response.resources {
        let (name, is_prefix) =
            (resource.resource_name.as_str(), resource.pattern_type == acl::PREFIXED);
        let next_topic = topics.get(topics.partition_point(|topic| *topic < name));
        let applies = match resource.resource_type {
            TOPIC_ACL if is_prefix => next_topic.is_some_and(|topic| topic.starts_with(name)),
            TOPIC_ACL => name == acl::WILDCARD || next_topic == Some(&name),
            GROUP_ACL => is_prefix || name == acl::WILDCARD || groups.contains(name),
            other => other == TRANSACTIONAL_ID_ACL,
        };
        entries.extend(resource.acls.into_iter().filter(|_| applies).map(|entry| {
            AccessControlEntry {
                resource_type: resource.resource_type,
                resource_name: name.into(),
                pattern_type: resource.pattern_type,
                principal: entry.principal.as_str().into(),
                host: entry.host.as_str().into(),
                operation: entry.operation,
                permission_type: entry.permission_type,
                ..AccessControlEntry::default()
            }
        }));
    }
    Ok(entries)
}
