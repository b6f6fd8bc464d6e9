/** The response of GET session, POST session/login and POST session/logout. */
export interface Session {
  /** Null if the user has to log in. */
  principal: string | null;
  /** The SASL mechanisms of the login. Empty if the console needs none. */
  mechanisms: string[];
  read_only: boolean;
  hides_contents: boolean;
  has_schema_registry: boolean;
  sample_interval_ms: number;
  /** Null before the login. */
  node: { id: number; version: string; bootstrap_server: string; security_protocol: string } | null;
  /** Only after session/login. Every later request repeats it in the header X-Millrace-Console. */
  key: string | null;
}

/** The body of POST session/login. A token needs the mechanism OAUTHBEARER. */
export type Login = { username: string; password: string } | { token: string };
