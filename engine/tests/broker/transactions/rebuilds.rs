//! Transaction indexes are rebuilt where they are missing, stale or corrupt, and only there.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_engine::log::transaction_index::AbortedTransaction;
use millrace_io::sim::Sim;

use super::history::{History, fetch};
use super::{ABORT, End, WRITE, run, small_segments, with_config};
use crate::broker::harness::LOG_DIR;

type Files = BTreeMap<PathBuf, Vec<u8>>;
/// What becomes of a file, or none if it is removed.
type Corruption = fn(&[u8]) -> Option<Vec<u8>>;

fn partition_dir() -> PathBuf {
    Path::new(LOG_DIR).join("orders-0")
}

/// The files in a directory whose names contain `part`.
fn files(sim: &Sim, dir: PathBuf, part: &'static str) -> Files {
    let env = sim.env(0);
    let read = async move {
        let mut files = Files::new();
        for entry in env.list_dir(&dir).await.unwrap() {
            if entry.name.contains(part) {
                files
                    .insert(entry.path.clone(), env.read_file(&entry.path, 1 << 30).await.unwrap());
            }
        }
        files
    };
    sim.run(read).unwrap()
}

fn indexes(sim: &Sim) -> Files {
    files(sim, partition_dir(), ".txnindex")
}

/// Replaces or removes a file.
fn set_file(sim: &Sim, path: &Path, content: Option<Vec<u8>>) {
    let (env, path) = (sim.env(0), path.to_owned());
    let change = async move {
        match content {
            Some(content) => env.write_file_atomically(&path, content.into()).await.unwrap(),
            None => env.remove_file(&path).await.unwrap(),
        }
        env.sync_dir(path.parent().unwrap()).await.unwrap();
    };
    sim.run(change).unwrap();
}

/// Leaves `partition.metadata` as Kafka writes it. Early releases of millrace keep it like that when they append.
fn remove_own_metadata(sim: &Sim) {
    let (path, text) = files(sim, partition_dir(), PARTITION_METADATA).pop_first().unwrap();
    let topic_id = PartitionMetadata::from_text(str::from_utf8(&text).unwrap()).unwrap().topic_id;
    set_file(sim, &path, Some(PartitionMetadata::new(topic_id, 0).to_text().into()));
}

/// A log after a clean shutdown. Its active segment has an aborted transaction too.
fn written_log() -> (Sim, History) {
    let sim = Sim::new(70);
    let history = run(&sim, (with_config(small_segments()), End::Shutdown), async |client| {
        let mut history = History::default();
        history.append_random(client, 100).await;
        history.append(client, &[WRITE, ABORT]).await;
        history
    });
    (sim, history)
}

fn check(sim: &Sim, history: &History, end: End) {
    let history = history.clone();
    run(sim, (with_config(small_segments()), end), async move |client| {
        history.check(client, 0).await;
    });
}

/// An index that is well-formed, but lacks an entry.
fn without_last_entry(index: &[u8]) -> Vec<u8> {
    let mut entries = AbortedTransaction::parse_index(index).unwrap();
    entries.pop();
    AbortedTransaction::encode_index(&entries)
}

#[test]
fn a_missing_or_corrupt_index_is_rebuilt() {
    let (sim, history) = written_log();
    let intact = indexes(&sim);
    assert!(intact.values().filter(|index| !index.is_empty()).count() > 3);
    let corruptions: [Corruption; 3] =
        [|_| None, |index| Some([index, &[1]].concat()), |index| Some(vec![0; index.len()])];
    for corrupt in corruptions {
        for (path, index) in &intact {
            set_file(&sim, path, corrupt(index));
        }
        check(&sim, &history, End::Shutdown);
        assert_eq!(indexes(&sim), intact);
    }
}

