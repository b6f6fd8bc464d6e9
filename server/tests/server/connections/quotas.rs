//! Quotas of a broker with several shards.

use bytes::Bytes;
use millrace::protocol::messages::AlterClientQuotasRequest;
use millrace::protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequestEntry, AlterClientQuotasRequestOp,
};
use millrace::protocol::messages::describe_client_quotas::ClientQuotaEntity;

use crate::broker::Broker;
use crate::test_requests;

#[test]
fn all_shards_share_a_quota() {
    const CONNECTIONS: i32 = 28;
    let broker = Broker::start("connections-quotas", &["millrace.shards=2"]);
    let entry = AlterClientQuotasRequestEntry {
        entity: vec![ClientQuotaEntity { entity_type: "user".into(), entity_name: None }],
        ops: vec![AlterClientQuotasRequestOp {
            key: "producer_byte_rate".into(),
            value: 1000.0,
            remove: false,
        }],
    };
    let request = AlterClientQuotasRequest { entries: vec![entry], validate_only: false };
    assert_eq!(broker.connect().call(&request, 1).entries[0].error_code, 0);
    // Rejected records count too. Each request takes the quota of 20 seconds.
    let request = test_requests::produce("", 1, 0, [(0, Bytes::from(vec![0; 20_000]))]);
    // The kernel spreads the connections over the shards.
    let mut clients: Vec<_> = (0..CONNECTIONS).map(|_| broker.connect()).collect();
    let pauses: Vec<_> =
        clients.iter_mut().map(|it| it.call(&request, 12).throttle_time_ms / 1000).collect();
    assert!(pauses.last().is_some_and(|seconds| *seconds > CONNECTIONS * 15), "{pauses:?}");
}
