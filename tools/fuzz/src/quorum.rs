//! A target for what controllers read from each other, and from their disks.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::LazyLock;

use millrace::launch::ControllerTemplate;
use millrace_controller::{Address, Connection, Quorum, QuorumSettings, STATE_FILE, Transport};
use millrace_formats::codec::Message;
use millrace_io::Env;
use millrace_io::sim::{FileCopy, Sim};
use millrace_metadata::snapshot_schedule::SnapshotSettings;
use millrace_protocol::ApiKey;
use millrace_protocol::messages::{MillraceQuorumRequest, Request};

use crate::Target;
use crate::damage::Damage;
use crate::texts::load_settings;

/// Two controllers found a cluster, and a third joins with a snapshot. Then the leader resigns, and all restart.
pub const QUORUM: Target = Target {
    name: "quorum",
    seeds: Damage::seeds,
    run: fuzz_quorum,
    memory_bytes_max: |_| 128 << 20,
};

const DIR: &str = "/data";
const PHASE_MS: u64 = 2_000;

/// The port of each node is its id.
static NODES: LazyLock<[QuorumSettings; 3]> = LazyLock::new(|| {
    [1, 2, 3].map(|id| {
        let config = load_settings(format!(
            "process.roles=controller
             node.id={id}
             log.dirs={DIR}/{id}
             listeners=C://10.0.0.1:{id}
             controller.listener.names=C
             controller.quorum.bootstrap.servers=10.0.0.1:1,10.0.0.1:2
             controller.quorum.auto.join.enable=true"
        ));
        let bound = vec![("C".to_owned(), ([10, 0, 0, 1], id).into())];
        let template = ControllerTemplate::new(config.expect("valid"), bound, u32::MAX);
        QuorumSettings {
            idle_interval_ms: 500,
            segment_bytes: 500,
            snapshots: SnapshotSettings {
                record_bytes_max: 500,
                retention_bytes: 0,
                ..SnapshotSettings::default()
            },
            ..template.expect("it is a controller").quorum_settings()
        }
    })
});

#[derive(Clone)]
struct Network {
    env: Env,
    damage: Rc<Damage>,
    nodes: Rc<RefCell<BTreeMap<i32, Quorum>>>,
}

struct Link(Network, Quorum);

impl Transport for Network {
    type Connection = Link;

    async fn connect(&self, address: &Address, _: u64) -> Result<Link, String> {
        self.sleep(1).await;
        let peer = self.nodes.borrow().get(&address.port.into()).cloned();
        Ok(Link(self.clone(), peer.ok_or("refused")?))
    }
}

impl Connection for Link {
    fn offered_versions(&self, _: ApiKey) -> Option<(i16, i16)> {
        Some((0, 0))
    }

    async fn call<R: Request>(&self, request: &R, _: u64) -> Result<R::Response, String> {
        let Self(network, peer) = self;
        network.sleep(10).await;
        let request: MillraceQuorumRequest = network.carry(request)?;
        network.carry(&peer.exchange(request).await)
    }

    async fn closed(&self) {
        std::future::pending().await
    }
}

impl Network {
    async fn sleep(&self, ms: u64) {
        self.env.sleep_until(self.env.now().plus_ms(ms)).await;
    }

    fn carry<M: Message>(&self, message: &impl Message) -> Result<M, String> {
        let bytes = message.to_bytes(0).map_err(|error| error.to_string())?;
        M::from_bytes(0, self.damage.apply(&bytes)).map_err(|error| error.to_string())
    }

    /// Starts each group of nodes after the previous one, and stops the leader in the end.
    async fn run(self, groups: Vec<&[QuorumSettings]>) {
        for group in groups {
            for settings in group {
                let started = Quorum::start(self.env.clone(), settings.clone(), self.clone()).await;
                self.nodes.borrow_mut().extend(started.map(|it| (settings.node_id, it)));
            }
            self.sleep(PHASE_MS).await;
        }
        let nodes = Vec::from_iter(self.nodes.borrow().values().cloned());
        let statuses = Vec::from_iter(nodes.iter().map(Quorum::status));
        let led =
            statuses.iter().filter(|it| it.leader_id.is_some() && it.voters.len() == NODES.len());
        assert!(!self.damage.is_none() || led.count() == NODES.len(), "{statuses:?}");
        if let Some(leader) = nodes.iter().find(|it| it.status().is_active) {
            leader.stop().await;
        }
    }
}

/// Changes the first copy in a state file, and keeps its checksum valid.
fn change_state(file: &mut [u8], damage: &Damage) {
    let (checksum, rest) = file.split_at_mut(4);
    let size = u32::from_be_bytes(*rest.first_chunk().expect("the file is complete"));
    // The size and the version precede the state.
    let covered = &mut rest[..6 + size as usize];
    assert_eq!(checksum, crc32c::crc32c(covered).to_be_bytes());
    let changed = damage.apply(covered);
    covered.copy_from_slice(&changed);
    checksum.copy_from_slice(&crc32c::crc32c(covered).to_be_bytes());
}

fn fuzz_quorum(input: &[u8]) {
    let (sim, damage) = (Sim::new(1), Rc::new(Damage::new(input)));
    let run = |groups| {
        let network = Network { env: sim.env(0), damage: Rc::clone(&damage), nodes: Rc::default() };
        sim.run(network.run(groups)).expect("time passes");
        sim.kill();
    };
    run(vec![&NODES[..2], &NODES[2..]]);
    let mut files = sim.copy_tree(Path::new(DIR));
    for (path, file) in &mut files {
        let Some(file) = file else { continue };
        let mut bytes = file.written_bytes();
        if path.ends_with(STATE_FILE) {
            change_state(&mut bytes, &damage);
        }
        *file = FileCopy::new(&damage.apply(&bytes));
    }
    sim.replace_tree(Path::new(DIR), &files).expect("the disk has room");
    run(vec![&NODES[..]]);
}
