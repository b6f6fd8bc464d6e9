//! `cluster-mirrors --stop`: a planned switch, or a failover.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use millrace_admin::admin::Admin;
use millrace_admin::mirrors;
use millrace_admin::mirrors::status::MirrorStatus;
use millrace_admin::mirrors::switch::Switch;
use millrace_client::clock;
use millrace_protocol::messages::MillraceMirrorRequest as Request;

use super::describe;
use crate::commands::error::{CommandError, invalid};
use crate::output::Output;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A survey loads the source.
const POLLS_PER_SURVEY: u32 = 20;
const PRINT_INTERVAL_MS: u64 = 2_000;
const PRINTED_MAX: usize = 10;
/// How long the command waits for the source after the topics have been opened.
const LAST_SURVEY_MS: u64 = 3_000;

#[derive(Args)]
pub(super) struct StopArgs {
    /// With --stop: how long the source must have had no new records and commits.
    #[arg(long, value_name = "MS", default_value_t = 5_000)]
    quiet_ms: u64,
    /// With --stop: give up after this time. The default is to wait until the command is interrupted.
    #[arg(long, value_name = "MS")]
    timeout: Option<u64>,
    /// With --stop: do not wait for the groups of the source. Those that move later may repeat records.
    #[arg(long)]
    ignore_groups: bool,
}

/// Returns what to wait for, given a status and the milliseconds so far, and whether that is a survey.
type Obstacles<'a> = &'a mut dyn FnMut(&MirrorStatus, u64) -> (Vec<String>, bool);

impl StopArgs {
    pub(super) fn stop(
        &self,
        admin: &mut Admin,
        selection: &Request,
        out: &mut Output<'_>,
    ) -> Result<ExitCode, CommandError> {
        let request = |action| Request { action, ..selection.clone() };
        let (survey, is_planned) = (request(Request::SURVEY), !selection.accepts_loss);
        // These topics may have failed over.
        let mut earlier = describe::ask(admin, selection)?.remove(0).topics;
        earlier.retain(|_, topic| topic.is_stopped());
        if is_planned {
            let mut switch = Switch::new(self.quiet_ms, !self.ignore_groups);
            let unchanged = "nothing was changed (--accept-loss fails over without the source)";
            self.wait(
                admin,
                &survey,
                unchanged,
                &mut |status, ms| (switch.obstacles(status, ms), switch.awaits_survey()),
                out,
            )?;
        }
        admin.ask(|client| mirrors::send(client, &request(Request::STOP)))?;
        let unfinished = "the brokers complete the stop by themselves";
        let stopped = self.wait(
            admin,
            selection,
            unfinished,
            &mut |status, _| (closed_topics(status), false),
            out,
        )?;
        out.line(format!(
            "Stopped mirror {}: {} topic(s) accept writes.",
            stopped.name,
            stopped.topics.len()
        ))?;
        out.flush()?;
        let (began, mut status) = (clock::now(), stopped.clone());
        while !status.has_surveyed_since(&stopped.surveys)
            && began.elapsed().as_millis() < LAST_SURVEY_MS.into()
        {
            clock::sleep(POLL_INTERVAL);
            status = describe::ask(admin, &survey)?.remove(0);
        }
        describe::print(std::slice::from_ref(&status), out)?;
        if !is_planned {
            out.line("Whatever the source has from DESTINATION-OFFSET on is missing here, also parts of committed transactions.")?;
        } else if status.partitions().any(|(topic, it)| {
            !earlier.contains_key(topic.name.as_str())
                && (it.lag > 0 || !it.transactions.is_empty())
        }) {
            return invalid(
                "the topics accept writes, but the source has further records: move its remaining producers",
            );
        }
        Ok(ExitCode::SUCCESS)
    }

    fn wait(
        &self,
        admin: &mut Admin,
        request: &Request,
        if_late: &str,
        obstacles: Obstacles<'_>,
        out: &mut Output<'_>,
    ) -> Result<MirrorStatus, CommandError> {
        let (began, mut printed, mut print_ms) = (clock::now(), Vec::new(), PRINT_INTERVAL_MS / 2);
        let (plain, mut polls) = (Request { action: Request::DESCRIBE, ..request.clone() }, 0);
        loop {
            let status = describe::ask(admin, if polls == 0 { request } else { &plain })?.remove(0);
            let now_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            let (mut found, awaits_survey) = obstacles(&status, now_ms);
            polls = if awaits_survey { 0 } else { (polls + 1) % POLLS_PER_SURVEY };
            if found.is_empty() {
                return Ok(status);
            }
            if found.len() > PRINTED_MAX {
                let more = found.drain(PRINTED_MAX..).count();
                found.push(format!("and {more} more"));
            }
            if self.timeout.is_some_and(|ms| now_ms >= ms) {
                return invalid(format!("timed out, and {if_late}: {}", found.join("; ")));
            }
            if found != printed && now_ms >= print_ms {
                found.iter().try_for_each(|obstacle| out.line(format!("Waiting: {obstacle}")))?;
                out.flush()?;
                (printed, print_ms) = (found, now_ms + PRINT_INTERVAL_MS);
            }
            clock::sleep(POLL_INTERVAL);
        }
    }
}

fn closed_topics(status: &MirrorStatus) -> Vec<String> {
    let closed = status.topics.values().filter(|topic| !topic.is_stopped());
    let reasons =
        closed.map(|topic| match topic.partitions.iter().find(|it| !it.problem.is_empty()) {
            Some(it) => format!("{}-{}: {}", topic.name, it.index, it.problem),
            None => format!("the in-sync replicas of topic {} have to confirm its end", topic.name),
        });
    reasons.collect()
}
