//! `kafka-metadata-quorum describe`.

use std::io::{self, Write};

use clap::{ArgGroup, Args};
use millrace_admin::quorum::{Locator, Quorum, Replica, show_endpoint};
use millrace_client::clock::unix_ms;
use millrace_client::cluster::Cluster;
use millrace_client::request_error::RequestError;
use millrace_protocol::ErrorCode;
use serde_json::{Value, json};

use crate::commands::error::CommandError;
use crate::commands::table::print_tabbed;
use crate::output::Output;
use crate::terminal::EscapedLines;

const TITLES: [&str; 7] = [
    "NodeId",
    "DirectoryId",
    "LogEndOffset",
    "Lag",
    "LastFetchTimestamp",
    "LastCaughtUpTimestamp",
    "Status",
];

#[derive(Args)]
#[command(group = ArgGroup::new("view").required(true))]
pub(super) struct DescribeArgs {
    /// Print the leader, the voters and the observers.
    #[arg(long, group = "view")]
    status: bool,
    /// Print the progress of each replica.
    #[arg(long, group = "view")]
    replication: bool,
    /// Print times as ages.
    #[arg(long, conflicts_with = "status")]
    human_readable: bool,
}

impl DescribeArgs {
    pub(super) fn run(
        &self,
        cluster: &mut Cluster,
        locator: &mut Locator,
        out: &mut Output<'_>,
    ) -> Result<(), CommandError> {
        let (quorum, leader) = cluster.retry(|cluster| {
            let quorum = locator.find_leader(cluster)?;
            let mut replicas = quorum.log.current_voters.iter().chain(&quorum.log.observers);
            match replicas.find(|it| it.replica_id == quorum.log.leader_id).cloned() {
                Some(leader) => Ok((quorum, leader)),
                None => Err(RequestError::from_code(
                    "finding the leader among the voters".into(),
                    ErrorCode::LeaderNotAvailable,
                )),
            }
        })?;
        let to_json = |replica| replica_to_json(&quorum, &leader, replica);
        out.set("leader_id", quorum.log.leader_id);
        out.extend("voters", quorum.log.current_voters.iter().map(to_json));
        out.extend("observers", quorum.log.observers.iter().map(to_json));
        if self.status {
            print_status(&quorum, &leader, out)?;
        } else {
            self.print_replication(&quorum, &leader, out)?;
        }
        Ok(())
    }

    fn print_replication(
        &self,
        quorum: &Quorum,
        leader: &Replica,
        out: &mut Output<'_>,
    ) -> io::Result<()> {
        let time = |ms: i64| match self.human_readable && ms >= 0 {
            true => format!("{} ms ago", unix_ms().saturating_sub(ms).max(0)),
            false => ms.to_string(),
        };
        let row = |replica: &Replica, status: &str| {
            vec![
                replica.replica_id.to_string(),
                replica.replica_directory_id.to_string(),
                replica.log_end_offset.to_string(),
                leader.log_end_offset.saturating_sub(replica.log_end_offset).to_string(),
                time(replica.last_fetch_timestamp),
                time(replica.last_caught_up_timestamp),
                status.to_owned(),
            ]
        };
        let mut rows = vec![row(leader, "Leader")];
        let followers = quorum.log.current_voters.iter().filter(|it| *it != leader);
        rows.extend(followers.map(|replica| row(replica, "Follower")));
        rows.extend(quorum.log.observers.iter().map(|replica| row(replica, "Observer")));
        print_tabbed(&TITLES, &rows, out)
    }
}

fn replica_to_json(quorum: &Quorum, leader: &Replica, replica: &Replica) -> Value {
    let time = |ms: i64| (ms >= 0).then_some(ms);
    let directory_id = Some(replica.replica_directory_id).filter(|id| !id.is_zero());
    let endpoints = quorum.endpoints.get(&replica.replica_id).into_iter().flatten();
    json!({
        "id": replica.replica_id,
        "directory_id": directory_id.map(|id| id.to_string()),
        "endpoints": endpoints.map(show_endpoint).collect::<Vec<_>>(),
        "log_end_offset": replica.log_end_offset,
        "lag": leader.log_end_offset.saturating_sub(replica.log_end_offset),
        "last_fetch_timestamp": time(replica.last_fetch_timestamp),
        "last_caught_up_timestamp": time(replica.last_caught_up_timestamp),
    })
}

fn print_status(quorum: &Quorum, leader: &Replica, out: &mut Output<'_>) -> io::Result<()> {
    let log = &quorum.log;
    let slowest = log.current_voters.iter().min_by_key(|it| it.log_end_offset).unwrap_or(leader);
    let lag_ms = match (leader.last_caught_up_timestamp, slowest.last_caught_up_timestamp) {
        _ if slowest == leader => 0,
        (own @ 0.., other @ 0..) => own - other,
        _ => -1,
    };
    let lag = leader.log_end_offset.saturating_sub(slowest.log_end_offset);
    out.set_all(json!({
        "cluster_id": quorum.cluster.id, "leader_epoch": log.leader_epoch, "high_watermark": log.high_watermark,
        "max_follower_lag": lag, "max_follower_lag_time_ms": (lag_ms >= 0).then_some(lag_ms),
    }));
    let out = &mut EscapedLines(out);
    writeln!(out, "ClusterId:              {}", quorum.cluster.id)?;
    writeln!(out, "LeaderId:               {}", log.leader_id)?;
    writeln!(out, "LeaderEpoch:            {}", log.leader_epoch)?;
    writeln!(out, "HighWatermark:          {}", log.high_watermark)?;
    writeln!(out, "MaxFollowerLag:         {lag}")?;
    writeln!(out, "MaxFollowerLagTimeMs:   {lag_ms}")?;
    writeln!(out, "CurrentVoters:          [{}]", list(quorum, &log.current_voters))?;
    writeln!(out, "CurrentObservers:       [{}]", list(quorum, &log.observers))
}

fn list(quorum: &Quorum, replicas: &[Replica]) -> String {
    let show = |replica: &Replica| {
        let mut text = format!("{{\"id\": {}", replica.replica_id);
        if !replica.replica_directory_id.is_zero() {
            text += &format!(", \"directoryId\": \"{}\"", replica.replica_directory_id);
        }
        let endpoints = quorum.endpoints.get(&replica.replica_id).into_iter().flatten();
        let endpoints: Vec<_> = endpoints.map(|it| format!("\"{}\"", show_endpoint(it))).collect();
        if !endpoints.is_empty() {
            text += &format!(", \"endpoints\": [{}]", endpoints.join(", "));
        }
        text + "}"
    };
    replicas.iter().map(show).collect::<Vec<_>>().join(", ")
}
