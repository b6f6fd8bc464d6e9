//! `server.properties` as editors and shells save it.

use std::path::PathBuf;

use millrace::config::broker_config::{Durability, RecordValidation, WatchdogAction};
use millrace::config::{self, ConfigErrors, Level, LoadedConfig, document};

use super::{environment, notices, problems, start};

fn load_saved(name: &str, bytes: &[u8], overrides: &[&str]) -> Result<LoadedConfig, ConfigErrors> {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&path, bytes).expect("a new file");
    let overrides: Vec<String> = overrides.iter().map(|&text| text.to_owned()).collect();
    config::load_file(Some(&path), &overrides, &environment())
}

#[test]
fn encodings_and_invisible_characters_do_not_change_the_settings() {
    let text = "log.dirs=/größe\r\nlog.retention.hours=-1\r\n";
    let marked = format!("\u{feff}{text}");
    for bytes in [
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        marked.clone().into_bytes(),
        b"log.dirs=/gr\xf6\xdfe\rlog.retention.hours=-1".to_vec(),
        "log.dirs\u{a0}=\u{a0}/größe\n\u{feff}log.retention.hours=-1\u{200b}\u{a0}\n".into(),
    ] {
        let loaded = load_saved("encodings.properties", &bytes, &[]).expect("starts");
        assert_eq!(loaded.notices, [], "{bytes:x?}");
        assert_eq!(
            document::properties(&loaded.config),
            document::properties(&start(text)),
            "{bytes:x?}"
        );
    }
}

#[test]
fn paths_are_kept_exactly_with_a_warning() {
    for (bytes, path, remark) in [
        (&b"log.dirs=/a\xc2\xa0"[..], "/a\u{a0}", "invisible character"),
        (b"# \xe4\nlog.dirs=/\xc3\x84", "/Ã\u{84}", "read as ISO 8859-1"),
        (b"log.dirs=\"/a\"", "\"/a\"", "quotation marks"),
        (b"log.dirs=/a # fast disk", "/a # fast disk", "move the comment"),
    ] {
        let loaded = config::load(bytes, &[], &environment()).expect("starts");
        assert_eq!(loaded.config.log_dirs, [PathBuf::from(path)]);
        assert!(loaded.notices[0].message.contains(remark), "{:?}", loaded.notices);
    }
}

#[test]
fn file_without_a_known_setting_is_reported() {
    let load = |bytes: &[u8], overrides: &[&str]| load_saved("other.txt", bytes, overrides);
    for (bytes, reason) in [
        (&b"{\"log.dirs\": \"/a\"}"[..], "no setting that millrace knows"),
        (b"KAFKA_LOG_DIRS=/a\n", "no setting that millrace knows"),
        (b"\x1f\x8b\x08\0\0\0\0\0", "binary"),
        (&vec![b'#'; 2 << 20], "larger than 1 MiB"),
    ] {
        let errors = load(bytes, &[]).expect_err(reason).to_string();
        assert!(errors.contains("other.txt: ") && errors.contains(reason), "{errors}");
    }
    for (bytes, remark) in [(&b"a=b"[..], "no setting that"), (b"# a\n", "contains no settings")] {
        let notices = load(bytes, &["log.dirs=/a"]).expect("starts").notices;
        assert!(notices[0].level == Level::Warning && notices[0].message.contains(remark));
    }
}

#[test]
fn letter_case_matters_only_where_it_does_in_kafka() {
    let config = start(
        "listener.security.protocol.map=PLAINTEXT:plaintext\nmillrace.durability=Written\n\
         millrace.validate.records=HEADERS\nmillrace.watchdog.action=Abort\ndelete.topic.enable=FALSE",
    );
    assert_eq!(config.millrace.durability, Durability::Written);
    assert_eq!(config.millrace.validation, RecordValidation::Headers);
    assert_eq!(config.millrace.watchdog_action, WatchdogAction::Abort);
    assert!(!config.topics.delete);
    let refused = problems("listener.security.protocol.map=PLAINTEXT:ssl");
    assert!(refused[0].contains("a TLS listener needs a key"), "{refused:?}");
    for key in ["LOG.DIRS", "log_dirs", "KAFKA_LOG_DIRS"] {
        let expected = format!("{key}: unknown setting; did you mean log.dirs?");
        assert_eq!(notices(&format!("{key}=/a"), Level::Warning), [expected]);
    }
}

#[test]
fn printed_configuration_is_text_that_gives_the_same_values() {
    let config = start(r"broker.rack=a\nnum.partitions=9\u001b\\");
    let printed = document::properties(&config);
    assert!(!printed.contains('\x1b'), "{printed}");
    let again = start(&printed);
    assert_eq!((again.rack, again.topics.partitions), (config.rack, 1));
}
