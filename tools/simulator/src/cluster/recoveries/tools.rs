//! Runs the commands of users on mirrors of the simulated disks and of the bucket, and applies what they change.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use futures_lite::future::block_on;
use millrace::cluster::connection::HostPort;
use millrace_config::BrokerConfig;
use millrace_formats::record::control::VoterEndpoint;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset};
use millrace_metadata::configs::ResourceKind;
use millrace_offline::backup;
use millrace_offline::bucket_restore::{self, Restore};
use millrace_offline::directory::random_uuid;
use millrace_offline::quarantine::{self, adopt};
use millrace_offline::quorum_recovery::{self, Survivor};
use millrace_offline::repair::repair_with_seed;
use millrace_offline::take_over::TakeOver;
use millrace_protocol::messages::DescribeConfigsRequest;
use millrace_protocol::messages::describe_configs::DescribeConfigsRequestResource;

use super::super::super::mirror::Mirror;
use super::super::Cluster;
use super::super::clients::Route;
use super::super::layout::CONTROLLER_LISTENER;
use super::super::machine::Machine;
use super::super::network::controller_host_port;
use super::{Operator, TIERED};

const BUCKET_DIR: &str = "/bucket";
const BACKUP_DIR: &str = "/backup";
const TIERING_STATUS: &str = "millrace.tiering.status";
/// More writes than the probes and claims of starting brokers explain.
const WRITES_MIN: u64 = 30;

/// A quarantined directory. The best one of a partition is the greatest.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Quarantine {
    last_epoch: LeaderEpoch,
    end_offset: Offset,
    pub broker: NodeId,
    name: PathBuf,
}

fn paths(mirror: &Mirror, dirs: &[&str]) -> Vec<PathBuf> {
    dirs.iter().map(|dir| mirror.path(dir)).collect()
}

/// Gives a machine the log directories of a mirror.
fn load_disk(machine: &Machine, mirror: &Mirror) -> io::Result<()> {
    let mut dirs = machine.log_dirs.iter().map(Path::new);
    dirs.try_for_each(|dir| machine.sim.replace_tree(dir, &mirror.read(dir)?))
}

impl Cluster {
    /// Fails the run if a command does.
    fn command<T>(&self, name: &str, run: impl FnOnce(&mut Vec<u8>) -> io::Result<T>) -> Option<T> {
        let mut out = Vec::new();
        let result = run(&mut out);
        self.say(format_args!("runs {name}\n{}", String::from_utf8_lossy(&out)));
        result.inspect_err(|error| self.context.fail(format!("{name} fails: {error}"))).ok()
    }

    /// Runs a command that changes the log directories of a stopped node.
    fn edit_disk(
        &self,
        name: &str,
        machine: &Machine,
        run: impl FnOnce(&Mirror, &mut Vec<u8>) -> io::Result<()>,
    ) -> Option<()> {
        self.command(name, |out| {
            let mirror = Mirror::of(&machine.sim)?;
            run(&mirror, out).and_then(|()| load_disk(machine, &mirror))
        })
    }

    pub(super) fn recover_quorum_on(&self, machine: &Machine) -> Option<()> {
        let HostPort { host, port } = controller_host_port(machine.host);
        let endpoints = vec![VoterEndpoint { name: CONTROLLER_LISTENER.into(), host, port }];
        self.edit_disk("recover-quorum", machine, |mirror, out| {
            let survivor =
                Survivor { node_id: machine.id, dir: mirror.path(machine.log_dirs[0]), endpoints };
            quorum_recovery::recover(&survivor, true, machine.wall_ms(), out).map(drop)
        })
    }

    pub(super) fn accept_loss_on(&self, machine: &Machine) -> Option<()> {
        self.edit_disk("repair --accept-loss", machine, |mirror, out| {
            let mut dirs = paths(mirror, machine.log_dirs).into_iter();
            dirs.try_for_each(|dir| {
                repair_with_seed(&dir, true, self.context.rng.below(u64::MAX), out).map(drop)
            })
        })
    }

    /// The quarantined copies of a topic with one partition.
    pub(super) fn list_quarantines(&self, topic: &str) -> Option<Vec<Quarantine>> {
        self.command("storage quarantine", |_| {
            let mut all = Vec::new();
            for machine in self.brokers() {
                let mirror = Mirror::of(&machine.sim)?;
                let found = quarantine::list(&paths(&mirror, machine.log_dirs))?.into_iter();
                all.extend(found.filter(|it| it.topic == topic).map(|it| Quarantine {
                    last_epoch: it.last_epoch,
                    end_offset: it.end_offset,
                    broker: machine.id,
                    name: it.directory.file_name().unwrap_or_default().into(),
                }));
            }
            Ok(all)
        })
    }

    pub(super) fn adopt(&self, topic: &str, from: Quarantine) -> Option<()> {
        let machine = self.machine(from.broker)?;
        self.edit_disk("storage adopt", machine, |mirror, out| {
            let request = adopt::Request {
                node_id: machine.id,
                dirs: paths(mirror, machine.log_dirs),
                metadata_dir: mirror.path(machine.log_dirs[0]),
                topic: topic.to_owned(),
                into: topic.to_owned(),
                partition: None,
                from: Some(from.name),
            };
            adopt::adopt(&request, true, out).map(drop)
        })
    }

    /// Backs up all nodes at the same moment.
    pub(super) fn back_up(&self) -> Option<Vec<Mirror>> {
        let back_up = |machine: &Machine| {
            self.command("backup", |out| {
                let (source, target) = (Mirror::of(&machine.sim)?, Mirror::new()?);
                let (from, to) = (paths(&source, machine.log_dirs), target.path(BACKUP_DIR));
                backup::backup(&from, &to, backup::Options::default(), out).map(|_| target)
            })
        };
        self.machines.iter().map(back_up).collect()
    }

