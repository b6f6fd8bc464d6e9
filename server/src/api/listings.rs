//! Bounds the memory of large responses to small requests, such as the metadata of all topics for a thousand slow clients.

use std::rc::Rc;

use millrace_formats::codec::Reader;

use super::tables::start_on_broker;
use super::{Broker, Outcome, RequestContext, RequestError, ResponseFuture};
use crate::limits::DIRECT_RECEIVE_BYTES;
use crate::memory_budget::Reservation;
use crate::protocol::ApiKey;

/// Whether the size of the response follows the state of the broker, and the request can be handled twice.
pub(super) const fn is_listing(api: ApiKey) -> bool {
    use ApiKey as A;
    matches!(
        api,
        A::Metadata
            | A::DescribeTopicPartitions
            | A::DescribeConfigs
            | A::ListConfigResources
            | A::DescribeLogDirs
            | A::DescribeAcls
            | A::DescribeClientQuotas
            | A::DescribeUserScramCredentials
            | A::DescribeProducers
            | A::DescribeTransactions
            | A::ListTransactions
            | A::OffsetFetch
            | A::ListGroups
            | A::DescribeGroups
            | A::ConsumerGroupDescribe
            | A::ShareGroupDescribe
            | A::StreamsGroupDescribe
            | A::DescribeShareGroupOffsets
    )
}

/// Only a response shows its size. One that gets no memory is dropped, and built again once its memory has been reserved.
pub(super) fn start(
    broker: Rc<Broker>,
    context: RequestContext,
    reader: Reader,
) -> Result<ResponseFuture, RequestError> {
    let first = start_on_broker(Rc::clone(&broker), context.clone(), reader.clone())?;
    Ok(Box::pin(async move {
        let (mut memory, bytes) = match first.await {
            Outcome::Response(frame) if frame.len >= DIRECT_RECEIVE_BYTES => {
                let mut memory = broker.list_memory.responses.of(frame.len).reservation();
                if memory.try_resize(frame.len) {
                    return Outcome::Acquired(frame, memory);
                }
                (memory, frame.len)
            }
            outcome => return outcome,
        };
        // The decoded request is gone, too, and others may need its memory meanwhile.
        let mut names = context.peer.names.take();
        let names_bytes = names.as_ref().map_or(0, Reservation::bytes);
        names.iter_mut().for_each(Reservation::clear);
        memory.reserve(bytes).await;
        if let Some(names) = &mut names {
            names.reserve(names_bytes).await;
        }
        match start_on_broker(broker, context, reader) {
            Ok(second) => second.await.holding(memory),
            Err(error) => Outcome::Close(error),
        }
    }))
}
