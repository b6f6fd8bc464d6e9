//! Why groups have rebalanced. This is for operators only: it is not stored, and no decision depends on it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use millrace_formats::types::TimestampMs;

use super::GroupId;

/// The number of events that are kept of one group, so that a restless group does not displace the others.
pub(super) const GROUP_EVENTS_MAX: usize = 64;
/// The number of events that one coordinator keeps.
pub(super) const EVENTS_MAX: usize = 512;
/// Longer names are truncated. Bytes.
const NAME_BYTES_MAX: usize = 160;
/// Longer reasons are truncated, as Kafka's Java client does. Bytes.
const REASON_BYTES_MAX: usize = 255;

/// What has happened to a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A member joined.
    Joined,
    /// A member said that it leaves.
    Left,
    /// Another client removed a member.
    Removed,
    /// A member sent no heartbeat within its session timeout.
    SessionExpired,
    /// A member did not rejoin, or did not give up its partitions, within the rebalance timeout.
    RebalanceTimeout,
    /// A member did not fetch its assignment, or the leader did not send it, within the rebalance timeout.
    SyncTimeout,
    /// A member subscribed to other topics.
    SubscriptionChanged,
    /// A member changed its assignor or other settings.
    MemberChanged,
    /// The leader of a classic group asked for a new assignment.
    LeaderRejoined,
    /// Another member of a classic group rejoined with the same topics, as in the second step of a cooperative rebalance.
    Rejoined,
    /// A static member took the place of its predecessor, and the group rebalanced.
    StaticReplaced,
    /// A static member took over the assignment of its predecessor, without a rebalance.
    StaticReturned,
    /// A static member left and keeps its assignment, without a rebalance.
    StaticLeft,
    /// Subscribed topics were created, deleted or changed.
    TopicsChanged,
    /// A regular expression matches other topics.
    PatternChanged,
    /// The settings or the topology of a streams group changed.
    SettingsChanged,
    /// A share group starts to read partitions.
    PartitionsInitialized,
    /// An administrator changed the offsets of a share group.
    OffsetsAltered,
    /// The group changed its protocol during a rebalance.
    Converted,
    /// The group has more members than `group.max.size`.
    TooManyMembers,
    /// The group does not fit into a batch of `__consumer_offsets`.
    TooLarge,
}

impl Cause {
    /// The name in the console's API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Left => "left",
            Self::Removed => "removed",
            Self::SessionExpired => "session_expired",
            Self::RebalanceTimeout => "rebalance_timeout",
            Self::SyncTimeout => "sync_timeout",
            Self::SubscriptionChanged => "subscription_changed",
            Self::MemberChanged => "member_changed",
            Self::LeaderRejoined => "leader_rejoined",
            Self::Rejoined => "rejoined",
            Self::StaticReplaced => "static_replaced",
            Self::StaticReturned => "static_returned",
            Self::StaticLeft => "static_left",
            Self::TopicsChanged => "topics_changed",
            Self::PatternChanged => "pattern_changed",
            Self::SettingsChanged => "settings_changed",
            Self::PartitionsInitialized => "partitions_initialized",
            Self::OffsetsAltered => "offsets_altered",
            Self::Converted => "converted",
            Self::TooManyMembers => "too_many_members",
            Self::TooLarge => "too_large",
        }
    }
}

/// The member that has caused an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Participant {
    /// The member id.
    pub member_id: String,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The client id.
    pub client_id: String,
    /// The client's address as Kafka formats it (`/127.0.0.1`).
    pub client_host: String,
}

impl Participant {
    pub(super) fn new(member_id: &str, instance_id: Option<&str>, client: (&str, &str)) -> Self {
        let name = |text: &str| truncated(text, NAME_BYTES_MAX);
        Self {
            member_id: name(member_id),
            instance_id: instance_id.map(name),
            client_id: name(client.0),
            client_host: name(client.1),
        }
    }
}

/// An event that has started a rebalance, or has changed the members of a group. One rebalance can have several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebalance {
    /// Counts the events of the coordinator since it was loaded.
    pub sequence: u64,
    /// When it happened.
    pub time_ms: TimestampMs,
    /// The generation or group epoch that results from it.
    pub epoch: i32,
    /// What happened.
    pub cause: Cause,
    /// The member, unless the event concerns the whole group.
    pub member: Option<Participant>,
    /// The client's own explanation (KIP-800). It can contain names of topics.
    pub client_reason: Option<String>,
}

/// The events of a group, oldest first. They are shared, so listing groups does not copy them.
pub type Rebalances = Arc<VecDeque<Rebalance>>;

/// The latest events of the groups of one coordinator.
#[derive(Debug, Default)]
pub(super) struct RebalanceLog {
    by_group: BTreeMap<GroupId, Rebalances>,
    len: usize,
    last_sequence: u64,
}

impl RebalanceLog {
    pub(super) fn of(&self, group_id: &str) -> Rebalances {
        self.by_group.get(group_id).cloned().unwrap_or_default()
    }

    /// Notes an event of a group that is still in `epoch`.
    pub(super) fn note(
        &mut self,
        time_ms: TimestampMs,
        (group_id, epoch): (&GroupId, i32),
        (cause, client_reason): (Cause, Option<&str>),
        member: Option<Participant>,
    ) {
        if self.by_group.get(group_id).is_some_and(|events| events.len() == GROUP_EVENTS_MAX) {
            self.remove_oldest(group_id);
        } else if self.len == EVENTS_MAX
            && let Some((oldest, _)) =
                self.by_group.iter().min_by_key(|(_, events)| events.front().map(|it| it.sequence))
        {
            self.remove_oldest(&Arc::clone(oldest));
        }
        self.len += 1;
        self.last_sequence += 1;
        let keeps_epoch = matches!(cause, Cause::StaticReturned | Cause::StaticLeft);
        let client_reason = client_reason.filter(|reason| !reason.is_empty());
        Arc::make_mut(self.by_group.entry(group_id.clone()).or_default()).push_back(Rebalance {
            sequence: self.last_sequence,
            time_ms,
            epoch: epoch.saturating_add(i32::from(!keeps_epoch)),
            cause,
            member,
            client_reason: client_reason.map(|reason| truncated(reason, REASON_BYTES_MAX)),
        });
    }

    /// Removes the events of a deleted group, so that a new one of the same name starts without any.
    pub(super) fn remove(&mut self, group_id: &str) {
        self.len -= self.by_group.remove(group_id).map_or(0, |events| events.len());
    }

    fn remove_oldest(&mut self, group_id: &str) {
        match self.by_group.get_mut(group_id) {
            Some(events) if events.len() > 1 => {
                Arc::make_mut(events).pop_front();
                self.len -= 1;
            }
            _ => self.remove(group_id),
        }
    }
}

fn truncated(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}
