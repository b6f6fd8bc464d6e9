//! Each call of the controller, and random sequences of calls compared with a simple model.

mod calls;
mod cluster;
mod configs;
mod features;
mod growth;
mod long_names;
mod mirrors;
mod model;
mod tiering;
mod tokens;

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_base::typed_call::TypedCall;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::Uuid;

use super::call::{
    BrokerRegistration, CreateTopicResult, CreateTopics, CreatedTopic, DeleteTopicResult,
    DeleteTopics, NewTopic, TopicNameOrId,
};
use super::{Controller, ControllerCall, ControllerSettings};
use crate::bootstrap;
use crate::broker_config::{BrokerOverrides, ConfigUpdates, DynamicBrokerConfig, DynamicSettings};
use crate::cleaner_settings::CleanerSettings;
use crate::configs::ConfigMap;
use crate::image::MetadataImage;
use crate::loader::MetadataLoader;
use crate::record::Endpoint;
use crate::snapshot::{Snapshot, SnapshotId};
use crate::topic_config::TopicConfig;

/// Allows changes of `num.io.threads` and of the list `ssl.protocols`. `log.cleaner.max.compaction.lag.ms`
/// is the default of `max.compaction.lag.ms`.
#[derive(Debug)]
struct TestBrokerConfig;

impl DynamicBrokerConfig for TestBrokerConfig {
    fn validate(
        &self,
        changes: &ConfigUpdates,
        _is_default: bool,
        _overrides: &BrokerOverrides,
    ) -> Result<(), String> {
        let allowed = ["num.io.threads", "ssl.protocols", "log.cleaner.max.compaction.lag.ms"];
        match changes.keys().find(|name| !allowed.contains(&&***name)) {
            Some(name) => Err(format!("Cannot update these configs dynamically: Set({name})")),
            None => Ok(()),
        }
    }

    fn list_default(&self, name: &str) -> Option<String> {
        (name == "ssl.protocols").then(|| "TLSv1.3".to_owned())
    }

    fn settings(&self, overrides: &BrokerOverrides) -> DynamicSettings {
        let lag = overrides.default.get("log.cleaner.max.compaction.lag.ms");
        let max_compaction_lag_ms = lag.map_or(i64::MAX, |lag| lag.parse().unwrap());
        let topic_defaults = TopicConfig { max_compaction_lag_ms, ..TopicConfig::default() };
        DynamicSettings {
            topic_defaults: Arc::new(topic_defaults),
            producer_expiration_ms: 1,
            cleaner: CleanerSettings::default(),
            move_bytes_per_second: None,
            cordoned_log_dirs: Vec::new(),
            assignment_interval_ms: 0,
            streams_assignment_interval_ms: 0,
            share_assignment_interval_ms: 0,
        }
    }
}

/// A controller whose records are durable at once.
struct Harness {
    controller: Controller,
    /// The image that was published last.
    image: Arc<MetadataImage>,
    /// Follows the log as a broker of a cluster would. It has to see the same updates as the local
    /// shards.
    observer: MetadataLoader,
    batches_written: usize,
    random: u128,
}

fn settings() -> ControllerSettings {
    ControllerSettings {
        node_id: 1,
        partitions_default: 3,
        replication_factor_default: 1,
        delete_topic_enable: true,
        supported_features: bootstrap::SUPPORTED_FEATURES.to_vec(),
    }
}

fn registration(broker_id: i32) -> BrokerRegistration {
    BrokerRegistration {
        broker_id,
        incarnation_id: Uuid(900),
        endpoints: vec![Endpoint { name: "PLAINTEXT".into(), ..Endpoint::default() }],
        features: bootstrap::feature_ranges(),
        rack: None,
        log_dirs: vec![Uuid(500)],
        moved_partitions: vec![],
    }
}

impl Harness {
    /// A new node whose broker is not registered yet.
    fn unregistered(settings: ControllerSettings) -> Self {
        let mut observer = MetadataLoader::new();
        let epoch =
            bootstrap::begin_epoch(&MetadataLoader::new().finish(), None, settings.node_id, 1)
                .unwrap();
        observer.feed(&epoch.batches.concat()).unwrap();
        assert_eq!(observer.take_update().unwrap().image, epoch.image);
        let (image, next_offset) = (epoch.image, epoch.next_offset);
        let broker_config = Arc::new(TestBrokerConfig);
        let controller =
            Controller::new(settings, broker_config, Arc::clone(&image), next_offset, epoch.epoch);
        Self { controller, image, observer, batches_written: 0, random: 1 }
    }

