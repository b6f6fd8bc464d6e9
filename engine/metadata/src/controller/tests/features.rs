//! Feature levels: their updates, and the levels that the log of an earlier release implies.

use super::*;
use crate::controller::ControllerReply;
use crate::controller::call::{
    AlterConfigs, FeatureUpdate, ResourceValues, StoreFeature, UnregisterController, UpdateFeatures,
};
use crate::features::{ELR_VERSION, GROUP_VERSION, METADATA_VERSION, TRANSACTION_VERSION};
use crate::image::Provenance;
use crate::image_builder::ImageBuilder;
use crate::record::{self, MetadataRecord};

const UP: i8 = 1;
const DOWN: i8 = 2;
const UNSAFE: i8 = 3;

type Update = (&'static str, i16, i8);

/// A node that can restart, with a log that begins as its author chooses.
struct Node {
    controller: Controller,
}

impl Node {
    /// Starts on the log of a broker that has registered with the first `known` features.
    fn after_release(metadata_version: i16, known: usize) -> Self {
        let level =
            record::FeatureLevel { name: METADATA_VERSION.into(), feature_level: metadata_version };
        let features = bootstrap::feature_ranges()[..known].to_vec();
        let broker = record::RegisterBroker { broker_id: 1, features, ..Default::default() };
        Self::start(vec![level.into(), broker.into()])
    }

    fn start(records: Vec<MetadataRecord>) -> Self {
        let mut loaded = MetadataLoader::new().finish();
        (loaded.image, loaded.has_records) = (replay(records), true);
        let epoch = bootstrap::begin_epoch(&loaded, None, 1, 1).unwrap();
        assert_eq!(epoch.batches.len(), 1, "the start writes no level");
        let config = Arc::new(TestBrokerConfig);
        let mut node = Self { controller: Controller::new(settings(), config, epoch.image, 9, 1) };
        let reply = node.call(ControllerCall::RegisterBroker(Box::new(registration(1))));
        assert!(matches!(reply, ControllerReply::RegisterBroker(Ok(_))), "{reply:?}");
        node
    }

    fn restart(&mut self) {
        *self = Self::start(self.controller.image().to_records());
    }

    fn call(&mut self, call: ControllerCall) -> ControllerReply {
        self.controller.call(1, call, &mut || 1000).reply
    }

    /// Returns the error message, which is empty on success.
    fn update(&mut self, updates: &[Update], validate_only: bool) -> String {
        let update = |&(name, level, upgrade_type): &Update| FeatureUpdate {
            name: name.into(),
            level,
            upgrade_type,
        };
        let call = UpdateFeatures { updates: updates.iter().map(update).collect(), validate_only };
        let ControllerReply::UpdateFeatures(result) =
            self.call(ControllerCall::UpdateFeatures(call))
        else {
            panic!("the reply belongs to another call")
        };
        result.err().map(|error| error.to_string()).unwrap_or_default()
    }

    /// `transaction.version` and `group.version`: as they apply, and as another program reads them.
    fn levels(&self) -> [(i16, i16); 2] {
        let image = self.controller.image();
        [&image.features, &replay(image.to_records()).features]
            .map(|features| (features.transaction_version(), features.level(GROUP_VERSION)))
    }
}

fn replay(records: Vec<MetadataRecord>) -> Arc<MetadataImage> {
    let mut builder = ImageBuilder::new(&MetadataImage::default());
    for record in records {
        builder.apply(record).unwrap();
    }
    builder.finish(Provenance::NONE).image
}

#[test]
fn earlier_release_gets_features_that_are_stored_only_when_they_are_used() {
    let mut node = Node::after_release(30, 1);
    assert_eq!(node.levels(), [(2, 1), (0, 0)]);
    node.restart();
    assert_eq!(node.levels(), [(2, 1), (0, 0)]);
    node.call(ControllerCall::StoreFeature(StoreFeature { name: TRANSACTION_VERSION }));
    assert_eq!(node.levels(), [(2, 1), (2, 0)]);
    node.restart();
    assert_eq!(node.levels(), [(2, 1), (2, 0)]);
    assert_eq!(Node::after_release(21, 1).levels(), [(0, 0); 2], "Kafka 3.9 lacks both");
}

#[test]
fn level_that_the_operator_has_lowered_stays() {
    let mut node = Node::after_release(30, 1);
    assert_eq!(node.update(&[(GROUP_VERSION, 0, DOWN), (TRANSACTION_VERSION, 0, DOWN)], false), "");
    node.call(ControllerCall::StoreFeature(StoreFeature { name: GROUP_VERSION }));
    node.restart();
    assert_eq!(node.levels(), [(0, 0); 2]);
    let on_kafka = Node::after_release(30, bootstrap::SUPPORTED_FEATURES.len());
    assert_eq!(on_kafka.levels(), [(0, 0); 2]);
}

#[test]
fn invalid_updates_have_the_errors_of_kafka_and_change_nothing() {
    let mut node = Node::after_release(30, 1);
    let before = node.controller.image().clone();
    for (update, reason) in [
        ((METADATA_VERSION, 34, UP), "Local controller 1 only supports versions 7-33"),
        ((METADATA_VERSION, 0, DOWN), "Local controller 1 only supports versions 7-33"),
        ((METADATA_VERSION, 30, 0), "The controller does not support the given upgrade type."),
        ((METADATA_VERSION, -1, UP), "A feature version cannot be less than 0."),
        ((METADATA_VERSION, 31, DOWN), "Can't downgrade to a newer version."),
        ((METADATA_VERSION, 29, DOWN), "from 30 to 29. Refusing to perform the requested"),
        ((METADATA_VERSION, 29, UNSAFE), "Unsafe metadata downgrade is not supported"),
        ((TRANSACTION_VERSION, 3, UP), "Local controller 1 only supports versions 0-2"),
        ((TRANSACTION_VERSION, 1, UP), "without setting the upgrade type"),
        (("other", 1, UP), "1 for feature other. Local controller 1 does not support this"),
        (("other", 0, DOWN), "Feature other not found."),
    ] {
        let error = node.update(&[(GROUP_VERSION, 0, DOWN), update], false);
        assert!(error.contains(reason), "{update:?}: {error}");
    }
    assert_eq!(node.update(&[(GROUP_VERSION, 0, DOWN)], true), "");
    assert_eq!(*node.controller.image(), before);
}

#[test]
fn metadata_version_is_lowered_unless_records_have_changed() {
    let mut node = Node::after_release(29, 1);
    for (level, upgrade_type) in [(23, DOWN), (31, UP), (30, UNSAFE), (33, UP)] {
        assert_eq!(node.update(&[(METADATA_VERSION, level, upgrade_type)], false), "");
        assert_eq!(node.controller.image().features.metadata_version(), level);
    }
    assert_ne!(node.update(&[(METADATA_VERSION, 32, DOWN)], false), "");
}

#[test]
fn eligible_leader_replicas_need_their_records_and_one_minimum_for_the_cluster() {
    let mut node = Node::after_release(22, 1);
    let error = node.update(&[(ELR_VERSION, 1, UP)], false);
    assert!(error.ends_with("because it depends on metadata.version level 23"), "{error}");
    assert_eq!(node.update(&[(ELR_VERSION, 1, UP), (METADATA_VERSION, 23, UP)], false), "");
    let overrides = BrokerOverrides::of(&node.controller.image().configs, 1);
    assert_eq!(overrides.default["min.insync.replicas"], "1");
    let minimum = vec![("min.insync.replicas".to_owned(), Some("2".to_owned()))];
    for (name, values, problem) in
        [("1", minimum, "cannot be altered"), ("", Vec::new(), "cannot be removed")]
    {
        let resources = vec![ResourceValues { kind: 4, name: name.into(), values }];
        let call = AlterConfigs { resources, validate_only: false };
        let reply = format!("{:?}", node.call(ControllerCall::AlterConfigs(call)));
        assert!(reply.contains("InvalidConfig") && reply.contains(problem), "{reply}");
    }
}

#[test]
fn controller_is_unregistered_from_the_metadata_version_of_kafka_4_4() {
    let mut records = Node::after_release(32, 1).controller.image().to_records();
    records.push(record::RegisterController { controller_id: 7, ..Default::default() }.into());
    let mut node = Node::start(records);
    let unregister = |node: &mut Node, controller_id| {
        let call = ControllerCall::UnregisterController(UnregisterController { controller_id });
        format!("{:?}", node.call(call))
    };
    assert!(unregister(&mut node, 7).contains("UnsupportedVersion"));
    assert_eq!(node.update(&[(METADATA_VERSION, 33, UP)], false), "");
    for (id, result) in [(1, "InvalidRequest"), (7, "Ok"), (7, "ControllerNotRegistered")] {
        assert!(unregister(&mut node, id).contains(result), "{id}: {result}");
    }
}
