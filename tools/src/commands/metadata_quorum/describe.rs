//! `kafka-metadata-quorum describe`.

use std::io::{self, Write};

use clap::{ArgGroup, Args};
use millrace::protocol::ErrorCode;
use millrace_client::clock::unix_ms;
use millrace_client::cluster::Cluster;
use millrace_client::request_error::RequestError;

use crate::commands::error::CommandError;
use crate::commands::quorum::{Locator, Quorum, Replica, show_endpoint};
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
        out: &mut dyn Write,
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
        if self.status {
            print_status(&quorum, &leader, &mut EscapedLines(out))?;
        } else {
            self.print_replication(&quorum, &leader, out)?;
        }
        Ok(())
    }

    fn print_replication(
        &self,
        quorum: &Quorum,
        leader: &Replica,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let time = |ms: i64| match self.human_readable && ms >= 0 {
            true => format!("{} ms ago", unix_ms().saturating_sub(ms).max(0)),
            false => ms.to_string(),
        };
        let row = |replica: &Replica, status: &str| {
            [
                replica.replica_id.to_string(),
                replica.replica_directory_id.to_string(),
                replica.log_end_offset.to_string(),
                leader.log_end_offset.saturating_sub(replica.log_end_offset).to_string(),
                time(replica.last_fetch_timestamp),
                time(replica.last_caught_up_timestamp),
                status.to_owned(),
            ]
        };
        let mut rows = vec![TITLES.map(str::to_owned), row(leader, "Leader")];
        let followers = quorum.log.current_voters.iter().filter(|it| *it != leader);
        rows.extend(followers.map(|replica| row(replica, "Follower")));
        rows.extend(quorum.log.observers.iter().map(|replica| row(replica, "Observer")));
        let widths: [usize; TITLES.len()] = std::array::from_fn(|column| {
            rows.iter().map(|row| row[column].len()).max().unwrap_or_default()
        });
        for row in &rows {
            row.iter().zip(widths).try_for_each(|(cell, width)| write!(out, "{cell:width$}\t"))?;
            writeln!(out)?;
        }
        Ok(())
    }
}

fn print_status(quorum: &Quorum, leader: &Replica, out: &mut dyn Write) -> io::Result<()> {
    let log = &quorum.log;
    let slowest = log.current_voters.iter().min_by_key(|it| it.log_end_offset).unwrap_or(leader);
    let lag_ms = match (leader.last_caught_up_timestamp, slowest.last_caught_up_timestamp) {
        _ if slowest == leader => 0,
        (own @ 0.., other @ 0..) => own - other,
        _ => -1,
    };
    let lag = leader.log_end_offset.saturating_sub(slowest.log_end_offset);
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