    fn new() -> Self {
        Self::registered(settings())
    }

    fn registered(settings: ControllerSettings) -> Self {
        let mut host = Self::unregistered(settings);
        host.call(Box::new(registration(1))).unwrap();
        host
    }

    /// Continues from another image with a new controller.
    fn restart(&mut self, image: Arc<MetadataImage>) {
        let next = self.controller.next_offset();
        let snapshot = Snapshot { image: Arc::clone(&image), kraft_version: 0, voters: Vec::new() };
        let id = SnapshotId { end_offset: next, epoch: 1 };
        self.observer = MetadataLoader::from_snapshot(id, snapshot);
        self.image = Arc::clone(&image);
        self.controller = Controller::new(settings(), Arc::new(TestBrokerConfig), image, next, 1);
    }

    fn call<C: TypedCall<ControllerCall>>(&mut self, call: C) -> C::Reply {
        let random = &mut self.random;
        let mut next = || {
            *random =
                random.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835) ^ (*random >> 61);
            *random
        };
        let result = self.controller.call(50, call.into_call(), &mut next);
        assert_eq!(result.update.is_some(), !result.records.is_empty());
        if let Some(update) = result.update {
            let mut batch = BatchBuilder::new(BatchOptions {
                base_offset: result.base_offset,
                partition_leader_epoch: update.image.provenance.epoch,
                ..BatchOptions::default()
            });
            for record in &result.records {
                batch.push(record.timestamp_ms, None, record.value.as_deref(), &[]).unwrap();
            }
            self.observer.feed(&batch.finish()).unwrap();
            assert_eq!(self.observer.take_update().as_ref(), Some(&update));
            self.batches_written += 1;
            self.image = update.image;
        }
        assert_eq!(self.controller.image(), &*self.image);
        C::unwrap_reply(result.reply)
    }

    fn create_all(&mut self, topics: Vec<NewTopic>, validate_only: bool) -> Vec<CreateTopicResult> {
        self.call(CreateTopics { topics, validate_only })
    }

    /// Creates a topic. Errors have the form `Variant: message`.
    fn create(&mut self, topic: NewTopic) -> Result<CreatedTopic, String> {
        let result = self.create_all(vec![topic], false).remove(0).result;
        result.map_err(|error| describe(&error))
    }

    fn delete(&mut self, topics: Vec<TopicNameOrId>) -> Vec<String> {
        let describe_result = |result: &DeleteTopicResult| {
            let name = result.topic.name.as_deref().unwrap_or("-");
            let outcome = result.result.as_ref().map_or_else(describe, |()| "ok".to_owned());
            format!("{name}: {outcome}")
        };
        self.call(DeleteTopics { topics }).iter().map(describe_result).collect()
    }
}

/// Formats an error as `Variant: message`.
fn describe(error: &super::ControllerError) -> String {
    let variant = format!("{error:?}");
    let variant = variant.split('(').next().unwrap_or_default().to_owned();
    format!("{variant}: {error}")
}

fn topic(name: &str, partitions: i32, replication_factor: i16) -> NewTopic {
    NewTopic { name: name.to_owned(), partitions, replication_factor, ..NewTopic::default() }
}

fn with_configs(topic: NewTopic, configs: &[(&str, Option<&str>)]) -> NewTopic {
    let own =
        |(name, value): &(&str, Option<&str>)| ((*name).to_owned(), value.map(ToOwned::to_owned));
    NewTopic { configs: configs.iter().map(own).collect(), ..topic }
}

fn named(name: &str) -> TopicNameOrId {
    TopicNameOrId { name: Some(name.to_owned()), topic_id: Uuid::ZERO }
}

fn by_id(topic_id: Uuid) -> TopicNameOrId {
    TopicNameOrId { name: None, topic_id }
}

fn config_map(values: &[(&str, &str)]) -> ConfigMap {
    values.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect::<BTreeMap<_, _>>()
}
