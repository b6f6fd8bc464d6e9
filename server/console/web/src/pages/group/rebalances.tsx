// The timeline of a group's rebalances.

import type { Rebalance } from "../../api/groups";
import { Empty, format, Moment, Muted, Prose, Text, Timeline } from "../../ui";
import { explain } from "./causes";
import { Who } from "./names";

export function Headline({ event, kind }: { event: Rebalance; kind: string }) {
  return <>{event.member ? <>Consumer <Who member={event.member} /></> : "The group"} {explain(event, kind).event}</>;
}

export function Rebalances({ events, kind }: { events: Rebalance[]; kind: string }) {
  if (!events.length) {
    return <Empty title="No recent rebalances">Brokers keep these events in memory, so older ones are lost in a restart.</Empty>;
  }
  const explained = events.map((event) => ({ ...explain(event, kind), event }));
  return (
    <Timeline>
      {explained.map(({ event, tone, advice }, index) => (
        <Moment ms={event.time_ms} tone={tone} title={<Headline event={event} kind={kind} />}>
          {event.client_reason && <p>The client said: “<Text value={event.client_reason} />”</p>}
          {advice && explained.findIndex((other) => other.advice === advice) === index && <p><Prose text={advice} /></p>}
          <p>
            <Muted>
              {kind === "classic" ? "Generation" : "Epoch"} {format.count(event.epoch)}
              {event.member && <> · member <Text mono value={event.member.member_id} /></>}
            </Muted>
          </p>
        </Moment>
      ))}
    </Timeline>
  );
}
