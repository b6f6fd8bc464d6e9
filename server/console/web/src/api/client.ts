// Requests to the console's JSON API.

import { recall } from "../storage";

const ROOT = "/console/api/v1/";
/** The name in the storage of the key that a session needs besides its cookie. */
export const SESSION_KEY = "millrace-session-key";
/** The event on the window when a request finds that the session has ended. */
export const LOGIN_REQUIRED = "millrace-login-required";

/** `null` and `undefined` are left out. */
export type Params = Record<string, string | number | boolean | null | undefined>;

/** The part that the responses of all changes and of their previews have in common. */
export interface Change {
  command: string;
  loss: string | null;
  confirm: string | null;
}

export class ApiError extends Error {
  /** `status` is 0 if there was no response. */
  constructor(readonly status: number, readonly code: string, message: string, readonly remedy: string | null = null) {
    super(message);
  }

  static from(cause: unknown): ApiError {
    return cause instanceof ApiError ? cause : new ApiError(0, "page", cause instanceof Error ? cause.message : String(cause));
  }

  get isTemporary(): boolean {
    return this.status === 0 || this.status === 429 || this.status >= 500;
  }
}

export function queryString(params: Params = {}): string {
  const pairs = Object.entries(params).flatMap(([name, value]) => (value == null ? [] : [[name, String(value)]]));
  return pairs.length ? `?${new URLSearchParams(pairs).toString().replaceAll("+", "%20")}` : "";
}

async function request<T>(path: string, init: RequestInit): Promise<T> {
  const headers = { "Content-Type": "application/json", "X-Millrace-Console": recall(SESSION_KEY) ?? "" };
  let response;
  try {
    response = await fetch(ROOT + path, { ...init, headers });
    if (response.ok) return (await response.json()) as T;
  } catch {
    throw new ApiError(0, "unreachable", "The broker does not respond", "Check that it is running, or open the console of another broker");
  }
  // A proxy in front of the broker has errors in a format of its own.
  const body = (await response.json().catch(() => null)) as { error?: Partial<ApiError> } | null;
  const { code = "http", message = `The request failed with HTTP status ${response.status}`, remedy } = body?.error ?? {};
  if (code === "login_required") dispatchEvent(new Event(LOGIN_REQUIRED));
  throw new ApiError(response.status, code, message, remedy);
}

export function get<T>(path: string, params?: Params, signal?: AbortSignal): Promise<T> {
  return request(path + queryString(params), { signal });
}

export function post<T>(path: string, body: object, signal?: AbortSignal): Promise<T> {
  return request(path, { method: "POST", body: JSON.stringify(body), signal });
}
