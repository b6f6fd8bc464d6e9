// The Records tab of a topic.

import { useEffect, useMemo, useState } from "preact/hooks";
import { Button, Callout, ChangeButton, setParams, Stack, useParam, useSession } from "../../ui";
import { Feed } from "./feed";
import { FilterForm, queryOf, useFilters } from "./filters";
import { RecordList } from "./list";
import { RecordDialog } from "./record";
import { SendDialog } from "./send";
import { useSource } from "./source";
import "./records.css";

export function Records({ topic }: { topic: string }) {
  const session = useSession();
  const filters = useFilters();
  const [follow, setFollow] = useParam("follow");
  const [linked, setLinked] = useParam("record");
  const [generation, setGeneration] = useState(0);
  const reload = () => setGeneration((count) => count + 1);
  const isLive = Boolean(follow) && !filters.from;
  const query = useMemo(() => queryOf(topic, filters), [topic, JSON.stringify(filters), generation]);
  const feed = useMemo(() => (typeof query === "string" ? undefined : new Feed(query)), [query, generation]);
  const source = useSource(topic, generation);

  useEffect(() => {
    void feed?.more();
    return () => feed?.stop();
  }, [feed]);
  useEffect(() => {
    const polling = new AbortController();
    if (isLive) void feed?.follow(polling.signal);
    return () => polling.abort();
  }, [feed, isLive]);

  function startFollowing() {
    setParams({ follow: "1", from: null, at: null });
    reload();
  }

  return (
    <Stack>
      <FilterForm onSubmit={reload}>
        <Button onClick={isLive ? () => setFollow(null) : startFollowing}>{isLive ? "Pause" : "Follow live"}</Button>
        <ChangeButton label="Send a record" dialog={(close) => <SendDialog topic={topic} close={close} onSent={reload} />} />
      </FilterForm>
      {session.hides_contents && <Callout tone="neutral">This console hides keys, values and headers, and cannot search them.</Callout>}
      {typeof query === "string" && <Callout tone="warning">{query}</Callout>}
      {feed && <RecordList key={feed} {...{ feed, source, isLive, reload }} />}
      {linked && <RecordDialog key={linked} topic={topic} id={linked} close={() => setLinked(null)} />}
    </Stack>
  );
}
