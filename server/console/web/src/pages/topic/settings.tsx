// The settings of a topic, with their sources.

import { useState } from "preact/hooks";
import type { ConfigureTopic, Setting, SettingList } from "../../api/topics";
import {
  Badge, Card, ChangeButton, ChangeDialog, Checkbox, type Column, format, Input, Loaded, Muted, Prose, Table, Text, useQuery,
} from "../../ui";

const SOURCES = { topic: "This topic", broker: "Broker", cluster: "Cluster default", file: "Configuration file", default: "Default" };

/** A number of milliseconds or bytes in a unit that people can read. */
function meaning(name: string, value: string | null): string | undefined {
  if (value === "9223372036854775807" || (value === "-1" && name.startsWith("retention."))) return "unlimited";
  if (!/^\d{4,}$/.test(value ?? "")) return undefined;
  if (name.endsWith(".ms")) return format.millis(Number(value));
  return name.endsWith(".bytes") ? format.bytes(Number(value)) : undefined;
}

const COLUMNS: Column<Setting>[] = [
  { label: "Setting", value: ({ name }) => name, render: ({ name }) => name.split(/(?<=\.)/).map((word) => <>{word}<wbr /></>), wrap: true },
  {
    label: "Value",
    wrap: true,
    value: ({ value }) => value,
    render: ({ name, value }) => <><Text mono value={value} /> {meaning(name, value) && <Muted>({meaning(name, value)})</Muted>}</>,
  },
  {
    label: "Source",
    wide: true,
    value: ({ source }) => SOURCES[source],
    render: ({ source }) =>
      source === "default"
        ? <Muted>{SOURCES[source]}</Muted>
        : <Badge tone={source === "topic" ? "info" : "neutral"}>{SOURCES[source]}</Badge>,
  },
];

export function Settings({ topic }: { topic: string }) {
  const query = useQuery<SettingList>("topics/settings", { name: topic }, 30_000);
  const edit = (setting: Setting) => !setting.is_read_only && (
    <ChangeButton
      kind="quiet"
      label={<>Edit<span class="spoken"> {setting.name}</span></>}
      dialog={(close) => <SettingDialog topic={topic} setting={setting} close={close} />}
    />
  );
  const columns = [...COLUMNS, { label: "", render: edit }];
  return (
    <Card>
      <Loaded query={query}>
        {({ items }) => <Table tools label="Settings" rows={items} columns={columns} rowKey={(row) => row.name} />}
      </Loaded>
    </Card>
  );
}

function SettingDialog({ topic, setting, close }: { topic: string; setting: Setting; close: () => void }) {
  const [value, setValue] = useState(setting.value ?? "");
  const [inherits, setInherits] = useState(false);
  const { name, documentation, inherited } = setting;
  const body: ConfigureTopic = { name: topic, settings: { [name]: inherits ? null : value } };
  const shown = inherits ? (inherited ?? "") : value;
  return (
    <ChangeDialog title={`Edit ${name}`} action="Save" path="topics/configure" body={body} onClose={close} done={`Saved ${name}`}>
      {documentation && <Muted><Prose text={documentation} /></Muted>}
      <Input label="Value" value={shown} onChange={setValue} disabled={inherits} hint={meaning(name, shown)} />
      {setting.source === "topic" && <Checkbox label="Use the broker's value instead" checked={inherits} onChange={setInherits} />}
    </ChangeDialog>
  );
}
