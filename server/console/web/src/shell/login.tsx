// Logging in and out.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { ApiError, get, post, SESSION_KEY } from "../api/client";
import type { Login, Session } from "../api/session";
import { remember } from "../storage";
import { announce, Button, Card, Failure, Form, Input, pageUrl, reloadAll, Segments, sentence } from "../ui";

export function Brand() {
  return <a class="brand" href={pageUrl("")}><img src="/console/assets/icon.svg" alt="" width="30" height="30" />millrace</a>;
}

export function Entrance({ children }: { children: ComponentChildren }) {
  return <main class="entrance"><Brand /><Card>{children}</Card></main>;
}

export function LoginForm({ mechanisms }: { mechanisms: string[] }) {
  const takesPassword = mechanisms.some((mechanism) => mechanism !== "OAUTHBEARER");
  const [method, setMethod] = useState(takesPassword ? "password" : "token");
  const [username, setUsername] = useState("");
  const [password, setPassword] = useState("");
  const [token, setToken] = useState("");
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<ApiError>();
  useLayoutEffect(() => {
    document.title = "Log in · millrace";
    document.querySelector("input")?.focus();
  }, [method]);

  async function logIn() {
    setBusy(true);
    setError(undefined);
    const login: Login = method === "token" ? { token: token.trim() } : { username, password };
    try {
      remember(SESSION_KEY, (await post<Session>("session/login", login)).key ?? "");
      if ((await get<Session>("session")).principal === null) throw new Error("Allow cookies for this address, and log in again");
      reloadAll();
    } catch (cause) {
      setError(ApiError.from(cause));
    }
    setBusy(false);
  }

  return (
    <Form stacked onSubmit={logIn}>
      <div>
        <h1>Log in</h1>
        <p class="muted">Use your Kafka credentials. You can see and change what your ACLs allow.</p>
      </div>
      {takesPassword && mechanisms.includes("OAUTHBEARER") && (
        <Segments label="Credentials" value={method} onChange={setMethod} options={[["password", "Password"], ["token", "Token"]]} />
      )}
      {method === "token" ? (
        <Input label="Token" type="password" value={token} onChange={setToken} required hint="An access token of your OAuth provider." />
      ) : (
        <>
          <Input label="User name" value={username} onChange={setUsername} required autocomplete="username" />
          <Input label="Password" type="password" value={password} onChange={setPassword} required autocomplete="current-password" />
        </>
      )}
      {error && <Failure error={error} />}
      <Button submit kind="primary" disabled={isBusy}>{isBusy ? "Logging in…" : "Log in"}</Button>
    </Form>
  );
}

export async function logOut(): Promise<void> {
  try {
    await post("session/logout", {});
    remember(SESSION_KEY, "");
    reloadAll();
  } catch (cause) {
    announce(`You are still logged in. ${sentence(ApiError.from(cause).message)}`, "bad");
  }
}
