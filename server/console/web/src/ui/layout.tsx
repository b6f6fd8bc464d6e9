// The frames that arrange a page.

import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import * as format from "./format";
import { Icon } from "./icon";
import { Text, Time, type Tone, visible } from "./text";

interface Parent {
  children?: ComponentChildren;
}

interface Section extends Parent {
  description?: ComponentChildren;
  actions?: ComponentChildren;
}

interface PageProps extends Section {
  title: string;
  parent?: { label: string; href: string };
  badge?: ComponentChildren;
}

export function Page({ title, parent, badge, description, actions, children }: PageProps) {
  useEffect(() => {
    document.title = `${visible(title.slice(0, 80))} · millrace`;
  }, [title]);
  return (
    <>
      <header class="page-header">
        <div>
          {parent && <a class="parent" href={parent.href}>{parent.label}<Icon name="chevron" /></a>}
          <Row><h1><Text value={title} /></h1>{badge}</Row>
          {description && <p class="muted">{description}</p>}
        </div>
        {actions && <Row>{actions}</Row>}
      </header>
      {children}
    </>
  );
}

export function Card({ title, description, actions, children }: Section & { title?: ComponentChildren }) {
  return (
    <section class="card">
      {(title || description || actions) && (
        <header>
          <div>
            {title && <h2>{title}</h2>}
            {description && <p class="muted">{description}</p>}
          </div>
          {actions && <Row>{actions}</Row>}
        </header>
      )}
      {children}
    </section>
  );
}

export const Columns = ({ children }: Parent) => <div class="columns">{children}</div>;
export const Stack = ({ children }: Parent) => <div class="stack">{children}</div>;
export const Row = ({ children }: Parent) => <div class="row">{children}</div>;
export const Stats = ({ children }: Parent) => <dl class="stats">{children}</dl>;
export const Timeline = ({ children }: Parent) => <ol class="timeline">{children}</ol>;

export function Stat({ label, value, hint, tone }: { label: string; value: ComponentChildren; hint?: ComponentChildren; tone?: Tone }) {
  return (
    <div>
      <dt>{label}</dt>
      <dd class={`figure ${tone ?? ""}`}>{value}</dd>
      {hint && <dd class="hint">{hint}</dd>}
    </div>
  );
}

export function Facts({ items }: { items: readonly (readonly [string, ComponentChildren])[] }) {
  return <dl class="facts">{items.map(([label, value]) => <><dt>{label}</dt><dd>{value ?? format.UNKNOWN}</dd></>)}</dl>;
}

export function Moment({ ms, tone = "neutral", title, children }: Parent & { ms: number; tone?: Tone; title: ComponentChildren }) {
  return (
    <li class={tone}>
      <p class="hint">{format.clock(ms)} · <Time ms={ms} /></p>
      <strong>{title}</strong>
      {children && <div>{children}</div>}
    </li>
  );
}

export function Disclosure({ summary, children }: Parent & { summary: ComponentChildren }) {
  return <details><summary><Icon name="chevron" />{summary}</summary><Stack>{children}</Stack></details>;
}
