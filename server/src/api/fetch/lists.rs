//! The memory of a Fetch request, which the next one of the shard reuses.

use std::cell::{Cell, RefCell};

use millrace_formats::codec::Str;

use crate::fetch_reader::{PartitionRead, ReadLists};
use crate::fetch_sessions::{FetchPartition, FetchedPartition};
use crate::limits::REUSED_PARTITIONS_MAX;
use crate::protocol::messages::fetch::{FetchRequest, FetchResponse};

/// Lists of a request. Between requests, they refer neither to a frame nor to records.
#[derive(Default)]
pub(super) struct FetchLists {
    pub request: FetchRequest,
    pub wanted: Vec<FetchPartition>,
    pub targets: Vec<PartitionRead>,
    pub read: ReadLists,
    pub parts: Vec<FetchedPartition>,
    pub response: FetchResponse,
}

/// Lets go of the frame before a long wait. The memory of the first topic stays, unless it is large.
pub(super) fn release_frame(request: &mut FetchRequest) {
    (request.cluster_id, request.rack_id) = (None, Str::default());
    request.forgotten_topics_data = Vec::new();
    request.topics.truncate(1);
    request.topics.iter_mut().for_each(|first| first.topic = Str::default());
    if request_room(request) > REUSED_PARTITIONS_MAX {
        request.topics = Vec::new();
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
        let room = lists
            .wanted
            .capacity()
            .max(lists.targets.capacity())
            .max(request_room(&lists.request))
            .max(4);
        if self.partitions.get() + room > REUSED_PARTITIONS_MAX {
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
