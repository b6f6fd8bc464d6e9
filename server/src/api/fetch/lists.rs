//! The memory of a Fetch request, which the next one of the shard reuses.

use std::cell::{Cell, RefCell};

use millrace_formats::codec::Str;

use crate::fetch_reader::{PartitionRead, ReadLists};
use crate::fetch_sessions::{FetchPartition, FetchedPartition};
use crate::limits::{REUSED_PARTITIONS_MAX, SPARE_FETCH_PARTITIONS_MAX};
use crate::protocol::messages::fetch::{FetchRequest, FetchResponse};

/// The capacity with which a vector begins.
const ROOM_MIN: usize = 4;

/// Lists of a request. Between requests, they refer neither to a frame nor to records.
#[derive(Default)]
pub(super) struct FetchLists {
    pub request: FetchRequest,
    pub wanted: Vec<FetchPartition>,
    pub targets: Vec<PartitionRead>,
    pub read: ReadLists,
    pub parts: Vec<FetchedPartition>,
    pub response: FetchResponse,
    /// The most partitions for which the lists have been used.
    room: usize,
}

impl FetchLists {
    /// Prepares a request for a long wait. Lets go of its frame, and of memory that wider requests have left.
    pub fn fit(&mut self, wanted: &mut Vec<FetchPartition>) {
        let Self { request, room, .. } = self;
        *room = request_room(request).max(wanted.capacity()).max(*room);
        if *room > (2 * wanted.len()).clamp(ROOM_MIN, REUSED_PARTITIONS_MAX) {
            wanted.shrink_to_fit();
            *self = Self { room: wanted.len(), ..Self::default() };
            return;
        }
        (request.cluster_id, request.rack_id) = (None, Str::default());
        request.forgotten_topics_data = Vec::new();
        request.topics.truncate(1);
        request.topics.iter_mut().for_each(|first| first.topic = Str::default());
    }
}

fn request_room(request: &FetchRequest) -> usize {
    request.topics.capacity().max(request.topics.first().map_or(0, |it| it.partitions.capacity()))
}

/// The lists that no request is using.
#[derive(Default)]
pub(in crate::api) struct SpareLists {
    /// Each with about the number of partitions that it has room for.
    lists: RefCell<Vec<(Box<FetchLists>, usize)>>,
    partitions: Cell<usize>,
}

impl SpareLists {
    pub(super) fn take(&self) -> Box<FetchLists> {
        let (lists, partitions) = self.lists.borrow_mut().pop().unwrap_or_default();
        self.partitions.update(|all| all - partitions);
        lists
    }

    /// Takes back lists whose request has released its frame.
    pub(super) fn keep(&self, mut lists: Box<FetchLists>) {
        let room = lists.room.max(ROOM_MIN);
        if room > REUSED_PARTITIONS_MAX || self.partitions.get() + room > SPARE_FETCH_PARTITIONS_MAX
        {
            return;
        }
        lists.wanted.clear();
        lists.parts.clear();
        lists.response.responses.truncate(1);
        for first in &mut lists.response.responses {
            first.topic = Str::default();
            first.partitions.clear();
        }
        self.partitions.update(|all| all + room);
        self.lists.borrow_mut().push((lists, room));
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::poll_once;
    use millrace_formats::types::Nanos;

    use crate::api::{dispatch, simulated_broker};
    use crate::protocol::frame::{SIZE_BYTES, request_frame};
    use crate::protocol::messages::fetch::{FetchRequestPartition, FetchRequestTopic};

    use super::*;

    fn request(partitions: usize, max_wait_ms: i32) -> FetchRequest {
        let partitions =
            vec![
                FetchRequestPartition { partition_max_bytes: 100, ..Default::default() };
                partitions
            ];
        let topics =
            vec![FetchRequestTopic { topic: "orders".into(), partitions, ..Default::default() }];
        FetchRequest { max_wait_ms, min_bytes: 1, topics, ..Default::default() }
    }

    #[test]
    fn waiting_fetch_holds_neither_its_frame_nor_the_lists_of_a_wider_one() {
        simulated_broker::run_with_defaults(None, |client| async move {
            client.create_topic("orders").await;
            client.sleep_ms(1_000).await;
            let encode =
                |request| request_frame(&request, 12, 7, Some("test")).unwrap().into_bytes();
            let start = |frame| dispatch(&client.service(), &client.peer, frame, Nanos(0)).unwrap();
            for earlier in [1, REUSED_PARTITIONS_MAX, 500] {
                start(encode(request(earlier, 0)).slice(SIZE_BYTES..)).await;
                let frame = encode(request(1, 60_000));
                let mut waiting = start(frame.slice(SIZE_BYTES..));
                assert!(poll_once(&mut waiting).await.is_none() && frame.is_unique());
                let freed = -allocation_counter::measure(|| drop(waiting)).bytes_current;
                assert!((1..8_000).contains(&freed), "{freed} bytes after {earlier} partitions");
            }
        });
    }
}
