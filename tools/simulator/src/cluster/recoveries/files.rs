//! Files that a broker loses, and a prefix that is mistyped.

use std::path::{Path, PathBuf};

use millrace_formats::types::Offset;
use millrace_io::sim::{FileCopy, TreeCopy};

use super::super::super::batch::RECORDS_AT;
use super::super::layout::SESSION_MS;
use super::super::machine::Machine;
use super::super::tiering::situations::Situation;
use super::ledger::Promise;
use super::{Operator, PLAIN, SINGLE, TIERED};
use crate::copied_files::bytes_of;

/// In this time, a segment is filled, uploaded and deleted from the disks. Milliseconds.
const UPLOAD_MS: u64 = 2_500;

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|it| it == extension)
}

impl Machine {
    /// Changes the files of the first partition of a topic. No process may be running.
    fn edit_partition(
        &self,
        topic: &str,
        edit: impl FnOnce(&mut TreeCopy) -> Option<()>,
    ) -> Option<()> {
        let mut dirs = self.log_dirs.iter().map(|dir| Path::new(dir).join(format!("{topic}-0")));
        let dir = dirs.find(|dir| !self.sim.copy_tree(dir).is_empty())?;
        let mut files = self.sim.copy_tree(&dir);
        edit(&mut files)?;
        self.sim.replace_tree(&dir, &files).ok()
    }
}

impl Operator {
    fn set_outage(&self, is_down: bool) {
        self.store.bucket.fault.set(is_down.then_some((Situation::Refused, 100)));
    }

    /// The broker leads again before the segment is uploaded.
    pub(super) fn lose_segment(&self) -> Option<()> {
        let cluster = self.cluster();
        let rng = &cluster.context.rng;
        let topic = if rng.chance_percent(70) { TIERED } else { PLAIN };
        let (id, machine) = (cluster.first_partition(topic)?, cluster.leader_of(topic)?);
        self.set_outage(true);
        self.write(topic, 20)?;
        cluster.stop(machine)?;
        machine.edit_partition(topic, |files| {
            let segments = files.keys().filter(|path| has_extension(path, "log"));
            let path: PathBuf = segments.rev().nth(rng.between(2, 4) as usize)?.clone();
            cluster.say(format_args!("broker {} loses {}", machine.id, path.display()));
            if rng.chance_percent(70) {
                files.retain(|other, _| other.file_stem() != path.file_stem());
                return Some(());
            }
            let file = files.get_mut(&path)?.as_mut()?;
            let mut bytes = bytes_of(file);
            bytes[2 * RECORDS_AT] ^= 1;
            *file = FileCopy::new(&bytes);
            Some(())
        })?;
        self.settle()?;
        cluster.prefer_leader(id, machine.id)?;
        cluster.wait(SESSION_MS);
        self.set_outage(false);
        cluster.wait(UPLOAD_MS);
        Some(())
    }

    /// One broker or all of them run with the wrong prefix for a while.
    pub(super) fn mistype_prefix(&self) -> Option<()> {
        let cluster = self.cluster();
        let (leader, is_everywhere) =
            (cluster.leader_of(TIERED)?, cluster.context.rng.chance_percent(60));
        let wrong = Vec::from_iter(
            cluster.brokers().iter().filter(|it| is_everywhere || it.id == leader.id),
        );
        for overrides in [vec!["rsm.config.key.prefix=clustre/".to_owned()], Vec::new()] {
            for machine in &wrong {
                cluster.stop(machine)?;
                machine.overrides.replace(overrides.clone());
                cluster.start_node(machine.id);
                // With the wrong prefix, a follower that has fallen behind the leader's disk cannot catch up.
                cluster.expect("the broker serves", || machine.client().is_some())?;
                cluster.wait(SESSION_MS);
            }
            cluster.reconnect()?;
            cluster.prefer_leader(cluster.first_partition(TIERED)?, leader.id);
            self.write(SINGLE, 6)?;
            cluster.wait(UPLOAD_MS);
        }
        Some(())
    }

    /// Stops the broker of the single replica while only the bucket has the start of an aborted transaction. Returns its first local offset.
    fn stop_within_transaction(&self, machine: &Machine) -> Option<Offset> {
        let cluster = self.cluster();
        self.await_local_start(SINGLE, self.abort_transaction()?)?;
        self.set_outage(true);
        self.write(SINGLE, 1)?;
        cluster.stop(machine)?;
        self.set_outage(false);
        machine.first_segment(&format!("{SINGLE}-0"), cluster.first_partition(SINGLE)?.topic_id)
    }

    /// Deleting them is a common remedy with Kafka.
    pub(super) fn lose_producer_snapshots(&self) -> Option<()> {
        let cluster = self.cluster();
        let machine = cluster.leader_of(SINGLE)?;
        self.stop_within_transaction(machine)?;
        machine.edit_partition(SINGLE, |files| {
            files.retain(|path, _| !has_extension(path, "snapshot"));
            Some(())
        })
    }

    /// Follows "Missing partitions" in the manual.
    pub(super) fn repair_lost_partition(&self) -> Option<()> {
        let cluster = self.cluster();
        let machine = cluster.leader_of(SINGLE)?;
        let local_start = self.stop_within_transaction(machine)?;
        let loses_directory = cluster.context.rng.chance_percent(50);
        machine.edit_partition(SINGLE, |files| {
            let is_of_segment = |path: &Path| {
                path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"0"))
            };
            files.retain(|path, _| !loses_directory && !is_of_segment(path));
            Some(())
        })?;
        self.ledger.lower(0..self.ledger.count(), Promise::Nothing, |it| {
            it.topic == SINGLE && it.offset >= local_start
        });
        if loses_directory {
            cluster.start_node(machine.id);
            cluster.expect("the broker serves", || machine.client().is_some())?;
            cluster.wait(2 * SESSION_MS);
            cluster.stop(machine)?;
        }
        cluster.accept_loss_on(machine)
    }
}
