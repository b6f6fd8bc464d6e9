//! Settings of single groups, and subscriptions to client metrics.

use millrace_io::sim::Sim;
use millrace_metadata::group_config::GroupOverrides;

use super::{Client, GROUP, code, run, with_broker};
use crate::protocol::ErrorCode;
use crate::protocol::messages as m;
use crate::test_requests;

const CLIENT_METRICS: i8 = 16;
const GROUPS: i8 = 32;
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";

impl Client {
    async fn change(&self, kind: i8, name: &str, op: i8, setting: &str) -> (ErrorCode, String) {
        let (key, value) = setting.split_once('=').unwrap();
        self.alter_resource((kind, name), op, key, Some(value)).await
    }

    pub(super) async fn alter_resource(
        &self,
        (kind, name): (i8, &str),
        op: i8,
        key: &str,
        value: Option<&str>,
    ) -> (ErrorCode, String) {
        let request = test_requests::alter_config((kind, name), op, key, value);
        let mut response = self.send(&request).await;
        let result = response.responses.remove(0);
        (code(result.error_code), result.error_message.map(String::from).unwrap_or_default())
    }

    /// Each synonym as `source:name=value`.
    async fn synonyms(&self, key: &str) -> Vec<String> {
        let resources = vec![m::describe_configs::DescribeConfigsRequestResource {
            resource_type: GROUPS,
            resource_name: GROUP.into(),
            configuration_keys: Some(vec![key.into()]),
        }];
        let request =
            m::DescribeConfigsRequest { resources, include_synonyms: true, ..Default::default() };
        let entries = self.send(&request).await.results.remove(0).configs;
        let synonyms = entries.into_iter().flat_map(|entry| entry.synonyms);
        synonyms.map(|it| format!("{}:{}={}", it.source, it.name, it.value.unwrap())).collect()
    }

    async fn configured(&self, kind: i8) -> Vec<String> {
        let request = m::ListConfigResourcesRequest { resource_types: vec![kind] };
        let resources = self.send(&request).await.config_resources;
        resources.into_iter().map(|resource| resource.resource_name.into()).collect()
    }
}

#[test]
fn group_settings_are_described_with_synonyms_and_survive_a_restart() {
    let (sim, properties) = (Sim::new(1), "group.consumer.session.timeout.ms=46000");
    run(&sim, properties, |client| async move {
        assert_eq!(client.describe(GROUPS, GROUP, SESSION_TIMEOUT).await, ("46000".into(), 4));
        assert!(client.configured(GROUPS).await.is_empty());
        let changed = client.change(GROUPS, GROUP, SET, "consumer.session.timeout.ms= 50000").await;
        assert_eq!(changed, (ErrorCode::None, String::new()));
    });
    run(&sim, properties, |client| async move {
        let synonyms = [
            "8:consumer.session.timeout.ms=50000",
            "4:group.consumer.session.timeout.ms=46000",
            "5:group.consumer.session.timeout.ms=45000",
        ];
        assert_eq!(client.synonyms(SESSION_TIMEOUT).await, synonyms);
        let without_broker_setting = client.synonyms("share.auto.offset.reset").await;
        assert_eq!(without_broker_setting, ["5:share.auto.offset.reset=latest"]);
        assert!(client.synonyms("consumer.assignor.offload.enable").await.is_empty(), "internal");
        assert_eq!(client.configured(GROUPS).await, [GROUP]);
        let image = client.broker.image();
        let overrides = GroupOverrides::of(&image.configs, "consumer", GROUP);
        assert_eq!(overrides.number("session.timeout.ms"), Some(50_000));

        client.change(GROUPS, GROUP, DELETE, "consumer.session.timeout.ms=").await;
        assert_eq!(client.synonyms(SESSION_TIMEOUT).await, synonyms[1..]);
        assert!(client.configured(GROUPS).await.is_empty());
    });
}

#[test]
fn group_settings_are_validated_against_those_of_the_broker() {
    with_broker("group.consumer.min.session.timeout.ms=5000", |client| async move {
        for (setting, problem) in [
            ("consumer.session.timeout.ms=4999", "must be in the range 5000 to 60000 inclusive."),
            ("consumer.session.timeout.ms=5000", "greater than consumer.heartbeat.interval.ms"),
            ("consumer.heartbeat.interval.ms=15001", "must be in the range 5000 to 15000"),
            ("consumer.assignment.interval.ms=soon", "Not a number of type INT"),
            ("share.partition.max.record.locks=4001", "must be in the range 100 to 4000"),
            ("share.auto.offset.reset=by_duration:PT", "must be either"),
            ("share.auto.offset.reset=by_duration:P1Dt", "must be either"),
            ("streams.num.standby.replicas=3", "less than or equal to 2"),
            ("streams.rack.aware.assignment.tags=a, a", "duplicate"),
            ("errors.deadletterqueue.topic.name=__dead", "must not start with"),
            ("errors.deadletterqueue.topic.name=dlq.a", "upgrade --feature share.version=2"),
            ("millrace.share.retry.backoff.ms=-1", "at least 0"),
            ("session.timeout.ms=50000", "Unknown group config name"),
        ] {
            let (error, message) = client.change(GROUPS, GROUP, SET, setting).await;
            assert!(error == ErrorCode::InvalidConfig && message.contains(problem), "{message}");
        }
        assert!(client.configured(GROUPS).await.is_empty());
        for setting in [
            "consumer.session.timeout.ms=5001",
            "share.auto.offset.reset=earliest",
            "share.auto.offset.reset=latest",
            "share.auto.offset.reset=by_duration:P1DT2.5S",
        ] {
            assert_eq!(client.change(GROUPS, GROUP, SET, setting).await.0, ErrorCode::None);
            assert_eq!(client.change(GROUPS, "", SET, setting).await.0, ErrorCode::InvalidRequest);
        }
    });
}

#[test]
fn subscriptions_to_client_metrics_are_validated_and_stored() {
    with_broker("", |client| async move {
        for (op, setting, expected) in [
            (SET, "interval.ms=99", ErrorCode::InvalidRequest),
            (SET, "interval.ms=x", ErrorCode::InvalidConfig),
            (SET, "period.ms=1000", ErrorCode::InvalidRequest),
            (SET, "match=client_id", ErrorCode::InvalidConfig),
            (SET, "match=host=a", ErrorCode::InvalidConfig),
            (SET, "match=client_id=(", ErrorCode::InvalidConfig),
            (SET, "match=client_id=*", ErrorCode::InvalidConfig),
            (APPEND, "interval.ms=1000", ErrorCode::InvalidConfig),
            (SET, r"match=client_id=(?!test)\Q(\E.*, client_source_port = 9.*", ErrorCode::None),
            (APPEND, "metrics=a.", ErrorCode::None),
            (APPEND, "metrics=b.", ErrorCode::None),
        ] {
            assert_eq!(
                client.change(CLIENT_METRICS, "m", op, setting).await.0,
                expected,
                "{setting}"
            );
        }
        assert_eq!(client.describe(CLIENT_METRICS, "m", "metrics").await, ("a.,b.".into(), 7));
        assert_eq!(client.describe(CLIENT_METRICS, "m", "interval.ms").await, ("300000".into(), 5));
        assert_eq!(client.configured(CLIENT_METRICS).await, ["m"]);
        let unnamed = client.change(CLIENT_METRICS, "", SET, "metrics=*").await;
        assert_eq!(unnamed.0, ErrorCode::InvalidRequest);
    });
}
