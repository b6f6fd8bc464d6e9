// The user, and the modes of the console.

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Session } from "../api/session";

export const SessionContext = createContext<Session | null>(null);

export function useSession(): Session {
  const session = useContext(SessionContext);
  if (!session) throw new Error("a page was drawn outside the shell");
  return session;
}
