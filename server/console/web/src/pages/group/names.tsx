// How members and their partitions are named in tables and sentences.

import type { AssignedTopic, Identity } from "../../api/groups";
import { format, Text, TopicLink } from "../../ui";

const RUNS_MAX = 8;
const TOPICS_MAX = 3;

export function Who({ member }: { member: Identity }) {
  return (
    <>
      <Text mono value={member.client_id || member.member_id} />
      {member.instance_id && <> (instance <Text value={member.instance_id} />)</>} on <Text value={member.host} />
    </>
  );
}

/** Writes ascending numbers as in "0–3, 7". */
export function runs(numbers: number[], limit = Infinity): string {
  const firsts = numbers.filter((number, index) => numbers[index - 1] !== number - 1);
  const lasts = numbers.filter((number, index) => numbers[index + 1] !== number + 1);
  const all = firsts.map((first, index) => (first === lasts[index] ? `${first}` : `${first}–${lasts[index]}`));
  return all.slice(0, limit).join(", ") + (all.length > limit ? ", …" : "");
}

export function Assigned({ topics }: { topics: AssignedTopic[] }) {
  return (
    <>
      {topics.slice(0, TOPICS_MAX).map(({ topic, partitions }, index) => (
        <>
          {index > 0 && ", "}
          <TopicLink name={topic} /> ({partitions.length === 1 ? "partition" : "partitions"} {runs(partitions, RUNS_MAX)})
        </>
      ))}
      {topics.length > TOPICS_MAX && ` and ${format.plural(topics.length - TOPICS_MAX, "more topic")}`}
    </>
  );
}
