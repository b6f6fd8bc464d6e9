//! `hand-over` and `hand-back`: executes the steps that [`millrace_offline::hand_over`] plans.

use std::io::Write;
use std::time::Duration;

use clap::Args;
use millrace_admin::quorum::{Locator, Quorum, Replica};
use millrace_client::clock::{now, sleep};
use millrace_client::cluster::{Cluster, parse_bootstrap};
use millrace_client::error_code::is_retriable;
use millrace_client::request_error::RequestError;
use millrace_formats::record::control::VoterKey;
use millrace_metadata::MetadataImage;
use millrace_offline::hand_over::{Member, Position, Product, Step};
use millrace_protocol::ErrorCode;
use serde_json::json;

use super::conditions::{Conditions, Findings, TargetAddress};
use super::{metadata, requests};
use crate::commands::error::{CommandError, invalid, print_error};
use crate::output::Output;

/// How long unmet conditions are checked again. A new leader knows its replicas only after they have fetched.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// How long a step may take without a warning. A move includes elections.
const QUIET_TIME: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Args)]
pub(super) struct MoveArgs {
    /// The controllers that become the voters. ID@ before an address gives the node id, if the address is not the advertised one.
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST:PORT,...")]
    to: Vec<String>,
    /// Check the conditions and print the steps, but change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// A move whose conditions are met.
struct Move {
    goal: Product,
    kraft_version: i16,
    found: Findings,
}

/// Prints at once. A closed output must not stop a move halfway.
fn report(out: &mut Output<'_>, line: &str) {
    drop(
        out.line(line)
            .and_then(|()| out.event(json!({"message": line})))
            .and_then(|()| out.flush()),
    );
}

/// An error that is retried.
fn not_yet(what: String) -> RequestError {
    RequestError::from_code(what, ErrorCode::RequestTimedOut)
}

/// Like [`Cluster::retry`], but polls more often, and does not warn at first while the controllers answer that it is too early.
fn poll<T>(
    cluster: &mut Cluster,
    mut attempt: impl FnMut(&mut Cluster) -> Result<T, RequestError>,
) -> Result<T, RequestError> {
    let quiet_until = now() + QUIET_TIME.min(cluster.api_timeout() / 2);
    let is_early = |error: &RequestError| error.code().is_some_and(|it| is_retriable(it.code()));
    cluster.retry(|cluster| {
        loop {
            match attempt(cluster) {
                Err(error) if is_early(&error) && now() < quiet_until => sleep(POLL_INTERVAL),
                result => return result,
            }
        }
    })
}

/// Finds the leader. Without one, a hand-over may have been interrupted in its last removal, which only a target can complete.
struct LeaderSearch<'a> {
    locator: &'a mut Locator,
    cluster_id: &'a str,
    /// The controllers that are asked to take the log over.
    successors: &'a [TargetAddress],
}

impl LeaderSearch<'_> {
    fn find(
        &mut self,
        cluster: &mut Cluster,
        out: &mut Output<'_>,
    ) -> Result<Quorum, RequestError> {
        self.locator.find_leader(cluster).inspect_err(|_| {
            for TargetAddress { address, .. } in self.successors {
                let take_over = |client: &mut _| requests::take_over(client, self.cluster_id);
                if cluster.with_broker(address, take_over).is_ok_and(|has_taken| has_taken) {
                    report(
                        out,
                        &format!("Kafka's last voter has resigned: {address} takes the log over."),
                    );
                }
            }
        })
    }
}

fn parse_target(text: &str) -> Result<TargetAddress, CommandError> {
    let (id, address) = text.split_once('@').map_or((None, text), |(id, it)| (Some(id), it));
    match (id.map(|id| id.trim().parse()).transpose(), parse_bootstrap(address).as_deref()) {
        (Ok(id), Ok([address])) => Ok(TargetAddress { id, address: address.clone() }),
        _ => invalid(format!("`{text}` in --to must have the form HOST:PORT or ID@HOST:PORT")),
    }
}

impl MoveArgs {
    pub(super) fn run(
        &self,
        goal: Product,
        cluster: &mut Cluster,
        locator: &mut Locator,
        out: &mut Output<'_>,
    ) -> Result<(), CommandError> {
        let targets: Vec<_> =
            self.to.iter().map(|text| parse_target(text)).collect::<Result<_, _>>()?;
        // The targets may be the leader by now, but they must not decide which cluster is meant.
        let cluster_id = cluster.retry(|cluster| locator.find_nodes(cluster))?.id;
        targets.iter().for_each(|target| locator.add_address(&target.address));
        report(out, &format!("Checking the conditions in cluster {cluster_id}."));
        out.set_all(json!({"cluster_id": cluster_id, "dry_run": self.dry_run, "steps": []}));
        let successors =
            if goal == Product::Millrace && !self.dry_run { &targets[..] } else { &[] };
        let search = &mut LeaderSearch { locator, cluster_id: &cluster_id, successors };
        let image = poll(cluster, |cluster| {
            let quorum = search.find(cluster, out)?;
            let epoch = quorum.log.leader_epoch;
            cluster.with_broker(&quorum.address, |client| metadata::read(client, epoch))
        })?;
        let image = image.or_else(|error| {
            invalid(format!("this release cannot read the metadata: {error}; nothing was changed"))
        })?;
        let (quorum, found) = check(goal, &image, &targets, cluster, search.locator)?;
        let mut state = Move { goal, kraft_version: image.features.kraft_version(), found };
        report(out, "All conditions are met.");
        if self.dry_run {
            for step in state.position(&quorum).remaining_steps() {
                out.push("steps", step.to_string());
                report(out, &format!("Would {step}."));
            }
            report(out, "Nothing was changed.");
            return Ok(());
        }
        let quorum = state.execute(cluster, search, out).or_else(|error| {
            invalid(format!(
                "{error}. The move is incomplete: keep all controllers running, and run this command again"
            ))
        })?;
        print_next_steps(goal, &quorum, &targets, out);
        Ok(())
    }
}

