//! Answers a request that arrives between the tokens of an authentication, which fails because of it.
//!
//! Kafka decodes the request to report `ILLEGAL_SASL_STATE` for each of its parts. This broker decodes nothing for such a client, so it
//! answers only if the response has an error code for the whole request.

use std::rc::Rc;

use super::super::{Outcome, Peer, ResponseFuture, Service, encode_response};
use crate::metrics::Metrics;
use crate::protocol::messages::{self, Request};
use crate::protocol::{ErrorCode, RequestHeader};

/// The connection closes after the response.
pub(in crate::api) fn interrupt(
    node: Service,
    peer: Rc<Peer>,
    header: RequestHeader,
) -> ResponseFuture {
    Box::pin(async move {
        let cause = format!("unexpected {} request instead of SaslAuthenticate", header.api);
        super::fail(&node, &peer, cause).await;
        illegal_state(&node.metrics, &header)
    })
}

macro_rules! with_error_code {
    ($($request:ident $($first:literal..$($last:literal)?)?,)*) => {
        fn illegal_state(metrics: &Metrics, header: &RequestHeader) -> Outcome {
            $(
                if header.api == messages::$request::API $(&& ($first..$($last)?).contains(&header.version))? {
                    type Response = <messages::$request as Request>::Response;
                    let error_code = ErrorCode::IllegalSaslState.code();
                    let response = Response { error_code, ..Response::default() };
                    return encode_response::<messages::$request>(metrics, header, &response);
                }
            )*
            Outcome::NoResponse
        }
    };
}

// The requests whose response has such an error code, in all versions or in these.
with_error_code! {
    FetchRequest 7..,
    MetadataRequest 13..,
    OffsetFetchRequest 2..8,
    FindCoordinatorRequest 0..4,
    JoinGroupRequest,
    HeartbeatRequest,
    LeaveGroupRequest,
    SyncGroupRequest,
    ListGroupsRequest,
    SaslHandshakeRequest,
    ApiVersionsRequest,
    InitProducerIdRequest,
    AddPartitionsToTxnRequest 4..,
    AddOffsetsToTxnRequest,
    EndTxnRequest,
    DescribeAclsRequest,
    DescribeLogDirsRequest 3..,
    CreateDelegationTokenRequest,
    RenewDelegationTokenRequest,
    ExpireDelegationTokenRequest,
    DescribeDelegationTokenRequest,
    ElectLeadersRequest 1..,
    AlterPartitionReassignmentsRequest,
    ListPartitionReassignmentsRequest,
    OffsetDeleteRequest,
    DescribeClientQuotasRequest,
    DescribeUserScramCredentialsRequest,
    DescribeQuorumRequest,
    UpdateFeaturesRequest,
    DescribeClusterRequest,
    UnregisterBrokerRequest,
    ListTransactionsRequest,
    ConsumerGroupHeartbeatRequest,
    ListConfigResourcesRequest,
    ShareGroupHeartbeatRequest,
    AddRaftVoterRequest,
    RemoveRaftVoterRequest,
    AlterShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequest,
    UnregisterControllerRequest,
}
