// The SCRAM users.

import { useState } from "preact/hooks";
import type { ScramUser } from "../../api/access";
import {
  Card, ChangeButton, ChangeDialog, type Column, Empty, Input, pageUrl, Row, Select, ServerTable, useSession, visible,
} from "../../ui";

const MECHANISMS = ["SCRAM-SHA-512", "SCRAM-SHA-256"] as const;

const COLUMNS: Column<ScramUser>[] = [
  { label: "User", sort: "name", value: (user) => user.name },
  { label: "Mechanisms", wide: true, value: (user) => user.credentials.map((it) => it.mechanism).join(", ") },
  { label: "Permissions", wide: true, render: (it) => <a href={pageUrl("access", { tab: "acls", filter: `User:${it.name}` })}>ACLs</a> },
  {
    label: "",
    render: (user) => (
      <Row>
        <ChangeButton label="Change password" kind="quiet" dialog={(close) => <PasswordDialog user={user} close={close} />} />
        <ChangeButton label="Delete" kind="quiet" dialog={(close) => <DeleteDialog name={user.name} close={close} />} />
      </Row>
    ),
  },
];

export function Users() {
  return (
    <Card>
      <ServerTable<ScramUser>
        label="Users"
        path="access/users"
        columns={COLUMNS}
        sort="name"
        rowKey={(user) => user.name}
        actions={<ChangeButton label="Create user" kind="primary" dialog={(close) => <PasswordDialog close={close} />} />}
        empty={
          <Empty title="No SCRAM users">
            SCRAM users log in with a password on a listener with SASL. Users of PLAIN, tokens and certificates are not stored in the
            cluster, and do not appear here.
          </Empty>
        }
      />
    </Card>
  );
}

function PasswordDialog({ user, close }: { user?: ScramUser; close: () => void }) {
  const offered = useSession().mechanisms;
  const [name, setName] = useState(user?.name ?? "");
  const [password, setPassword] = useState("");
  const [repeated, setRepeated] = useState("");
  const [mechanism, setMechanism] = useState(MECHANISMS.find((it) => offered.includes(it)) ?? MECHANISMS[0]);
  const mismatch = repeated && repeated !== password && "The passwords differ.";
  return (
    <ChangeDialog
      title={user ? `Change the password of ${visible(name)}` : "Create a user"}
      action={user ? "Change password" : "Create user"}
      done={user ? "The password was changed" : "The user was created"}
      path="access/users/set"
      body={name && password && password === repeated ? { name, password, mechanisms: user ? [] : [mechanism] } : null}
      onClose={close}
    >
      {!user && <Input label="Name" value={name} onChange={setName} required />}
      <Input label="Password" type="password" value={password} onChange={setPassword} required />
      <Input label="Repeat the password" type="password" value={repeated} onChange={setRepeated} hint={mismatch} required />
      {!user && (
        <Select
          label="Mechanism"
          value={mechanism}
          onChange={setMechanism}
          options={MECHANISMS.map((it) => [it, it] as const)}
          hint={!offered.includes(mechanism) && "The console's listener does not offer this mechanism. The user needs one that does."}
        />
      )}
    </ChangeDialog>
  );
}

function DeleteDialog({ name, close }: { name: string; close: () => void }) {
  const texts = { title: `Delete the user ${visible(name)}`, action: "Delete user", done: "The user was deleted" };
  return <ChangeDialog {...texts} path="access/users/delete" body={{ name }} onClose={close} />;
}
