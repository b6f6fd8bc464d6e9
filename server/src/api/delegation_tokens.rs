//! CreateDelegationToken and DescribeDelegationToken, versions 1 to 3; RenewDelegationToken and ExpireDelegationToken, versions 1 to 2.
//!
//! Requests name a token by its secret, and the controller by its id.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use millrace_config::sasl::DelegationConfig;
use millrace_formats::codec::Str;
use millrace_formats::types::TimestampMs;
use millrace_metadata::MetadataImage;
use millrace_metadata::controller::CALL_RECORDS_MAX;
use millrace_metadata::controller::tokens::{ChangeToken, CreateToken, RemoveExpiredTokens};
use millrace_metadata::record::DelegationToken;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::forwarding::{Forwarded, Rejected};
use super::{Broker, NodeContext, Principal, RequestContext, Service};
use crate::protocol::ErrorCode;
use crate::protocol::messages::create_delegation_token::DelegationTokenPrincipal;
use crate::protocol::messages::describe_delegation_token::DescribeDelegationTokenResponseToken;
use crate::protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use crate::sasl::delegation::TokenKey;

/// The type of all principals.
const USER: Str = Str::from_static("User");
/// The timestamps of a token that does not exist.
const NO_TIMESTAMP: i64 = -1;

/// The holder of a token must not prolong its access with it.
fn check_client(context: &RequestContext) -> Result<(), ErrorCode> {
    let is_refused =
        *context.peer.principal() == Principal::ANONYMOUS || context.peer.sasl.is_delegated.get();
    if is_refused { Err(ErrorCode::DelegationTokenRequestNotAllowed) } else { Ok(()) }
}

fn settings<'a>(
    node: &'a NodeContext,
    context: &RequestContext,
) -> Result<&'a DelegationConfig, ErrorCode> {
    check_client(context)?;
    node.config.sasl.delegation.as_ref().ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

/// A time that is not positive asks for the maximum.
fn limited(requested_ms: i64, ms_max: i64) -> i64 {
    if requested_ms > 0 { requested_ms.min(ms_max) } else { ms_max }
}

fn principal_text(principal: &DelegationTokenPrincipal) -> String {
    format!("{}:{}", principal.principal_type, principal.principal_name)
}

fn principal_of(text: &Str) -> DelegationTokenPrincipal {
    let (kind, name) = text.split_once(':').unwrap_or_default();
    DelegationTokenPrincipal { principal_type: kind.into(), principal_name: name.into() }
}

fn owner(
    context: &RequestContext,
    request: &CreateDelegationTokenRequest,
) -> DelegationTokenPrincipal {
    let (principal_type, principal_name) =
        match request.owner_principal_name.clone().filter(|name| !name.is_empty()) {
            Some(name) => (request.owner_principal_type.clone().unwrap_or_default(), name),
            None => (USER, context.peer.principal().name.clone()),
        };
    DelegationTokenPrincipal { principal_type, principal_name }
}

/// A response with the principals, but without a token.
fn create_response(
    context: &RequestContext,
    request: &CreateDelegationTokenRequest,
    error: ApiError,
) -> CreateDelegationTokenResponse {
    let DelegationTokenPrincipal { principal_type, principal_name } = owner(context, request);
    CreateDelegationTokenResponse {
        principal_type,
        principal_name,
        token_requester_principal_type: USER,
        token_requester_principal_name: context.peer.principal().name.clone(),
        ..request.failed(context.version(), error)
    }
}

pub(super) async fn create(
    node: &NodeContext,
    context: &RequestContext,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let created = async {
        let (settings, owner) = (settings(node, context)?, owner(context, &request));
        let call = CreateToken {
            owner: principal_text(&owner),
            requester: context.peer.principal().to_string(),
            renewers: request.renewers.iter().map(principal_text).collect(),
            period_ms: settings.period_ms_max,
            lifetime_ms: limited(request.max_lifetime_ms, settings.lifetime_ms_max),
        };
        if call.owner != call.requester {
            node.authorize(context, Operation::CreateTokens, Resource::User(&call.owner))?;
        }
        if request.renewers.iter().chain([&owner]).any(|it| it.principal_type != USER) {
            return Err(ErrorCode::InvalidPrincipalType.into());
        }
        let token = node.call_controller(Box::new(call)).await?.map_err(|error| {
            // The response has no message.
            tracing::warn!(%error, requested_by = %context, "cannot create a delegation token");
            ApiError::from(&error)
        })?;
        Ok(CreateDelegationTokenResponse {
            issue_timestamp_ms: token.issue_timestamp,
            expiry_timestamp_ms: token.expiration_timestamp,
            max_timestamp_ms: token.max_timestamp,
            hmac: settings.key.hmac(&token.token_id).into(),
            token_id: token.token_id,
            ..create_response(context, &request, ApiError::NONE)
        })
    };
    created.await.unwrap_or_else(|error| create_response(context, &request, error))
}

impl Forwarded for CreateDelegationTokenRequest {
    fn failed(&self, _version: i16, error: ApiError) -> CreateDelegationTokenResponse {
        CreateDelegationTokenResponse {
            error_code: error.code,
            issue_timestamp_ms: NO_TIMESTAMP,
            expiry_timestamp_ms: NO_TIMESTAMP,
            max_timestamp_ms: NO_TIMESTAMP,
            ..Default::default()
        }
    }

    fn is_applied(&self, response: &CreateDelegationTokenResponse, image: &MetadataImage) -> bool {
        response.error_code != 0 || image.access.tokens.contains_key(response.token_id.as_str())
    }

