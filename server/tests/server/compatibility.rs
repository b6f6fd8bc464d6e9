//! `docs/reference/apis.md` is up to date, and its table of Kafka's APIs is consistent.

use std::path::Path;

use millrace::api::SERVED;
use millrace::document::compatibility::{self, KAFKA};
use millrace::document::deprecated;
use millrace::protocol::ApiKey;

mod kafka_data;

/// Compares a page in `docs/` with its generated content.
pub fn check_page(name: &str, written: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, written).expect("the document can be written");
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == written,
        "docs/{name} is out of date: run `UPDATE_DOCS=1 tools/test unit server documentation`"
    );
}

#[test]
fn documentation_is_up_to_date() {
    check_page("reference/apis.md", &compatibility::markdown());
    check_page("reference/deprecated.md", &deprecated::markdown());
}

#[test]
fn apis_of_kafka_are_sorted_and_include_all_known_ones() {
    assert!(KAFKA.is_sorted_by(|a, b| a.key < b.key));
    for api in ApiKey::ALL {
        let Some(kafkas) = KAFKA.iter().find(|kafkas| kafkas.key == api.code()) else {
            assert!(!SERVED.contains(api), "{api} is not an API of Kafka's brokers");
            continue;
        };
        let spec = api.spec();
        assert_eq!((spec.name, (spec.min, spec.max)), (kafkas.name, kafkas.versions));
    }
}

#[test]
fn supported_apis_are_sorted_and_others_have_a_reason() {
    assert!(SERVED.is_sorted_by(|a, b| a < b));
    for api in KAFKA.iter().filter(|api| !SERVED.iter().any(|ours| ours.code() == api.key)) {
        assert!(!api.note.is_empty(), "{} needs a reason", api.name);
    }
}
