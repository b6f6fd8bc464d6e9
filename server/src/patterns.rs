//! Compiles and matches the regular expressions of clients on the shard's helper thread. One match can take seconds.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use millrace_formats::text::pattern::{NamePattern, PatternError};
use millrace_io::Env;

/// How much matching one job does, in the unit of [`NamePattern::cost`]. Other jobs of the helper thread run in between.
const JOB_COST_MAX: usize = 2_000_000;
/// The shard copies the names of a job.
const JOB_NAMES_MAX: usize = 1_024;

/// The outer error means that the helper thread cannot run.
pub(crate) async fn compile(
    env: &Env,
    expression: String,
) -> io::Result<Result<Arc<NamePattern>, PatternError>> {
    env.compute_for_client(move || NamePattern::compile(&expression).map(Arc::new)).await
}

/// Returns the names that match. Fails if the helper thread cannot run.
pub(crate) async fn matching<'a>(
    env: &Env,
    pattern: &Arc<NamePattern>,
    names: impl Iterator<Item = &'a str>,
) -> io::Result<BTreeSet<String>> {
    let (mut names, mut found) = (names.peekable(), BTreeSet::new());
    while names.peek().is_some() {
        let (mut job, mut cost) = (Vec::new(), 0);
        while cost < JOB_COST_MAX
            && job.len() < JOB_NAMES_MAX
            && let Some(name) = names.next()
        {
            cost += pattern.cost(name);
            job.push(name.to_owned());
        }
        let pattern = Arc::clone(pattern);
        let work = move || {
            job.retain(|name| pattern.matches(name));
            job
        };
        found.extend(env.compute_for_client(work).await?);
    }
    Ok(found)
}
