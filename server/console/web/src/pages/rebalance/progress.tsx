// The rebalance that this node runs, and all reassignments in progress.

import type { Balance, Move, Moves, Run } from "../../api/rebalance";
import {
  Badge, Callout, Card, ChangeButton, ChangeDialog, type Column, Failure, format, Meter, Muted, Prose, Stack, Time, useQuery,
} from "../../ui";
import { MoveTable } from "./moves";

const ENDINGS = { done: ["good", "is complete"], cancelled: ["info", "was cancelled"], failed: ["warning", "has stopped"] } as const;
const COPIED: Column<Move> = {
  label: "Copied",
  render: (it) => it.waits_for.length
    ? <Badge tone="warning">No report from broker {it.waits_for.join(", ")}</Badge>
    : <Meter value={it.copied_bytes} max={it.bytes} label={`${format.bytes(it.copied_bytes)} copied`} />,
};

export function Progress({ balance: { run, may_move } }: { balance: Balance }) {
  const { data: moves, error, reload } = useQuery<Moves>("rebalance/moves", undefined, 3000);
  const isRunning = run?.state === "running";
  const rate = moves?.throttle ? format.byteRate(moves.throttle) : null;
  const failure = error && !moves && <Failure error={error} retry={reload} />;
  if (!isRunning && !moves?.total) {
    return (
      <>
        {failure}
        {run && <Ending run={run} />}
        {rate && (
          <Callout tone="warning" title={`A throttle of ${rate} is still set`} actions={may_move && <Cancel label="Remove throttle" />}>
            Nothing is moving, so a rebalance seems to have been interrupted. Start it again to continue, or remove its throttle.
          </Callout>
        )}
      </>
    );
  }
  return (
    <Card title="In progress" description={rate && `At most ${rate} per broker.`} actions={may_move && <Cancel label="Cancel moves" />}>
      <Stack>
        {failure}
        {run?.state === "failed" && <Ending run={run} />}
        {isRunning ? <Totals run={run} /> : <Muted>This node does not run these moves, so it cannot tell how many will follow.</Muted>}
        {!!moves?.total && <MoveTable label="Moves in progress" moves={moves.items} total={moves.total} more={[COPIED]} />}
      </Stack>
    </Card>
  );
}

const nameOf = (run: Run) => (run.drain === null ? "The rebalance" : `The drain of broker ${run.drain}`);
const moved = (run: Run) => `${format.count(run.moves_done)} of ${format.plural(run.moves_total, "partition")}`;
const notes = (run: Run) => run.notes.map((text) => <p><Prose text={text} /></p>);

function Totals({ run }: { run: Run }) {
  return (
    <>
      <p>
        {nameOf(run)} started <Time ms={run.started_ms} />. It has moved <strong>{moved(run)}</strong> and
        copied <strong>{format.bytes(run.bytes_done)} of {format.bytes(run.bytes_total)}</strong>.
      </p>
      <Meter value={run.bytes_done + run.moves_done} max={run.bytes_total + run.moves_total} label="Progress" />
      {notes(run)}
    </>
  );
}

function Ending({ run }: { run: Run }) {
  if (run.state === "running" || run.ended_ms === null) return null;
  const [tone, ending] = ENDINGS[run.state];
  return (
    <Callout tone={tone} title={`${nameOf(run)} ${ending}`}>
      <p>It ended <Time ms={run.ended_ms} />. {run.state === "done" ? `It moved ${moved(run)}.` : "Start it again to continue."}</p>
      {notes(run)}
    </Callout>
  );
}

function Cancel({ label }: { label: string }) {
  const dialog = (close: () => void) => (
    <ChangeDialog title={label} action="Stop and clean up" path="rebalance/cancel" body={{}} done="Nothing is moving now" onClose={close}>
      <p>
        This cancels all reassignments in progress, also those that others have started, and removes the throttle of the rebalance.
        Completed moves stay, and no records are lost.
      </p>
    </ChangeDialog>
  );
  return <ChangeButton label={label} dialog={dialog} />;
}