#[test]
fn the_indexes_of_an_early_release_are_rebuilt_once() {
    let (sim, history) = written_log();
    let intact = indexes(&sim);
    let make_stale = || {
        for (path, index) in &intact {
            set_file(&sim, path, Some(without_last_entry(index)));
        }
    };
    make_stale();
    remove_own_metadata(&sim);
    for (path, _) in files(&sim, partition_dir(), ".snapshot").iter().step_by(2) {
        set_file(&sim, path, None);
    }
    check(&sim, &history, End::PowerCut);
    assert_eq!(indexes(&sim), intact);
    check(&sim, &history, End::Shutdown);
    make_stale();
    let stale = indexes(&sim);
    run(&sim, (with_config(small_segments()), End::Shutdown), async |_| {});
    assert_eq!(indexes(&sim), stale, "the segments were read again");
}

#[test]
fn the_indexes_are_rebuilt_once_after_a_downgrade() {
    let (sim, history) = written_log();
    let intact = indexes(&sim);
    for is_downgraded in [true, false] {
        for (path, index) in &intact {
            set_file(&sim, path, Some(without_last_entry(index)));
        }
        if is_downgraded {
            // An early release removes these files when it starts, and leaves `partition.metadata` as it is.
            for path in files(&sim, LOG_DIR.into(), "millrace-reserve-").keys() {
                set_file(&sim, path, None);
            }
            check(&sim, &history, End::Shutdown);
        } else {
            run(&sim, (with_config(small_segments()), End::Shutdown), async |_| {});
        }
        assert_eq!(indexes(&sim) == intact, is_downgraded);
    }
}

#[test]
fn the_indexes_of_kafka_are_trusted_if_it_has_flushed_them() {
    for was_clean in [true, false] {
        let (sim, history) = written_log();
        remove_own_metadata(&sim);
        let mut removed = files(&sim, LOG_DIR.into(), "millrace-");
        if !was_clean {
            removed.extend(files(&sim, LOG_DIR.into(), ".kafka_cleanshutdown"));
        }
        removed.keys().for_each(|path| set_file(&sim, path, None));
        // Only a scan of the segment finds the missing entry.
        let (path, index) = indexes(&sim).into_iter().find(|(_, index)| !index.is_empty()).unwrap();
        set_file(&sim, &path, Some(without_last_entry(&index)));
        if was_clean {
            run(&sim, (with_config(small_segments()), End::Kill), async |_| {});
        } else {
            check(&sim, &history, End::Kill);
        }
        assert_eq!(indexes(&sim)[&path] != index, was_clean);
    }
}

/// Kafka removes the suffix `.swap` from the files of a compacted segment one by one.
#[test]
fn an_index_survives_a_compaction_in_which_kafka_was_interrupted() {
    let kinds = ["log", "index", "timeindex", "txnindex"];
    for renamed in 0..kinds.len() {
        let (sim, history) = written_log();
        remove_own_metadata(&sim);
        files(&sim, LOG_DIR.into(), "millrace-").keys().for_each(|path| set_file(&sim, path, None));
        let (path, index) = indexes(&sim).into_iter().find(|(_, index)| !index.is_empty()).unwrap();
        let all = files(&sim, partition_dir(), ".");
        for kind in &kinds[renamed..] {
            let live = path.with_extension(kind);
            set_file(&sim, &live.with_added_extension("swap"), Some(all[&live].clone()));
            set_file(&sim, &live, None);
        }
        check(&sim, &history, End::Kill);
        assert_eq!(indexes(&sim)[&path], index, "after {renamed} files");
    }
}

#[test]
fn an_index_that_changes_while_the_broker_runs_fails_the_fetch() {
    let (sim, _) = written_log();
    let intact = indexes(&sim);
    run(&sim, (with_config(small_segments()), End::Kill), async move |client| {
        for (path, index) in intact {
            let changed = without_last_entry(&index).into();
            client.env().write_file_atomically(&path, changed).await.unwrap();
        }
        let result = fetch(client, 0, 1 << 20).await;
        assert_eq!(result.err(), Some(millrace_engine::shard::call::ReadError::Corrupt));
    });
}
