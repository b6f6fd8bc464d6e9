//! Makes the last delivery of a record to a member that has no other records from any broker, and that gets none until it is done.
//!
//! This runs on the shard of the partition. It pauses the member everywhere, waits until that has finished its records, and lets its next
//! fetch collect the record.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use millrace_coordinators::share::partition::{Acquired, Spans};
use millrace_engine::shard::call::{Isolation, ReadPart};
use millrace_formats::types::{Nanos, Offset, TopicPartition};
use millrace_io::event::{Event, race};
use millrace_tiering::read::RemoteFetch;

use super::hosted::{Hosted, check_current, rules_of, settle};
use super::paused_brokers::{EXTENSION_MS, PausedBrokers};
use super::pauses::{self, Pause};
use super::sessions::Member;
use super::waiting::isolation;
use crate::api::Broker;
use crate::remote_reads;

/// The longest time between two questions whether the member is still busy.
const POLL_MS_MAX: u64 = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Draining,
    Due,
    Collected,
}

struct Offer {
    member: Arc<Member>,
    offset: Offset,
    /// Until when the member can collect the record.
    deadline: Nanos,
    stage: Cell<Stage>,
    ended: Event,
}

/// The last deliveries of one share partition that are being prepared or made.
#[derive(Default)]
pub(super) struct Offers {
    open: RefCell<Vec<Rc<Offer>>>,
    tasks: Cell<usize>,
}

impl Offers {
    /// Whether the task of each one has withdrawn it.
    pub fn are_over(&self) -> bool {
        self.tasks.get() == 0
    }

    fn due_to(&self, member: &Arc<Member>) -> Option<Rc<Offer>> {
        let all = self.open.borrow();
        all.iter()
            .find(|it| Arc::ptr_eq(&it.member, member) && it.stage.get() == Stage::Due)
            .cloned()
    }
}

/// Ends the offers whose records their members neither hold nor can get.
pub(super) fn end_offers(broker: &Broker, hosted: &Hosted) {
    let is_over = |offer: &mut Rc<Offer>| {
        let lasts = hosted.with(|records| match offer.stage.get() {
            Stage::Collected => records.holds(offer.member.holder, offer.offset),
            _ => {
                records.is_untaken(offer.offset)
                    && !offer.member.is_gone()
                    && broker.client.env().now() < offer.deadline
            }
        });
        lasts != Some(true)
    };
    hosted.offers.open.borrow_mut().extract_if(.., is_over).for_each(|offer| offer.ended.raise());
}

/// Prepares the delivery of a record that a fetch was offered.
pub(super) fn start(
    broker: &Rc<Broker>,
    hosted: &Rc<Hosted>,
    member: &Arc<Member>,
    offset: Offset,
) {
    let env = broker.client.env();
    let offer = Rc::new(Offer {
        member: Arc::clone(member),
        offset,
        deadline: env.now().plus_ms(rules_of(broker, member.group()).lock_ms),
        stage: Cell::new(Stage::Draining),
        ended: Event::default(),
    });
    member.gate.begin_offer();
    hosted.offers.open.borrow_mut().push(Rc::clone(&offer));
    hosted.offers.tasks.update(|tasks| tasks + 1);
    env.spawn(run(Rc::clone(broker), Rc::clone(hosted), offer));
}

async fn run(broker: Rc<Broker>, hosted: Rc<Hosted>, offer: Rc<Offer>) {
    let (env, member) = (broker.client.env(), &offer.member);
    let pause = Pause { session: member.key.clone(), ticket: env.random().cast_signed() };
    let has_begun = pauses::begin(&broker, pause.clone()).await;
    let mut brokers = PausedBrokers::new(&broker, &hosted.key, pause);
    if has_begun {
        race(offer.ended.wait(), keep_paused(&broker, &hosted, &offer, &mut brokers)).await;
    }
    hosted.offers.open.borrow_mut().retain(|it| !Rc::ptr_eq(it, &offer));
    hosted.with(|records| records.withdraw_offer(env.now(), offer.offset));
    settle(&broker, &hosted);
    hosted.offers.tasks.update(|tasks| tasks - 1);
    member.gate.end_offer();
    member.wake(&broker, None);
    if has_begun {
        brokers.resume().await;
    }
}

async fn keep_paused(
    broker: &Rc<Broker>,
    hosted: &Rc<Hosted>,
    offer: &Offer,
    brokers: &mut PausedBrokers<'_>,
) {
    let (env, mut interval_ms) = (broker.client.env(), 1);
    while check_current(broker, hosted) {
        let is_busy = brokers.ask().await;
        if offer.stage.get() != Stage::Collected {
            offer.stage.set(if is_busy { Stage::Draining } else { Stage::Due });
        }
        if offer.stage.get() == Stage::Due {
            offer.member.gate.due.force_push(hosted.key.partition);
            offer.member.wake(broker, None);
        }
        interval_ms = match offer.stage.get() {
            Stage::Draining => POLL_MS_MAX.min(2 * interval_ms),
            _ => EXTENSION_MS,
        };
        env.sleep_until(env.now().plus_ms(interval_ms)).await;
        end_offers(broker, hosted);
    }
}

/// Acquires the record that is due, and returns it with the memory that it keeps in use. The offer ends if the member no longer wants the
/// partition, or after a failure, which the next ordinary read reports.
pub(super) async fn collect(
    broker: Rc<Broker>,
    member: Arc<Member>,
    id: TopicPartition,
    is_wanted: bool,
) -> Option<(Acquired, usize)> {
    let hosted = broker.share.partitions.get(member.group(), id)?;
    let (offset, epoch) = (hosted.offers.due_to(&member)?.offset, hosted.leader_epoch.get());
    let rules = rules_of(&broker, member.group());
    let part =
        if is_wanted { read(&broker, &hosted, offset, isolation(&rules)).await } else { None };
    let may_deliver = hosted.may_deliver(&broker, epoch) && !member.is_gone();
    hosted.offers.due_to(&member).filter(|it| it.offset == offset)?.stage.set(Stage::Collected);
    let acquired = part.filter(|_| may_deliver).and_then(|part| {
        let spans = Spans::new(&part.records, offset..part.next_offset, part.aborted.clone());
        let acquired = hosted.with(|records| {
            records.rules = rules;
            records.acquire_alone(broker.client.env().now(), member.holder, &spans)
        });
        Some((acquired??, part.pinned_bytes))
    });
    settle(&broker, &hosted);
    acquired
}

/// Reads the batch again, because no memory is reserved for it between two fetches.
async fn read(
    broker: &Broker,
    hosted: &Hosted,
    offset: Offset,
    isolation: Isolation,
) -> Option<ReadPart> {
    let (client, item) = (&broker.client, hosted.read_item(offset, 1));
    let part = remote_reads::read(client, &item, isolation, false).await.ok()?;
    let Some(remote) = RemoteFetch::new(&item, &part, isolation) else { return Some(part) };
    remote_reads::wait(client, vec![remote]).await;
    remote_reads::read(client, &item, isolation, false).await.ok()
}
