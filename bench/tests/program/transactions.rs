//! `verify --transactions` against a broker that is killed.

use crate::broker::verify_with_kills;

#[test]
fn transactions_have_no_anomalies_although_the_broker_is_killed() {
    for (choice, protocol) in [("auto", 2), ("v1", 1)] {
        let report = verify_with_kills("transactions", &["--transactions", choice]);
        assert_eq!(report["protocol"], protocol);
        assert!(report["committed"].as_u64() > Some(0), "{report}");
        assert_eq!(report["anomalies"]["aborted-read"], 0);
    }
}
