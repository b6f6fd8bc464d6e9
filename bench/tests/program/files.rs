//! Files as people save them, and text from other programs in the output.

use std::path::Path;

use crate::support::{
    self, StubBroker, TempDir, combined_output, run_expecting, run_to_completion,
};

const SHORT_RUN: [&str; 6] = ["--duration", "200ms", "--warmup", "0s", "--consumers", "0"];

fn save(directory: &TempDir, name: &str, bytes: &[u8]) -> String {
    let path = directory.0.join(name);
    std::fs::write(&path, bytes).expect("a new file");
    path.to_str().expect("a UTF-8 path").to_owned()
}

/// What `>` writes in Windows PowerShell.
fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn edited_copy_of_a_scenario_runs() {
    let stub = StubBroker::start(&[]);
    let directory = TempDir::new("scenario-copy");
    let text = include_str!("../../scenarios/keyed-small.toml");
    let text = text.replace("producers = 8", "producers = 3").replace("\"50k\"", "\"1K\"");
    // The stub answers only the first partition of a request.
    let text = text.replace("request_partitions = 48", "request_partitions = 1");
    let file = save(&directory, "mine.toml", &utf16(&text));
    for (name, start) in [("a", &["scenario", &file][..]), ("b", &["run", "--workload", &file])] {
        let out = format!("{}/{name}", directory.as_str());
        let target = ["--bootstrap", &stub.address, "--partitions", "6", "--out", &out];
        run_expecting(0, &[start, &target, &SHORT_RUN].concat());
        let result = support::read_result(Path::new(&out));
        assert_eq!(result["errors"], 0);
        assert_eq!(result["workload"]["producers"], 3);
        assert_eq!(result["workload"]["keys"], "zipf:100000:1.1");
    }
}

#[test]
fn saved_result_is_read_as_utf16_and_printed_as_text() {
    let stub = StubBroker::start(&[]);
    let flags = [&SHORT_RUN[..], &["--rate", "100"]].concat();
    let mut result = support::run_benchmark("saved-text", &stub.address, &flags);
    result["notes"] = serde_json::json!(["client a\nforged\u{1b}[2J"]);
    let directory = TempDir::new("saved-text-copy");
    let file = save(&directory, "result.json", &utf16(&format!("{result:#}")));
    let page = format!("{}/report.html", directory.as_str());
    let text = combined_output(&run_to_completion(&["report", &file, "--text", "--out", &page]));
    assert!(text.contains(r"a\nforged\u{1b}[2J") && !text.contains('\x1b'), "{text}");
}

#[test]
fn error_cannot_forge_lines_or_control_the_terminal() {
    let text = combined_output(&run_to_completion(&["report", "/nowhere\nwrote \x1b[2J"]));
    assert!(text.contains("/nowhere\n    wrote \\u{1b}[2J"), "{text}");
}