fn check(
    goal: Product,
    image: &MetadataImage,
    targets: &[TargetAddress],
    cluster: &mut Cluster,
    locator: &mut Locator,
) -> Result<(Quorum, Findings), CommandError> {
    let deadline = now() + SETTLE_TIME;
    let (quorum, found) = poll(cluster, |cluster| {
        let quorum = locator.find_leader(cluster)?;
        let found = Conditions { goal, quorum: &quorum, image }.check(cluster, targets);
        if found.problems.is_empty() || now() >= deadline {
            return Ok((quorum, found));
        }
        Err(not_yet("checking the conditions".into()))
    })?;
    if found.problems.is_empty() {
        return Ok((quorum, found));
    }
    found.problems.iter().for_each(|problem| print_error(&format!("  {problem}")));
    invalid("the conditions above are not met; nothing was changed")
}

impl Move {
    fn position(&self, quorum: &Quorum) -> Position {
        let log = &quorum.log;
        let key =
            |it: &Replica| VoterKey { id: it.replica_id, directory_id: it.replica_directory_id };
        let voter = |replica: &Replica| Member {
            key: key(replica),
            // A voter that has joined since the checks runs the same product as its leader.
            product: *self.found.products.get(&replica.replica_id).unwrap_or(&quorum.product),
            is_in_sync: replica.replica_id == log.leader_id || quorum.is_in_sync(replica),
        };
        let target = |target: VoterKey| {
            let mut replicas = log.current_voters.iter().chain(&log.observers);
            let is_in_sync = replicas.any(|it| key(it) == target && quorum.is_in_sync(it));
            Member { key: target, product: self.goal, is_in_sync }
        };
        Position {
            goal: self.goal,
            kraft_version: self.kraft_version,
            leader_id: log.leader_id,
            voters: log.current_voters.iter().map(voter).collect(),
            targets: self.found.targets.iter().map(|it| target(it.key)).collect(),
        }
    }

    /// Each step has `default.api.timeout.ms`. Returns the final state.
    fn execute(
        &mut self,
        cluster: &mut Cluster,
        search: &mut LeaderSearch<'_>,
        out: &mut Output<'_>,
    ) -> Result<Quorum, RequestError> {
        let (mut printed, mut completed) = (None, None);
        loop {
            let (step, quorum) = poll(cluster, |cluster| {
                let quorum = search.find(cluster, out)?;
                let step = self.position(&quorum).next_step();
                if step != Step::Done && printed.replace(step) != Some(step) {
                    out.push("steps", step.to_string());
                    report(out, &format!("Step: {step}."));
                }
                if completed == Some(step) {
                    return Err(not_yet(format!("waiting for the step to {step}")));
                }
                self.take(step, &quorum, cluster).map(|()| (step, quorum))
            })?;
            match step {
                Step::Done => return Ok(quorum),
                Step::RaiseKraftVersion => self.kraft_version = 1,
                _ => {}
            }
            completed = Some(step);
        }
    }

    fn take(&self, step: Step, quorum: &Quorum, cluster: &mut Cluster) -> Result<(), RequestError> {
        let cluster_id = &quorum.cluster.id;
        let target = |key: VoterKey| self.found.targets.iter().filter(move |it| it.key == key);
        let result = cluster.with_broker(&quorum.address, |client| match step {
            Step::RaiseKraftVersion => requests::raise_kraft_version(client, false),
            Step::Add(key) => {
                target(key).try_for_each(|voter| requests::add_voter(client, cluster_id, voter))
            }
            Step::Remove(key) => requests::remove_voter(client, Some(cluster_id), key),
            Step::HandBack(key) => {
                target(key).try_for_each(|voter| requests::hand_back(client, voter))
            }
            Step::AwaitReplica(_) | Step::AwaitLeader => {
                Err(not_yet(format!("the step to {step}")))
            }
            Step::Done => Ok(()),
        });
        result.or_else(|error| match error.code() {
            // The change was made since the quorum was described: an empty controller of millrace becomes a voter by itself.
            Some(ErrorCode::DuplicateVoter | ErrorCode::VoterNotFound) => Ok(()),
            // The quorum does not have the new `kraft.version` yet.
            Some(ErrorCode::UnsupportedVersion) => {
                Err(not_yet(format!("the step to {step} ({error})")))
            }
            _ => Err(error),
        })
    }
}

fn print_next_steps(
    goal: Product,
    quorum: &Quorum,
    targets: &[TargetAddress],
    out: &mut Output<'_>,
) {
    let voters: Vec<_> = quorum.log.current_voters.iter().map(|it| it.replica_id).collect();
    let addresses: Vec<_> = targets.iter().map(|target| target.address.as_str()).collect();
    let leader = quorum.log.leader_id;
    out.set_all(json!({"voters": voters, "leader_id": leader}));
    for line in [
        &format!("Done: the voters {voters:?} run {goal}, and controller {leader} leads. Next:"),
        "  1. Keep the old controllers running. They direct brokers to the new ones.",
        &format!(
            "  2. Set controller.quorum.bootstrap.servers={} on all brokers and new controllers, remove controller.quorum.voters, \
             and restart the brokers one by one. Brokers look for a leader only at their configured addresses.",
            addresses.join(",")
        ),
        "  3. Stop the old controllers. Never start them from a new format or from a backup: they would form a second quorum.",
    ] {
        report(out, line);
    }
}
