//! `kafka-delegation-tokens`.

use std::io::Write;
use std::process::ExitCode;

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::{ArgGroup, Args};
use millrace_client::request_error::check_error_code;
use millrace_protocol::messages::create_delegation_token::DelegationTokenPrincipal as Principal;
use millrace_protocol::messages::describe_delegation_token::DescribeDelegationTokenResponseToken as Token;
use millrace_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest, Request,
};
use serde_json::json;

use super::connection::ConnectionArgs;
use super::error::{CommandError, invalid};
use crate::output::Output;

const COLUMNS: [(&str, usize); 8] = [
    ("TOKENID", 15),
    ("HMAC", 30),
    ("OWNER", 15),
    ("REQUESTER", 15),
    ("RENEWERS", 25),
    ("ISSUEDATE", 15),
    ("EXPIRYDATE", 15),
    ("MAXDATE", 15),
];

#[derive(Args)]
#[command(infer_long_args = true, allow_negative_numbers = true, group(ArgGroup::new("action").required(true)))]
pub(super) struct TokensArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Create a token.
    #[arg(long, group = "action")]
    create: bool,
    /// Postpone the expiry of a token.
    #[arg(long, group = "action", requires = "hmac")]
    renew: bool,
    /// Set the expiry of a token, or remove it.
    #[arg(long, group = "action", requires_all = ["hmac", "expiry_time_period"])]
    expire: bool,
    /// Print tokens with their passwords.
    #[arg(long, group = "action")]
    describe: bool,
    /// The owner of a new token, or an owner or a renewer of the tokens to describe.
    #[arg(long, value_name = "User:NAME", value_parser = principal, conflicts_with = "hmac")]
    owner_principal: Vec<Principal>,
    /// Another user who may renew and expire the new token. Can be repeated.
    #[arg(long, value_name = "User:NAME", value_parser = principal, conflicts_with_all = ["hmac", "describe"])]
    renewer_principal: Vec<Principal>,
    /// The life of the new token with all renewals. -1 is the longest that the cluster allows.
    #[arg(long, value_name = "MS", default_value_t = -1, conflicts_with_all = ["hmac", "describe"])]
    max_life_time_period: i64,
    /// The time from now until the renewed token expires. -1 is the longest that the cluster allows.
    #[arg(long, value_name = "MS", default_value_t = -1, conflicts_with_all = ["create", "expire", "describe"])]
    renew_time_period: i64,
    /// The time from now until the token expires. -1 removes it.
    #[arg(long, value_name = "MS", conflicts_with_all = ["create", "renew", "describe"])]
    expiry_time_period: Option<i64>,
    /// The password of the token.
    #[arg(long, conflicts_with_all = ["create", "describe"])]
    hmac: Option<String>,
}

fn principal(text: &str) -> Result<Principal, &'static str> {
    let (kind, name) = text.trim().split_once(':').ok_or("write it as User:NAME")?;
    Ok(Principal { principal_type: kind.into(), principal_name: name.into() })
}

fn names(principals: &[Principal]) -> Vec<String> {
    principals.iter().map(|it| format!("{}:{}", it.principal_type, it.principal_name)).collect()
}

/// In UTC.
fn date(ms: i64) -> String {
    jiff::Timestamp::from_millisecond(ms)
        .map_or(ms.to_string(), |it| it.strftime("%Y-%m-%dT%H:%M").to_string())
}

