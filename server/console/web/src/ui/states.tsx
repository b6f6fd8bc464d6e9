// Loading, empty and error states, and remarks.

import type { ComponentChildren } from "preact";
import { ApiError } from "../api/client";
import { Button } from "./forms";
import { Icon } from "./icon";
import type { Query } from "./query";
import { Prose, sentence, type Tone } from "./text";

interface Message {
  title?: ComponentChildren;
  children?: ComponentChildren;
}

export function Callout({ tone = "info", title, actions, children }: Message & { tone?: Tone; actions?: ComponentChildren }) {
  return (
    <div class={`callout ${tone}`}>
      <Icon name={tone === "neutral" ? "info" : tone} />
      <div class="message">
        {title && <strong>{title}</strong>}
        {children && <div>{children}</div>}
      </div>
      {actions && <div class="row">{actions}</div>}
    </div>
  );
}

/** Says what is missing from a response. */
export function Notices({ notices }: { notices: readonly string[] | undefined }) {
  if (!notices?.length) return null;
  return <Callout tone="neutral">{notices.map((notice) => <p><Prose text={sentence(notice)} /></p>)}</Callout>;
}

export function Empty({ title, action, children }: Message & { action?: ComponentChildren }) {
  return (
    <div class="empty">
      <Icon name="water" />
      <strong>{title}</strong>
      {children && <div class="muted">{children}</div>}
      {action}
    </div>
  );
}

export function Failure({ error: cause, retry }: { error: unknown; retry?: () => void }) {
  const error = ApiError.from(cause);
  return (
    <div role="alert">
      <Callout
        tone={error.status === 403 || error.status === 404 ? "neutral" : "bad"}
        title={<Prose text={sentence(error.message)} />}
        actions={retry && (error.isTemporary || error.status === 403) && <Button onClick={retry}>Try again</Button>}
      >
        {error.remedy && <Prose text={sentence(error.remedy)} />}
      </Callout>
    </div>
  );
}

export function Loading() {
  return <div class="loading" role="status" aria-label="Loading"><span /><span /><span /></div>;
}

export function Loaded<T>({ query, children }: { query: Query<T>; children: (data: T) => ComponentChildren }) {
  if (query.data !== undefined) return <>{children(query.data)}</>;
  return query.error ? <Failure error={query.error} retry={query.reload} /> : <Loading />;
}
