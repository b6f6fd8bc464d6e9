// The causes of rebalances in plain words.

import type { Rebalance } from "../../api/groups";
import type { Tone } from "../../ui";

interface Explanation {
  /** The rest of a sentence whose subject is the member, or else the group. */
  event: string;
  /** Only events that need attention have one. */
  tone?: Tone;
  advice?: string;
}

const SLOW = "Find what blocks its processing, lower `max.poll.records`, or raise `max.poll.interval.ms`.";
const POLL_TIMEOUT: Explanation = { event: "left because it did not poll in time", tone: "bad", advice: SLOW };

const CAUSES: Record<string, Explanation> = {
  joined: { event: "joined" },
  left: { event: "left" },
  removed: { event: "was removed by an administrator", advice: "If it is still running, it joins again." },
  rebalance_timeout: { event: "held up a rebalance until the timeout, and was removed", tone: "bad", advice: SLOW },
  sync_timeout: {
    event: "did not complete a rebalance in time, and was removed",
    tone: "bad",
    advice: "It joined, but did not ask for its assignment. Check its log and, if it was the leader, its assignor.",
  },
  subscription_changed: { event: "changed its subscription" },
  member_changed: { event: "changed its settings" },
  leader_rejoined: {
    event: "asked for a new assignment as the group’s leader",
    advice: "A leader does this when topics or partitions change, and in the second step of a cooperative rebalance.",
  },
  rejoined: { event: "asked for a new assignment", advice: "This is normal in the second step of a cooperative rebalance." },
  static_replaced: {
    event: "replaced the previous member with its instance id",
    advice: "If this repeats, check that no two consumers have the same `group.instance.id`.",
  },
  static_returned: { event: "restarted and kept its assignment, without a rebalance" },
  static_left: { event: "stopped and kept its assignment", advice: "Its partitions wait until it returns or its session expires." },
  topics_changed: { event: "rebalanced because one of its topics was created, deleted or changed" },
  pattern_changed: { event: "rebalanced because a subscribed regular expression matches other topics" },
  settings_changed: { event: "rebalanced because its settings or its topology changed" },
  partitions_initialized: { event: "started to read new partitions" },
  offsets_altered: { event: "had its offsets reset" },
  converted: { event: "changed its protocol during a rebalance" },
  too_many_members: { event: "exceeded the limit of members", tone: "bad", advice: "Run fewer consumers, or raise `group.max.size`." },
  too_large: { event: "is too large to store", tone: "bad", advice: "Raise `max.message.bytes` of the internal topic for offsets." },
};

export function explain({ cause, client_reason }: Rebalance, kind: string): Explanation {
  if (cause === "session_expired") {
    const setting = kind === "classic" ? "its `session.timeout.ms`" : `the group’s \`${kind}.session.timeout.ms\``;
    const advice = `Check whether it crashed, was killed, or lost its network. If it only pauses for long, raise ${setting}.`;
    return { event: "stopped sending heartbeats, and its session expired", tone: "bad", advice };
  }
  if (cause === "left" && /poll.(timeout|interval)/i.test(client_reason ?? "")) return POLL_TIMEOUT;
  if (cause === "left" && !client_reason) {
    return { event: "left", advice: "It gave no reason. Consumers leave when they close, or exceed `max.poll.interval.ms`." };
  }
  return CAUSES[cause] ?? { event: "caused a rebalance" };
}

/** The first event of each generation or epoch. Both lists have the newest first. */
export function starts(events: Rebalance[]): Rebalance[] {
  const causes = events.filter(({ cause }) => cause !== "static_returned" && cause !== "static_left");
  return causes.filter(({ epoch }, index) => causes[index + 1]?.epoch !== epoch);
}
