// Everything around a page: navigation, the user, the theme and the notice about stale data.

import type { ComponentChildren } from "preact";
import { useEffect, useErrorBoundary, useLayoutEffect, useRef, useState } from "preact/hooks";
import {
  Badge, Button, Callout, Failure, format, Icon, IconButton, pageUrl, Prose, reloadAll, Row, Segments, sentence, staleQueries, Text, Toast,
  useParam, usePath, useSession,
} from "../ui";
import { useStore } from "../ui/store";
import { setTheme, theme } from "../ui/theme";
import { Brand, logOut } from "./login";
import { route, SECTIONS } from "./pages";

function focusFilter(event: KeyboardEvent) {
  const isTyping = event.target instanceof Element && event.target.closest("input, textarea, select, dialog");
  const filter = document.querySelector<HTMLElement>("main input[type=search]");
  if (event.key !== "/" || isTyping || !filter) return;
  event.preventDefault();
  filter.focus();
}

export function Frame() {
  const path = usePath();
  const [name] = useParam("name");
  const main = useRef<HTMLElement>(null);
  const { section, page } = route(path, name);
  // Screen readers and the keyboard start at the top of a new page, as they do when a document loads.
  useLayoutEffect(() => {
    main.current?.focus();
    scrollTo(0, 0);
  }, [path, name]);
  useEffect(() => {
    addEventListener("keydown", focusFilter);
    return () => removeEventListener("keydown", focusFilter);
  }, []);
  return (
    <div class="frame">
      <button type="button" class="button skip" onClick={() => main.current?.focus()}>Skip to the content</button>
      <Sidebar section={section} />
      <main class="stack" ref={main} tabIndex={-1}>
        <StaleNotice />
        <Boundary key={`${path}?${name}`}>{page}</Boundary>
      </main>
      <Toast />
    </div>
  );
}

function Sidebar({ section }: { section: string }) {
  const { principal, mechanisms, node, read_only, hides_contents } = useSession();
  const [isOpen, setOpen] = useState(false);
  const themes = (["system", "light", "dark"] as const).map(
    (name) => [name, <span title={`Use the ${name} theme`}><Icon name={name} /><span class="spoken">{name}</span></span>] as const,
  );
  return (
    <header class={isOpen ? "sidebar open" : "sidebar"}>
      <Row>
        <Brand />
        {read_only && <Badge tone="warning">Read-only</Badge>}
        <IconButton icon={isOpen ? "close" : "menu"} label="Menu" expanded={isOpen} onClick={() => setOpen(!isOpen)} />
      </Row>
      <nav aria-label="Pages" onClick={() => setOpen(false)}>
        {SECTIONS.map(({ path, label, icon }) => (
          <a key={path} href={pageUrl(path)} aria-current={path === section && "page"}><Icon name={icon} />{label}</a>
        ))}
      </nav>
      <div class="about">
        {hides_contents && <Badge>Record contents are hidden</Badge>}
        {mechanisms.length > 0 && (
          <Row><Text value={principal?.replace(/^User:/, "")} /><Button kind="quiet" onClick={logOut}>Log out</Button></Row>
        )}
        <Segments label="Theme" value={useStore(theme)} onChange={setTheme} options={themes} />
        <p class="hint">Node {node?.id} · {node?.version} · <a href="/console/assets/licenses.txt" target="_blank">Licenses</a></p>
      </div>
    </header>
  );
}

function StaleNotice() {
  const stale = useStore(staleQueries);
  const error = stale[0]?.error;
  if (!error) return null;
  const since = format.clock(Math.max(...stale.map((query) => query.loadedMs ?? 0)));
  return (
    <div class="stale" role="alert">
      <Callout tone="warning" title={`This page shows data from ${since}`} actions={<Button onClick={reloadAll}>Retry now</Button>}>
        <Prose text={sentence(error.message)} /> The page keeps trying.
      </Callout>
    </div>
  );
}

/** A page that throws leaves the navigation usable. */
function Boundary({ children }: { children: ComponentChildren }) {
  const [error, reset] = useErrorBoundary((cause) => reportError(cause)) as [unknown, () => void];
  return error ? <Failure error={error} retry={reset} /> : <>{children}</>;
}
