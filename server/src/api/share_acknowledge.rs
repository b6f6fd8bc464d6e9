//! ShareAcknowledge, versions 1 and 2.
//!
//! Accepts, releases, rejects or renews records that a member of a share group holds, and can close its session. The response is sent when
//! the share coordinator has committed the changes.

use std::rc::Rc;

use super::api_error::ApiError;
use super::grouping::by_topic;
use super::share::acknowledgements::Acknowledgements;
use super::share::delivery::lock_ms;
use super::share::responses::leader_after;
use super::share::sessions::{self, CLOSING_EPOCH, OPENING_EPOCH, SessionChange, SessionKey};
use super::{Broker, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::share_acknowledge::{
    ShareAcknowledgeResponsePartition, ShareAcknowledgeResponseTopic,
};
use crate::protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};

pub(super) async fn handle(
    broker: &Rc<Broker>,
    context: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    acknowledge(broker, context, request).await.unwrap_or_else(|error| ShareAcknowledgeResponse {
        error_code: error.code,
        error_message: error.message,
        ..Default::default()
    })
}

async fn acknowledge(
    broker: &Rc<Broker>,
    context: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, ApiError> {
    let key = SessionKey::checked(
        broker,
        context,
        request.group_id.as_ref(),
        request.member_id.as_ref(),
    )?;
    let epoch = request.share_session_epoch;
    if epoch == OPENING_EPOCH {
        return Err(ErrorCode::InvalidShareSessionEpoch.into());
    }
    let member =
        sessions::advance(broker, context, key, SessionChange { epoch, ..Default::default() })
            .await?
            .member;
    let results =
        Acknowledgements::start(broker, context, &member, request.topics, request.is_renew_ack)
            .finish()
            .await;
    let acquisition_lock_timeout_ms = lock_ms(broker, &member);
    if epoch == CLOSING_EPOCH {
        sessions::close(broker, member);
    }
    let mut node_endpoints = Vec::new();
    let partitions = results.into_iter().map(|(id, error)| {
        let partition = ShareAcknowledgeResponsePartition {
            partition_index: id.partition,
            error_code: error.code,
            error_message: error.message,
            current_leader: leader_after(broker, context, id, error.code, &mut node_endpoints)
                .unwrap_or_default(),
        };
        (id.topic_id, partition)
    });
    let responses = by_topic(partitions)
        .map(|(topic_id, partitions)| ShareAcknowledgeResponseTopic { topic_id, partitions })
        .collect();
    Ok(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms,
        responses,
        node_endpoints,
        ..Default::default()
    })
}
