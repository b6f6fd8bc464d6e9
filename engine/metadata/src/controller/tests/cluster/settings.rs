//! Activation, features, and the settings of brokers and topics.

use millrace_formats::types::{NodeId, Uuid};

use super::{CONTROLLER, Cluster, MIN_ISR, WITH_ELR, WITHOUT_ELR, outcome, topic};
use crate::bootstrap;
use crate::configs::{ConfigResource, ResourceKind};
use crate::controller::call::{FeatureUpdate, UnregisterController, UpdateFeatures};
use crate::controller::cluster_calls::Activate;
use crate::features::{ELR_VERSION, GROUP_VERSION, METADATA_VERSION};
use crate::record;

fn register_controller(cluster: &mut Cluster, controller_id: NodeId, features: usize) {
    let features = bootstrap::feature_ranges().into_iter().take(features).collect();
    let record = record::RegisterController { controller_id, features, ..Default::default() };
    cluster.host.call(Box::new(record));
}

fn enable_elr(cluster: &mut Cluster) -> String {
    let updates = vec![FeatureUpdate { name: ELR_VERSION.to_owned(), level: 1, upgrade_type: 1 }];
    let result = cluster.host.call(UpdateFeatures { updates, validate_only: false });
    result.map_or_else(|error| error.to_string(), |()| "ok".to_owned())
}

#[test]
fn only_the_first_activation_writes_the_bootstrap_records() {
    let mut cluster = Cluster::new(&[], 0);
    let mut bootstrap = bootstrap::cluster_records(&[]);
    bootstrap.push(record::RemoveTopic { topic_id: Uuid(7) }.into());
    bootstrap.push(record::BeginTransaction::default().into());
    cluster.host.call(Activate { bootstrap });
    let image = &cluster.host.image;
    assert!(image.features.has_eligible_leader_replicas());
    assert_eq!(image.configs.get(&ConfigResource::broker("")).unwrap()[MIN_ISR], "1");
    cluster.fail_over();
    assert_eq!(cluster.host.batches_written, 1);
}

#[test]
fn a_growing_node_stores_the_features_that_it_implied() {
    let mut cluster = Cluster::new(WITHOUT_ELR, 0);
    let mut call = cluster.new_process(1);
    call.registration.features.retain(|range| range.name != *GROUP_VERSION);
    cluster.host.call(call).unwrap();
    let records = bootstrap::store_implied_features(&cluster.host.image, 1).to_records();
    let level = record::FeatureLevel { name: GROUP_VERSION.into(), feature_level: 1 };
    assert_eq!(records.iter().filter(|it| it.id() == records[0].id()).count(), 2);
    assert!(records.contains(&level.into()));
}

#[test]
fn a_feature_needs_the_support_of_all_brokers_and_controllers() {
    let mut cluster = Cluster::new(WITHOUT_ELR, 0);
    cluster.host.controller.set_voters(vec![CONTROLLER, 101]);
    assert!(enable_elr(&mut cluster).contains("Controller 101 has not registered"));
    register_controller(&mut cluster, 101, 1);
    assert!(enable_elr(&mut cluster).contains("Controller 101 does not support"));
    register_controller(&mut cluster, 101, usize::MAX);
    let mut old = cluster.new_process(CONTROLLER);
    old.registration.features.truncate(1);
    cluster.host.call(old).unwrap();
    assert!(enable_elr(&mut cluster).contains("Broker 100 does not support"));
    cluster.start(CONTROLLER, true);
    assert_eq!(cluster.configure(ResourceKind::BROKER, "100", MIN_ISR, "2"), "ok");
    assert_eq!(enable_elr(&mut cluster), "ok");
    assert_eq!(cluster.host.image.configs.get(&ConfigResource::broker("100")), None);
}

#[test]
fn a_former_voter_does_not_hold_back_a_feature() {
    let mut cluster = Cluster::new(WITHOUT_ELR, 0);
    register_controller(&mut cluster, 101, 1);
    cluster.host.controller.set_voters(vec![CONTROLLER]);
    assert_eq!(enable_elr(&mut cluster), "ok");
}

#[test]
fn controllers_register_if_the_metadata_version_allows_it_and_voters_stay() {
    let mut old = Cluster::new(&[(METADATA_VERSION, 14)], 0);
    register_controller(&mut old, 101, 1);
    assert!(old.host.image.cluster.controllers.is_empty());
    let mut cluster = Cluster::new(&[(METADATA_VERSION, 33)], 0);
    register_controller(&mut cluster, 101, 1);
    for (voters, expected) in [(vec![CONTROLLER, 101], "InvalidRequest"), (vec![CONTROLLER], "ok")]
    {
        cluster.host.controller.set_voters(voters);
        let result = cluster.host.call(UnregisterController { controller_id: 101 });
        assert_eq!(outcome(&result), expected);
    }
}

#[test]
fn settings_of_other_brokers_are_stored_without_knowing_them() {
    let mut cluster = Cluster::new(WITH_ELR, 1);
    for (name, key, value, expected) in [
        ("1", "plugin.setting", "x", "ok"),
        ("", "plugin.setting", "x", "ok"),
        ("2", "plugin.setting", "x", "BrokerNotRegistered"),
        ("-1", "plugin.setting", "x", "InvalidRequest"),
        ("one", "plugin.setting", "x", "InvalidRequest"),
        ("1", MIN_ISR, "2", "InvalidConfig"),
        ("", MIN_ISR, "two", "InvalidConfig"),
        ("", MIN_ISR, "2", "ok"),
    ] {
        let result = cluster.configure(ResourceKind::BROKER, name, key, value);
        assert_eq!(result, expected, "{name}: {key}={value}");
    }
    let mut old = Cluster::new(&[(METADATA_VERSION, 29)], 1);
    assert_eq!(old.configure(ResourceKind::BROKER, "1", "cordoned.log.dirs", "*"), "InvalidConfig");
}

#[test]
fn topics_can_use_tiered_storage_if_the_brokers_do() {
    let mut cluster = Cluster::new(WITH_ELR, 1);
    cluster.create(&[1]);
    assert_eq!(cluster.configure_topic("remote.storage.enable", "true"), "InvalidConfig");
    cluster.host.create(topic("__remote_log_metadata", 1, 1)).unwrap();
    for (key, value, expected) in [
        ("remote.storage.enable", "true", "ok"),
        ("local.retention.ms", "1000", "ok"),
        ("retention.ms", "999", "InvalidConfig"),
        ("cleanup.policy", "compact", "InvalidConfig"),
        ("remote.log.copy.disable", "true", "InvalidConfig"),
        ("remote.storage.enable", "false", "InvalidConfig"),
        ("remote.log.delete.on.disable", "true", "ok"),
        ("remote.storage.enable", "false", "ok"),
    ] {
        assert_eq!(cluster.configure_topic(key, value), expected, "{key}={value}");
    }
}
