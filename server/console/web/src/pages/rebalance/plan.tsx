// The plan for a goal, and the dialog that starts it.

import { useEffect, useState } from "preact/hooks";
import { ApiError, post } from "../../api/client";
import type { Balance, Load, Options, Plan } from "../../api/rebalance";
import {
  Button, Card, ChangeButton, ChangeDialog, Checkbox, Code, type Column, Disclosure, Failure, Form, format, Input, Loading, Select, Stack,
  Table, useParam,
} from "../../ui";
import { MoveTable } from "./moves";

type BrokerChange = Plan["brokers"][number];

function change(label: string, field: keyof Load, show: (value: number) => string): Column<BrokerChange> {
  const render = (it: BrokerChange) => {
    const [before, after] = [show(it.before[field]), show(it.after[field])];
    return before === after ? after : <>{before} → <strong>{after}</strong></>;
  };
  return { label, value: (it) => it.after[field], render };
}

const COLUMNS: Column<BrokerChange>[] = [
  { label: "Broker", value: (it) => it.id },
  change("Replicas", "replicas", format.count),
  change("Leaders", "leaders", format.count),
  change("Size", "bytes", format.bytes),
];

/** Planning reads the whole cluster, so it is repeated only on request, or when `version` changes. */
function usePlan(options: Options, version: unknown) {
  const [outcome, setOutcome] = useState<{ plan?: Plan; error?: ApiError }>({});
  const [attempt, setAttempt] = useState(0);
  useEffect(() => {
    const pending = new AbortController();
    setOutcome({});
    post<Plan>("rebalance/plan", options, pending.signal).then(
      (plan) => setOutcome({ plan }),
      (cause: unknown) => pending.signal.aborted || setOutcome({ error: ApiError.from(cause) }),
    );
    return () => pending.abort();
  }, [JSON.stringify(options), version, attempt]);
  return { ...outcome, reload: () => setAttempt(attempt + 1) };
}

export function PlanCard({ balance: { brokers, may_move, run } }: { balance: Balance }) {
  const [drain, setDrain] = useParam("drain");
  const [allow_single_rack, setSingleRack] = useState(false);
  const [allow_full_disk, setFullDisk] = useState(false);
  const options = { drain: drain ? Number(drain) : null, allow_single_rack, allow_full_disk };
  const { plan, error, reload } = usePlan(options, run?.ended_ms);
  const drains = brokers.map(({ id }): [string, string] => [String(id), `Drain broker ${id}`]);
  const hasWork = plan && plan.moves_total + plan.in_progress > 0;
  const dialog = (close: () => void) => <StartDialog options={options} close={close} />;
  return (
    <Card
      title="Plan"
      description={may_move ? "Nothing changes until you start it." : "To start it, you need Alter on the cluster."}
      actions={may_move && <ChangeButton label="Start…" kind="primary" disabled={!hasWork} dialog={dialog} />}
    >
      <Stack>
        <Form onSubmit={reload}>
          <Select label="Goal" value={drain} onChange={setDrain} options={[["", "Even out all brokers"], ...drains]} />
          <Button submit>Plan again</Button>
        </Form>
        {plan ? <Summary plan={plan} /> : error ? <Failure error={error} /> : <Loading />}
        {(allow_single_rack || error?.message.includes("--allow-single-rack")) && (
          <Checkbox label="Allow all replicas of a partition in one rack" checked={allow_single_rack} onChange={setSingleRack} />
        )}
        {(allow_full_disk || error?.message.includes("--allow-full-disk")) && (
          <Checkbox label="Allow moves for which a disk seems too small" checked={allow_full_disk} onChange={setFullDisk} />
        )}
        {!!plan?.moves_total && (
          <>
            <Table label="Brokers after the plan" rows={plan.brokers} columns={COLUMNS} empty={null} />
            <Disclosure summary="Planned moves"><MoveTable label="Planned moves" moves={plan.moves} total={plan.moves_total} /></Disclosure>
            <Code text={plan.command} />
          </>
        )}
      </Stack>
    </Card>
  );
}

function Summary({ plan: { moves_total, bytes, in_progress } }: { plan: Plan }) {
  return (
    <p>
      {in_progress > 0 && `The plan counts ${format.plural(in_progress, "move")} in progress as complete. `}
      {moves_total
        ? <>This changes <strong>{format.plural(moves_total, "partition")}</strong> and copies <strong>{format.bytes(bytes)}</strong>.</>
        : `No ${in_progress ? "other " : ""}partition needs to move.`}
    </p>
  );
}

function StartDialog({ options, close }: { options: Options; close: () => void }) {
  const [rate, setRate] = useState("50");
  const [count, setCount] = useState("10");
  const [throttle, max_moves] = [Math.round(Number(rate) * 2 ** 20), Math.round(Number(count))];
  const body = throttle > 0 && max_moves > 0 ? { ...options, throttle, max_moves } : null;
  const title = options.drain === null ? "Start the rebalance" : `Drain broker ${options.drain}`;
  const preview = (plan: Plan) => (
    <>
      <Summary plan={plan} />
      <p>You can close this page. If this node stops, the moves in progress complete, and you can start again on any node.</p>
    </>
  );
  return (
    <ChangeDialog<Plan> title={title} action="Start" path="rebalance/start" body={body} done="Started" preview={preview} onClose={close}>
      <Input label="Throttle in MiB/s" hint="For the moves of each broker." type="number" value={rate} onChange={setRate} />
      <Input label="Partitions at a time" type="number" value={count} onChange={setCount} />
    </ChangeDialog>
  );
}