impl TokensArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        match &self.hmac {
            Some(password) => self.change(password, out)?,
            None if self.create => self.create(out)?,
            None => self.describe(out)?,
        }
        Ok(ExitCode::SUCCESS)
    }

    fn send<R: Request>(
        &self,
        request: &R,
        code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, CommandError> {
        Ok(self.connection.admin()?.ask(|client| {
            let response = client.request(request)?;
            check_error_code(R::API.spec().name, code(&response), None).map(|()| response)
        })?)
    }

    fn create(&self, out: &mut Output<'_>) -> Result<(), CommandError> {
        if self.owner_principal.len() > 1 {
            return invalid("a token has one owner: name the others with --renewer-principal");
        }
        let (renewers, max_lifetime_ms) =
            (self.renewer_principal.clone(), self.max_life_time_period);
        let listed = names(&renewers).join(", ");
        out.line(format!("Calling create token operation with renewers :[{listed}] , max-life-time-period :{max_lifetime_ms}"))?;
        let owner = self.owner_principal.first().cloned();
        let (owner_principal_type, owner_principal_name) =
            owner.map(|it| (it.principal_type, it.principal_name)).unzip();
        let request = CreateDelegationTokenRequest {
            owner_principal_type,
            owner_principal_name,
            renewers,
            max_lifetime_ms,
        };
        let new = self.send(&request, |it| it.error_code)?;
        out.line(format!("Created delegation token with tokenId : {}", new.token_id))?;
        let token = Token {
            principal_type: new.principal_type,
            principal_name: new.principal_name,
            token_requester_principal_type: new.token_requester_principal_type,
            token_requester_principal_name: new.token_requester_principal_name,
            issue_timestamp: new.issue_timestamp_ms,
            expiry_timestamp: new.expiry_timestamp_ms,
            max_timestamp: new.max_timestamp_ms,
            token_id: new.token_id,
            hmac: new.hmac,
            renewers: request.renewers,
        };
        print(&[token], out)
    }

    fn change(&self, password: &str, out: &mut Output<'_>) -> Result<(), CommandError> {
        let hmac = BASE64_STANDARD
            .decode(password)
            .or(invalid("--hmac must be Base64, as --create prints it"))?
            .into();
        let (verb, ms) =
            self.expiry_time_period.map_or(("renew", self.renew_time_period), |ms| ("expire", ms));
        out.line(format!(
            "Calling {verb} token operation with hmac :{password} , {verb}-time-period :{ms}"
        ))?;
        let expires_ms = if self.renew {
            let request = RenewDelegationTokenRequest { hmac, renew_period_ms: ms };
            self.send(&request, |it| it.error_code)?.expiry_timestamp_ms
        } else {
            let request = ExpireDelegationTokenRequest { hmac, expiry_time_period_ms: ms };
            self.send(&request, |it| it.error_code)?.expiry_timestamp_ms
        };
        out.set("expiry_ms", expires_ms);
        Ok(out
            .line(format!("Completed {verb} operation. New expiry date : {}", date(expires_ms)))?)
    }

    fn describe(&self, out: &mut Output<'_>) -> Result<(), CommandError> {
        let owners = Some(self.owner_principal.clone()).filter(|owners| !owners.is_empty());
        let whose = owners
            .as_ref()
            .map_or("current user.".into(), |it| format!("owners: [{}]", names(it).join(", ")));
        out.line(format!("Calling describe token operation for {whose}"))?;
        let tokens =
            self.send(&DescribeDelegationTokenRequest { owners }, |it| it.error_code)?.tokens;
        write!(out, "Total number of tokens : {}", tokens.len())?;
        print(&tokens, out)
    }
}

fn print(tokens: &[Token], out: &mut Output<'_>) -> Result<(), CommandError> {
    let (mut rows, mut objects) = (vec![COLUMNS.map(|(title, _)| title.to_owned())], Vec::new());
    for token in tokens {
        let (id, hmac, renewers) = (
            token.token_id.to_string(),
            BASE64_STANDARD.encode(&token.hmac),
            names(&token.renewers),
        );
        let owner = format!("{}:{}", token.principal_type, token.principal_name);
        let requester = format!(
            "{}:{}",
            token.token_requester_principal_type, token.token_requester_principal_name
        );
        let (issued, expires, ends) =
            (token.issue_timestamp, token.expiry_timestamp, token.max_timestamp);
        objects.push(json!({
            "token_id": id, "hmac": hmac, "owner": owner, "requester": requester, "renewers": renewers,
            "issue_ms": issued, "expiry_ms": expires, "max_ms": ends,
        }));
        rows.push([
            id,
            hmac,
            owner,
            requester,
            format!("[{}]", renewers.join(", ")),
            date(issued),
            date(expires),
            date(ends),
        ]);
    }
    out.extend("tokens", objects);
    for row in rows {
        let cells = row.iter().zip(COLUMNS).map(|(cell, (_, width))| format!("{cell:width$}"));
        writeln!(out)?;
        out.line(cells.collect::<Vec<_>>().join(" "))?;
    }
    Ok(())
}
