// The dialog that sends one record.

import { useState } from "preact/hooks";
import type { Sent } from "../../api/records";
import { hex } from "../../decode/bytes";
import * as json from "../../decode/json";
import { announce, ChangeDialog, Checkbox, Input, Notices, TextArea, useSession } from "../../ui";

function header(line: string): [string, string | null] {
  const at = line.indexOf("=");
  return at < 0 ? [line, null] : [line.slice(0, at), line.slice(at + 1)];
}

export function SendDialog({ topic, close, onSent }: { topic: string; close: () => void; onSent: () => void }) {
  const [key, setKey] = useState("");
  const [value, setValue] = useState("");
  const [headers, setHeaders] = useState("");
  const [partition, setPartition] = useState("");
  const [isTombstone, setTombstone] = useState(false);
  // With the same ID, sending again after a timeout writes no second record.
  const [requestId] = useState(() => hex(crypto.getRandomValues(new Uint8Array(16))));
  const usual = useSession().has_schema_registry ? "It is sent as text, without a schema." : undefined;
  const hint = /^\s*[[{]/.test(value) && !json.isValid(value) ? "This is not valid JSON. It is sent as it is." : usual;
  const body = {
    topic,
    key: key || null,
    value: isTombstone ? null : value,
    headers: headers.split("\n").filter(Boolean).map(header),
    partition: partition ? Number(partition) : null,
    request_id: requestId,
  };
  function done(sent: Sent) {
    if (sent.offset !== null) announce(`The record was sent to partition ${sent.partition}, offset ${sent.offset}`);
    onSent();
  }
  return (
    <ChangeDialog<Sent>
      title={`Send a record to ${topic}`}
      action="Send"
      path="records/send"
      body={isTombstone && !key ? null : body}
      onClose={close}
      done="The record was sent"
      onDone={done}
      preview={(plan) => <Notices notices={plan.notices} />}
    >
      <Input label="Key" value={key} onChange={setKey} placeholder={isTombstone ? "Required for a tombstone" : "None"} />
      <TextArea label="Value" value={value} onChange={setValue} disabled={isTombstone} hint={hint} />
      <Checkbox label="Send a tombstone, which has no value" checked={isTombstone} onChange={setTombstone} />
      <TextArea label="Headers" rows={2} value={headers} onChange={setHeaders} placeholder="name=value, one on each line" />
      <Input
        label="Partition"
        type="number"
        min={0}
        value={partition}
        onChange={setPartition}
        placeholder={key ? "By the key, like Kafka's Java producer" : "Any"}
      />
    </ChangeDialog>
  );
}
