//! Runs with TLS and SASL.

use crate::broker::run_with_broker;
use crate::support::{TempDir, run_expecting};

#[test]
fn secured_run_renews_its_sessions() {
    let mut flags = vec!["--secure", "--millrace-override", "connections.max.reauth.ms=3000"];
    flags.extend(["--rate", "200", "--warmup", "0s", "--duration", "4s"]);
    flags.extend(["--consumers", "1", "--groups", "1", "--partitions", "2"]);
    flags.extend(["--millrace-override", "offsets.topic.num.partitions=1"]);
    let (result, text) = run_with_broker("secured", &flags);
    assert!(result["incomplete_reason"].is_null(), "{text}");
    assert_eq!(result["errors"], 0, "{text}");
    assert!(result["consume"]["records"].as_u64().expect("a count") > 0, "{text}");
}

#[test]
fn security_that_cannot_be_applied_is_a_usage_error() {
    let directory = TempDir::new("client-properties");
    let file = format!("{}/client.properties", directory.as_str());
    std::fs::write(&file, "security.protocol=SASL_PLAINTEXT\n").expect("a new file");
    let broker = crate::support::StubBroker::start(&[]);
    for (flags, expected) in [
        (&["run", "--bootstrap", &broker.address, "--secure"][..], "use --command-config"),
        (&["run", "--bootstrap", &broker.address, "--command-config", &file], "GSSAPI"),
        (&["run", "--millrace", "--command-config", &file], "use --secure"),
        (&["perf-tools", "millrace", "millrace", "--secure"], "neither TLS nor SASL"),
    ] {
        let text = run_expecting(2, flags);
        assert!(text.contains(expected), "{flags:?}: {text}");
    }
}
