// The routes below access/.

export interface ScramUser {
  name: string;
  credentials: { mechanism: string; iterations: number }[];
}

/** The ACLs that differ only in their operation. */
export interface Rule {
  principal: string;
  host: string;
  permission_type: "ALLOW" | "DENY";
  resource_type: string;
  resource_name: string;
  pattern_type: "LITERAL" | "PREFIXED";
  operations: string[];
}

/** `null` means that the quota does not depend on this part, and an empty name stands for the default. */
export interface Entity {
  user: string | null;
  client_id: string | null;
  ip: string | null;
}

export interface Quota extends Entity {
  values: Record<string, number>;
}
