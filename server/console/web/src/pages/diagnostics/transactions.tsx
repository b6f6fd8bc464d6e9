// The open transactions that hold back readers, and how to end them.

import type { Transaction } from "../../api/diagnostics";
import { Callout, Card, type Column, Command, Empty, Facts, format, ServerTable } from "../../ui";
import { timeColumn, TOPIC } from "./columns";

const COLUMNS: Column<Transaction>[] = [
  { label: "Transactional id", sort: "transactional_id", value: (row) => row.transactional_id },
  TOPIC,
  { label: "Partition", sort: "partition", value: (row) => row.seen.partition, format: String, wide: true },
  { label: "Records held back", sort: "held_back", value: (row) => row.held_back, format: format.count, wide: true },
  { label: "State", value: (row) => row.state, wide: true },
  timeColumn("Began", "started_ms", (row) => row.seen.started_ms),
];

function details({ seen, check_command, abort_command }: Transaction) {
  return (
    <>
      <Facts
        items={[
          ["Producer", `id ${seen.producer_id}, epoch ${seen.producer_epoch}`],
          ["Held back", `partition ${seen.partition} from offset ${seen.first_offset} to its end at ${seen.high_watermark}`],
        ]}
      />
      {check_command ? (
        <>
          <Callout tone="warning" title="No coordinator lists this transaction as ongoing to you">
            It is ending, you may not describe its id, or it hangs. Run the second command only if the first one lists the transaction:
            otherwise it could be aborted here and committed in other partitions.
          </Callout>
          <Command label="Check whether it hangs" text={check_command} />
        </>
      ) : (
        <Callout tone="info" title="The coordinator aborts this transaction when its timeout has passed">
          This command aborts it now. Its records are discarded in all partitions, and its producer has to restart.
        </Callout>
      )}
      <Command label="Abort the transaction" text={abort_command} />
    </>
  );
}

export function Transactions() {
  return (
    <Card title="Open transactions" description="Consumers with read_committed wait at the first record of the oldest open transaction.">
      <ServerTable
        label="Open transactions"
        path="diagnostics/transactions"
        sort="started_ms"
        columns={COLUMNS}
        rowKey={({ seen }) => `${seen.topic} ${seen.partition} ${seen.producer_id}`}
        expand={details}
        empty={<Empty title="No open transactions">No transaction holds back the consumers of topics that you may read.</Empty>}
      />
    </Card>
  );
}
