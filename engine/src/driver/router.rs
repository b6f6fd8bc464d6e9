//! Takes each call to its partitions, while these move between shards. A caller may thus use an outdated table of owners.

use millrace_base::inject_fault;
use millrace_formats::types::{Clock, ShardId, TopicPartition};
use millrace_metadata::controller::topic_name::CONSUMER_OFFSETS;

use super::Driver;
use crate::shard::call::{Call, Caller, Read, ReadItem, Reader, Reply, enforce_limits};
use crate::shard::handover::split::Part;
use crate::subscriptions::Notice;

/// Where an item of a call is processed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Here,
    /// Where its partition is when the move has ended.
    Later,
    On(ShardId),
}

/// How a call has reached this shard.
#[derive(Debug, Clone, Copy)]
pub(super) enum Route {
    From(ShardId),
    Forwarded,
}

/// What a read that was passed on needs besides the joined results.
struct WholeRead {
    items: Vec<ReadItem>,
    bytes_max: usize,
    is_of_follower: bool,
}

impl WholeRead {
    fn of(read: &Read) -> Self {
        let is_of_follower = matches!(read.reader, Reader::Follower(_));
        Self { items: read.items.to_vec(), bytes_max: read.bytes_max, is_of_follower }
    }
}

impl Driver {
    #[inline]
    pub(super) fn route(&mut self, now: Clock, caller: Caller, call: Call, route: Route) {
        if self.is_sealed {
            return;
        }
        if self.client.last_move().number == 0 && self.handover.departure.is_none() {
            return self.call_shard(now, caller, call);
        }
        let (helps_to_drain, is_of_fetcher) = (call.helps_to_drain(), call.is_of_fetcher());
        let could_overtake = matches!(route, Route::From(shard) if self.handover.awaited.contains(&shard))
            && !inject_fault!(OvertakeForwardedCalls);
        let way = |id: TopicPartition| {
            let is_leaving =
                self.handover.departure.as_ref().is_some_and(|it| it.holds(id, helps_to_drain));
            if is_leaving || (could_overtake && self.handover.arriving.contains(&id)) {
                return Way::Later;
            }
            self.client.moved_to(id).filter(|_| !is_of_fetcher).map_or(Way::Here, Way::On)
        };
        let offsets_topic = || self.client.with_image(|image| image.topics.id_of(CONSUMER_OFFSETS));
        if !call.names_any(offsets_topic, |id| way(id) != Way::Here) {
            return self.call_shard(now, caller, call);
        }
        let read = if let Call::Read(read) = &call { Some(WholeRead::of(read)) } else { None };
        let parts = call.split(offsets_topic, way);
        self.call_in_parts(now, (caller, route), parts, read);
    }

    #[cold]
    fn call_in_parts(
        &mut self,
        now: Clock,
        (caller, route): (Caller, Route),
        mut parts: Vec<Part<Way>>,
        read: Option<WholeRead>,
    ) {
        if let [Part { key: Way::Later, .. }] = parts[..] {
            return self.handover.held.push((caller, parts.remove(0).call, route));
        }
        let mut pending = Vec::with_capacity(parts.len());
        for Part { key, positions, call } in parts {
            let (own, reply) = self.client.expect_reply::<Call>();
            pending.push((positions, reply));
            match key {
                Way::Here => self.call_shard(now, own, call),
                Way::Later => self.handover.held.push((own, call, route)),
                Way::On(shard) => self.client.forward(shard, own, call),
            }
        }
        let client = self.client.clone();
        self.env.spawn(async move {
            let mut replies = Vec::with_capacity(pending.len());
            for (positions, reply) in pending {
                replies.push((positions, reply.await));
            }
            let mut reply = Reply::join(replies);
            if let (Some(read), Reply::Read(results)) = (read, &mut reply) {
                let parts = read.items.iter().zip(results.iter_mut());
                enforce_limits(
                    parts.filter_map(|(item, it)| Some((item, it.as_mut().ok()?))),
                    read.bytes_max,
                );
                for item in read.items.iter().filter(|_| read.is_of_follower) {
                    client.send_notice(caller.shard, Notice::read_again(item.partition));
                }
            }
            client.reply(caller, reply);
            client.env().notify();
        });
    }

    /// Routes the calls that have waited again, in their order.
    pub(super) fn release_calls(&mut self, now: Clock) {
        for (caller, call, route) in std::mem::take(&mut self.handover.held) {
            self.route(now, caller, call, route);
        }
    }
}
