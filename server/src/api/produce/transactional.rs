//! Produce requests whose batches cannot be sent to their shards at once.
//!
//! A transactional batch waits for the verification of its partition. Later requests of the connection wait until it has been sent, so that
//! batches keep their order. They do not wait for its flush.

use std::cell::RefCell;
use std::rc::{Rc, Weak};

use millrace_base::Few;
use millrace_coordinators::coordinator::ProducerIdAndEpoch;
use millrace_engine::shard::call::{Append, AppendItem, AppendOrigin};
use millrace_formats::codec::Records;
use millrace_formats::record::batch::BatchHeader;
use millrace_io::event::{Event, Slot};

use super::PartitionError;
use crate::api::authorization::{Operation, Resource};
use crate::api::transactions::verification::{Transaction, TransactionProtocol, verify};
use crate::api::{Broker, RequestContext};
use crate::fanout::Scatter;
use crate::protocol::ErrorCode;
use crate::protocol::messages::ProduceRequest;

/// The first version whose producers know `TRANSACTION_ABORTABLE`.
const ABORTABLE_VERSION: i16 = 11;

/// The Produce requests of a connection whose batches have not been sent to their shards. Each waits for the event of the one before.
#[derive(Debug, Default)]
pub struct WaitingProduces {
    last: RefCell<Weak<Event>>,
}

impl WaitingProduces {
    pub(super) fn is_empty(&self) -> bool {
        self.last.borrow().strong_count() == 0
    }
}

/// The batches that were sent, and for each batch of the request why it was not.
pub(super) type Sent = (Scatter<Append>, Vec<Option<PartitionError>>);

fn transactional_header(records: &[u8]) -> Option<BatchHeader> {
    BatchHeader::parse(records).ok().filter(BatchHeader::is_transactional)
}

/// The transaction that the batches of a request belong to, if any.
///
/// # Errors
/// The error of the whole request.
pub(super) fn transaction_of(
    broker: &Broker,
    context: &RequestContext,
    request: &ProduceRequest,
) -> Result<Option<Transaction>, PartitionError> {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut producers = partitions.filter_map(|partition| {
        let first = partition.records.as_ref().map(Records::slices)?.first()?;
        let header = transactional_header(first)?;
        Some(ProducerIdAndEpoch { id: header.producer_id, epoch: header.producer_epoch })
    });
    let Some(producer) = producers.next() else { return Ok(None) };
    let Some(id) = &request.transactional_id else {
        let message = "The request has transactional batches, but no transactional id.";
        return Err((ErrorCode::TransactionalIdAuthorizationFailed, Some(message)));
    };
    let authorized = broker.authorize(context, Operation::Write, Resource::TransactionalId(id));
    authorized.map_err(|error| (error, None))?;
    if producer.id < 0 || producers.any(|other| other != producer) {
        let message = "The transactional batches of a request need the same producer id and epoch.";
        return Err((ErrorCode::InvalidProducerIdMapping, Some(message)));
    }
    let protocol = TransactionProtocol::of(context.version(), ABORTABLE_VERSION);
    Ok(Some(Transaction { id: id.as_str().into(), producer, protocol }))
}

/// Sends the batches of `append` after those of earlier requests, and after their verification. If the result is dropped before it is their
/// turn, they are not sent.
pub(super) fn send_later(
    broker: &Rc<Broker>,
    waiting: &WaitingProduces,
    transaction: Option<Transaction>,
    append: Append,
) -> Rc<Slot<Sent>> {
    let (result, is_sent) = (Rc::new(Slot::default()), Rc::new(Event::default()));
    let previous = waiting.last.replace(Rc::downgrade(&is_sent)).upgrade();
    let (task, slot) = (Rc::clone(broker), Rc::downgrade(&result));
    broker.client.env().spawn(async move {
        if let Some(previous) = previous {
            previous.wait().await;
        }
        if let Some(slot) = slot.upgrade() {
            slot.put(send(&task, transaction.as_ref(), append).await);
        }
        is_sent.raise();
    });
    result
}

async fn send(broker: &Broker, transaction: Option<&Transaction>, append: Append) -> Sent {
    let Append { items, acks, timeout_ms, origin } = append;
    let write = |item: &AppendItem| {
        transactional_header(&item.records).map(|header| (item.partition, header.base_sequence))
    };
    let writes: Vec<_> = items.iter().filter_map(write).collect();
    let mut verified = match transaction {
        Some(transaction) => verify(broker, transaction, &writes).await,
        None => Vec::new(),
    }
    .into_iter();
    let zstd_allowed = origin == AppendOrigin::Client { zstd_allowed: true };
    let (mut calls, mut errors) = (Vec::new(), Vec::with_capacity(items.len()));
    for item in items {
        let origin = match (write(&item).and_then(|_| verified.next()), transaction) {
            (Some(Ok(verification)), _) => AppendOrigin::Transaction { zstd_allowed, verification },
            (Some(Err(error)), Some(transaction)) => {
                errors.push(Some(error_for_producer(transaction.protocol, error)));
                continue;
            }
            _ => origin,
        };
        errors.push(None);
        calls.push((item.partition, Append { items: Few::One(item), acks, timeout_ms, origin }));
    }
    (Scatter::begin_each(&broker.client, calls), errors)
}

/// Producers do not expect the errors of a coordinator from a partition. After `NOT_ENOUGH_REPLICAS` they try again without fetching metadata.
fn error_for_producer(protocol: TransactionProtocol, error: ErrorCode) -> PartitionError {
    let retry = |message| (ErrorCode::NotEnoughReplicas, Some(message));
    match error {
        ErrorCode::InvalidTxnState | ErrorCode::TransactionAbortable => {
            (error, Some("The partition was not added to the transaction."))
        }
        ErrorCode::NetworkException
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => retry("The transaction coordinator is not available."),
        ErrorCode::ConcurrentTransactions if protocol != TransactionProtocol::AddsPartitions => {
            retry("The previous transaction is not complete yet.")
        }
        error => (error, None),
    }
}
