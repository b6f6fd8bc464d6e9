// What is wrong with a group, and who causes it.

import type { TopicClient } from "../../api/diagnostics";
import type { Group, GroupPartition, Rebalance } from "../../api/groups";
import { Callout, format, groupUrl, pageUrl, Prose, Time, useQuery } from "../../ui";
import { explain, starts } from "./causes";
import { Assigned, Who } from "./names";
import { Headline } from "./rebalances";

const RECENT_MINUTES = 15;
const FREQUENT_REBALANCES = 10;

const waiting = (records: number) => format.plural(records, "record is waiting", "records are waiting");

export function Progress({ group, events }: { group: Group; events: Rebalance[] }) {
  const { lag, members, stuck_members, unassigned_partitions } = group;
  const duration = (since: number | null) => format.seconds(since && (group.sampled_ms - since) / 1000);
  const joinedAt = (id: string) => events.find(({ cause, member }) => cause === "joined" && member?.member_id === id)?.time_ms ?? 0;
  const others = group.stuck_member_count - stuck_members.length;
  const remedy = group.kind === "share"
    ? "Check whether the application still polls and acknowledges records."
    : "Look in the application’s log for a record that it cannot process, a blocked call, or failing commits.";
  if (stuck_members.length) {
    return (
      <>
        {stuck_members.map(({ member, stuck, stuck_records, stuck_since_ms }, index) => (
          <Callout key={member.member_id} tone="bad" title={<>Consumer <Who member={member} /> is stuck</>}>
            <p>
              There has been no progress in <Assigned topics={stuck} /> for {duration(stuck_since_ms)}, and {waiting(stuck_records)}.
              {joinedAt(member.member_id) > (stuck_since_ms ?? 0) && <> This consumer joined <Time ms={joinedAt(member.member_id)} />.</>}
            </p>
            {index === 0 && <p>{remedy} An open transaction also holds back consumers that read only committed records.</p>}
          </Callout>
        ))}
        {others > 0 && (
          <Callout tone="bad" title={`${format.plural(others, "more consumer is", "more consumers are")} stuck`}>
            The <a href={groupUrl(group.name, { tab: "members" })}>list of members</a> marks them all.
          </Callout>
        )}
      </>
    );
  }
  if (!members) {
    if (!lag.records || lag.consumed_per_s) return null;
    return (
      <Callout tone="warning" title={`The group has no members, and ${waiting(lag.records)}`}>
        Start its consumers, or delete the group if it is no longer used.
      </Callout>
    );
  }
  if (group.state === "NotReady") {
    return <Callout tone="bad" title="The application cannot start">Its log names the missing or unsuitable topics.</Callout>;
  }
  if (unassigned_partitions && group.state === "Stable") {
    return (
      <Callout tone="warning" title={`No consumer is assigned to ${format.plural(unassigned_partitions, "partition")} with unread records`}>
        Check the members’ subscriptions. The offsets of a topic that the group no longer reads count as lag until they expire.
      </Callout>
    );
  }
  if (lag.stuck_partitions === lag.held_partitions) return null;
  const partitions = format.plural(lag.stuck_partitions, "partition");
  const title = `The group has made no progress in ${partitions} for ${duration(lag.stuck_since_ms)}`;
  return <Callout tone="bad" title={title}>{remedy}</Callout>;
}

/** Fetches name no group, and consumers fetch ahead of their work, so nothing proves that such a consumer is stuck. */
export function Uncommitted({ first: { topic, partition, owner }, count }: { first: GroupPartition; count: number }) {
  const { data } = useQuery<{ items: TopicClient[] }>("diagnostics/clients", { topic, filter: owner?.client_id });
  if (!owner) return null;
  const fetches = data?.items.some(({ seen: { client, role, bytes_per_s } }) =>
    role === "consumer" && bytes_per_s > 0 && client.client_id === owner.client_id && client.host === owner.host);
  return (
    <Callout tone={fetches ? "info" : "warning"} title={<>Consumer <Who member={owner} /> holds a partition without a committed offset</>}>
      <p>
        There are records in <Assigned topics={[{ topic, partitions: [partition] }]} />
        {count > 1 && ` and ${format.plural(count - 1, "more such partition")} of the group`}, but the lag is unknown.
      </p>
      <p>
        {fetches
          ? "A client with this id and host is fetching the topic. It may keep its offsets elsewhere, or only be filling its buffer."
          : "Unless it keeps its offsets elsewhere or waits for new records, it may be stuck before its first commit: look in its log."}
      </p>
    </Callout>
  );
}

/** Causes that lie in the logs, and not in a consumer. */
export function Obstacles({ group: { lag } }: { group: Group }) {
  const { held_partitions: held, beyond_end_partitions: beyond } = lag;
  const link = <a href={pageUrl("diagnostics", { tab: "transactions" })}>Find the producer</a>;
  return (
    <>
      {held > 0 && (
        <Callout tone="bad" title={`The group waits for an open transaction in ${format.plural(held, "partition")}`} actions={link}>
          Consumers that read only committed records continue when its producer commits or aborts.
        </Callout>
      )}
      {beyond > 0 && (
        <Callout tone="warning" title={`The committed offset is beyond the end of the log in ${format.plural(beyond, "partition")}`}>
          The group can miss new records. Find out whether the log was truncated, then reset the offsets.
        </Callout>
      )}
    </>
  );
}

export function Stability({ group: { name, kind, sampled_ms }, events }: { group: Group; events: Rebalance[] }) {
  const recent = events.filter((event) => sampled_ms - event.time_ms < RECENT_MINUTES * 60_000);
  const failure = recent.find((event) => explain(event, kind).tone);
  // Members that only join are an application that starts.
  const count = recent.some(({ cause }) => cause !== "joined") ? starts(recent).length : 0;
  const link = <a href={groupUrl(name, { tab: "rebalances" })}>See the timeline</a>;
  if (failure) {
    return (
      <Callout tone="warning" title={<Headline event={failure} kind={kind} />} actions={link}>
        That was <Time ms={failure.time_ms} />. <Prose text={explain(failure, kind).advice ?? ""} />
      </Callout>
    );
  }
  if (count < FREQUENT_REBALANCES) return null;
  return (
    <Callout tone="warning" title={`The group has rebalanced ${count} times in ${RECENT_MINUTES} minutes`} actions={link}>
      Unless this is a deployment, look for a consumer that keeps leaving and joining.
    </Callout>
  );
}