    /// Follows "Restore a whole cluster" in the manual, up to the start of the nodes.
    pub(super) fn restore_backups(&self, backups: &[Mirror]) -> Option<()> {
        for (machine, backup) in self.machines.iter().zip(backups) {
            self.command("restore", |out| {
                let to = paths(backup, machine.log_dirs);
                backup::restore(&backup.path(BACKUP_DIR), &to, backup::Options::default(), out)?;
                load_disk(machine, backup)
            })?;
        }
        self.recover_quorum_on(self.machine(*self.context.rng.choose(&self.layout.controllers)?)?)
    }

    /// What `health` asks a broker.
    pub(super) fn tiering_status(&self, broker: NodeId) -> Option<String> {
        let resource = DescribeConfigsRequestResource {
            resource_type: ResourceKind::BROKER.0,
            resource_name: broker.to_string().into(),
            configuration_keys: Some(vec!["node.id".into(), TIERING_STATUS.into()]),
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let clients = Rc::clone(&self.clients);
        let ask = async move { clients.call(&mut Route::default(), broker, &request).await };
        let configs = self.finish(ask)??.results.pop()?.configs;
        Some(configs.into_iter().find(|it| it.name.as_str() == TIERING_STATUS)?.value?.to_string())
    }

    /// The configuration with which a command finds the bucket and the directories of a node.
    fn config_in(&self, machine: &Machine, disk: &Mirror, bucket: &Path) -> BrokerConfig {
        let list = |dirs| {
            Vec::from_iter(paths(disk, dirs).iter().map(|it| it.display().to_string())).join(",")
        };
        let overrides = [
            format!("log.dirs={}", list(machine.log_dirs)),
            format!("millrace.wal.dirs={}", list(&machine.wal_dirs)),
            format!("rsm.config.storage.root={}", bucket.display()),
        ];
        machine.config(&self.layout, &overrides, &self.context.rng)
    }
}

impl Operator {
    /// Runs a command on a directory that has the objects of the bucket. No time passes for the cluster meanwhile.
    fn edit_bucket<T>(&self, run: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
        let (mirror, before) = (Mirror::new()?, self.store.bucket.objects.borrow().clone());
        let root = mirror.path(BUCKET_DIR);
        for (key, object) in &before {
            let path = root.join(key);
            fs::create_dir_all(path.parent().unwrap_or(&root))?;
            fs::write(path, &object.bytes)?;
        }
        let result = run(&root)?;
        self.store.bucket.objects.borrow_mut().retain(|key, _| root.join(key).exists());
        for (path, _) in
            mirror.read(Path::new(BUCKET_DIR))?.iter().filter(|(_, file)| file.is_some())
        {
            let key = path.strip_prefix(BUCKET_DIR).map_err(io::Error::other)?.to_string_lossy();
            let bytes = fs::read(mirror.path(path))?;
            if before.get(&*key).is_none_or(|old| old.bytes != bytes) {
                self.store.write_object(&key, bytes.into());
            }
        }
        Ok(result)
    }

    /// Waits until the brokers have either got the bucket or been refused, and runs the command that a refusal names.
    pub(super) fn take_bucket_over(&self) -> Option<()> {
        let cluster = self.cluster();
        let writes = self.store.bucket.writes.get();
        let claim = || {
            let status = cluster.tiering_status(cluster.leader_of(TIERED)?.id)?;
            Some(status.split_once("--claim ")?.1.split(['`', ' ']).next()?.to_owned())
        };
        cluster.expect("the brokers use the bucket or are refused", || {
            claim().is_some() || self.store.bucket.writes.get() > writes + WRITES_MIN
        })?;
        let Some(claim) = claim() else { return Some(()) };
        cluster.command("storage take-over --force", |_| {
            let (machine, disk) = (&cluster.machines[0], Mirror::new()?);
            self.edit_bucket(|bucket| {
                let (config, claim) = (
                    cluster.config_in(machine, &disk, bucket),
                    claim.parse().map_err(io::Error::other)?,
                );
                let found = block_on(TakeOver::examine(&config, claim, machine.wall_ms()));
                found.and_then(|it| block_on(it.execute())).map_err(io::Error::other)
            })
        })
    }

    /// Runs `storage restore` on all nodes of an empty cluster. Returns whether it has demanded `--accept-loss`.
    pub(super) fn restore_from_bucket(&self, cluster: &Cluster) -> Option<bool> {
        let (id, founder) = (random_uuid(), cluster.controllers().next()?);
        let others = cluster.machines.iter().filter(|it| it.id != founder.id);
        let mut options = bucket_restore::Options {
            takes_over: true,
            now_ms: founder.wall_ms(),
            ..Default::default()
        };
        cluster.command("storage restore", |_| {
            self.edit_bucket(|bucket| {
                for machine in [founder].into_iter().chain(others) {
                    let disk = Mirror::new()?;
                    let config = cluster.config_in(machine, &disk, bucket);
                    let restore =
                        |options| Restore::new(&config, options, |_| {}).map_err(io::Error::other);
                    if machine.id == founder.id {
                        let report = block_on(restore(options.clone())?.examine())
                            .map_err(io::Error::other)?;
                        cluster.say(format_args!("{report:?}"));
                        options.accepts_loss = !report.losses.is_empty();
                    }
                    block_on(restore(options.clone())?.execute(id)).map_err(io::Error::other)?;
                    load_disk(machine, &disk)?;
                }
                Ok(options.accepts_loss)
            })
        })
    }
}
