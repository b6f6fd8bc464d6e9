//! `storage take-over`, which gives the bucket of tiered storage to a restored or recovered cluster.

use clap::Args;
use futures_lite::future::block_on;
use millrace_client::clock::unix_ms;
use millrace_config::{HostEnvironment, load_file};
use millrace_offline::take_over::TakeOver;
use millrace_tiering::holder::Claim;
use serde_json::json;

use super::{ConfigArg, config_error};
use crate::commands::error::{CommandError, invalid};
use crate::output::Output;

#[derive(Args)]
pub(super) struct TakeOverArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// The cluster that gets the bucket, as its brokers and `health` name it.
    #[arg(long)]
    claim: Claim,
    /// Continue although the original has written recently, or no cluster owns the prefix.
    #[arg(long)]
    force: bool,
    /// Take the bucket from the original. The new holder deletes objects by its own retention.
    #[arg(long)]
    execute: bool,
}

impl TakeOverArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<(), CommandError> {
        let loaded = load_file(Some(&self.config.config), &[], &HostEnvironment::detect());
        let config = loaded.map_err(config_error)?.config;
        let found = block_on(TakeOver::examine(&config, self.claim.clone(), unix_ms()));
        let found = found.or_else(|error| invalid(error.to_string()))?;
        let (location, objection) = (found.location.clone(), found.objection.clone());
        let fields = json!({"last_write_ms": found.last_write_ms, "objection": objection, "executed": self.execute});
        match (self.execute, objection) {
            (true, Some(objection)) if !self.force => {
                return invalid(format!("{objection}, or add --force"));
            }
            (true, _) => {
                block_on(found.execute()).or_else(|error| invalid(error.to_string()))?;
                out.line(format!(
                    "This cluster holds {location} now. Its brokers need no restart."
                ))?;
            }
            (false, objection) => {
                objection.iter().try_for_each(|text| out.line(format!("Warning: {text}")))?;
                out.line(format!(
                    "Nothing was changed. If the original is gone for good, add --execute to take {location} from it."
                ))?;
            }
        }
        out.set_all(fields);
        Ok(())
    }
}