    /// Kafka's controllers rely on this check.
    fn take_rejected(
        &mut self,
        _broker: &Broker,
        context: &RequestContext,
    ) -> Option<Rejected<Self>> {
        Some(Rejected::all(create_response(context, self, check_client(context).err()?.into())))
    }
}

/// Returns when the token expires.
async fn change(
    node: &NodeContext,
    context: &RequestContext,
    secret: Bytes,
    period_ms: impl FnOnce(&DelegationConfig) -> i64,
) -> Result<TimestampMs, ApiError> {
    let settings = settings(node, context)?;
    let (key, access) = (settings.key.clone(), Arc::clone(&node.image().access));
    let found =
        node.client.env().compute_for_client(move || key.find(access.tokens.keys(), &secret));
    let token_id = found.await.map_err(|_| ErrorCode::UnknownServerError)?;
    let call = ChangeToken {
        token_id,
        caller: context.peer.principal().to_string(),
        period_ms: period_ms(settings),
    };
    node.call_controller(Box::new(call)).await?.map_err(|error| ApiError::from(&error))
}

macro_rules! changes {
    ($($handler:ident($name:ident: $request:ident) -> $response:ident, $period_ms:expr;)*) => {$(
        pub(super) async fn $handler(node: &NodeContext, context: &RequestContext, $name: $request) -> $response {
            match change(node, context, $name.hmac.clone(), $period_ms).await {
                Ok(expiry_timestamp_ms) => $response { expiry_timestamp_ms, ..Default::default() },
                Err(error) => $name.failed(context.version(), error),
            }
        }

        impl Forwarded for $request {
            fn failed(&self, _version: i16, error: ApiError) -> $response {
                $response { error_code: error.code, expiry_timestamp_ms: NO_TIMESTAMP, ..Default::default() }
            }

            fn take_rejected(&mut self, _broker: &Broker, context: &RequestContext) -> Option<Rejected<Self>> {
                Some(Rejected::all(self.failed(context.version(), check_client(context).err()?.into())))
            }
        }
    )*};
}

changes! {
    renew(request: RenewDelegationTokenRequest) -> RenewDelegationTokenResponse,
        |settings| limited(request.renew_period_ms, settings.period_ms_max);
    expire(request: ExpireDelegationTokenRequest) -> ExpireDelegationTokenResponse, |_| request.expiry_time_period_ms;
}

pub(super) async fn describe(
    node: &NodeContext,
    context: &RequestContext,
    request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    let described = async {
        let key = settings(node, context)?.key.clone();
        let caller = context.peer.principal().to_string();
        let wanted =
            request.owners.map(|all| all.iter().map(principal_text).collect::<BTreeSet<_>>());
        let is_listed = |token: &&Arc<DelegationToken>| {
            let mut principals =
                token.renewers.iter().chain([&token.owner, &token.requester]).map(Str::as_str);
            wanted.as_ref().is_none_or(|wanted| principals.clone().any(|it| wanted.contains(it)))
                && (principals.any(|it| it == caller)
                    || node.is_authorized(
                        context,
                        Operation::Describe,
                        Resource::DelegationToken(&token.token_id),
                    )
                    || node.is_authorized(
                        context,
                        Operation::DescribeTokens,
                        Resource::User(&token.owner),
                    ))
        };
        let tokens: Vec<_> =
            node.image().access.tokens.values().filter(is_listed).cloned().collect();
        let with_secrets = move || tokens.iter().map(|token| description(token, &key)).collect();
        node.client
            .env()
            .compute_for_client(with_secrets)
            .await
            .map_err(|_| ErrorCode::UnknownServerError)
    };
    match described.await {
        Ok(tokens) => DescribeDelegationTokenResponse { tokens, ..Default::default() },
        Err(error) => {
            DescribeDelegationTokenResponse { error_code: error.code(), ..Default::default() }
        }
    }
}

fn description(token: &DelegationToken, key: &TokenKey) -> DescribeDelegationTokenResponseToken {
    let (owner, requester) = (principal_of(&token.owner), principal_of(&token.requester));
    DescribeDelegationTokenResponseToken {
        principal_type: owner.principal_type,
        principal_name: owner.principal_name,
        token_requester_principal_type: requester.principal_type,
        token_requester_principal_name: requester.principal_name,
        issue_timestamp: token.issue_timestamp,
        expiry_timestamp: token.expiration_timestamp,
        max_timestamp: token.max_timestamp,
        token_id: token.token_id.clone(),
        hmac: key.hmac(&token.token_id).into(),
        renewers: token.renewers.iter().map(principal_of).collect(),
    }
}

impl Service {
    /// Removes expired tokens from time to time, if this thread has a controller. A standby refuses the calls.
    pub(crate) fn start_token_expiry(&self) {
        let has_controller =
            self.client.shard() == 0 && self.metadata_owner.forwards_to().is_none();
        let Some(settings) = self.config.sasl.delegation.as_ref().filter(|_| has_controller) else {
            return;
        };
        let (node, interval_ms) = (self.clone(), settings.check_interval_ms);
        self.client.env().spawn(async move {
            let env = node.client.env();
            while !node.client.is_stopping() {
                while node
                    .call_controller(RemoveExpiredTokens)
                    .await
                    .is_ok_and(|it| it == CALL_RECORDS_MAX)
                {}
                env.sleep_until(env.now().plus_ms(interval_ms)).await;
            }
        });
    }
}
