// Chooses between the login and the console. The URL stays as it is, so a login leads to the page that a link named.

import { useEffect } from "preact/hooks";
import { LOGIN_REQUIRED } from "../api/client";
import type { Session } from "../api/session";
import { Failure, SessionContext, useQuery } from "../ui";
import { Frame } from "./frame";
import { Entrance, LoginForm } from "./login";

export function App() {
  const { data: session, error, reload } = useQuery<Session>("session", {}, 0);
  useEffect(() => {
    addEventListener(LOGIN_REQUIRED, reload);
    // Another tab may have logged in or out.
    addEventListener("storage", reload);
  }, []);

  if (!session) return error ? <Entrance><Failure error={error} retry={reload} /></Entrance> : null;
  if (session.principal === null) return <Entrance><LoginForm mechanisms={session.mechanisms} /></Entrance>;
  return <SessionContext.Provider value={session}><Frame key={session.principal} /></SessionContext.Provider>;
}
