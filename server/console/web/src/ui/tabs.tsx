// The sections of a page. Each tab is a link with a URL of its own.

import type { ComponentChildren } from "preact";
import { pageUrl, useParam, usePath } from "./router";

export interface Tab {
  id: string;
  label: ComponentChildren;
  render: () => ComponentChildren;
}

export function Tabs({ tabs }: { tabs: readonly Tab[] }) {
  const [id] = useParam("tab");
  const [name] = useParam("name");
  const path = usePath();
  const active = tabs.find((tab) => tab.id === id) ?? tabs[0];
  return (
    <>
      <nav class="tabs" aria-label="Sections">
        {tabs.map((tab, index) => (
          <a key={tab.id} href={pageUrl(path, { name: name || null, tab: index ? tab.id : null })} aria-current={tab === active && "page"}>
            {tab.label}
          </a>
        ))}
      </nav>
      <div class="stack" key={active?.id}>{active?.render()}</div>
    </>
  );
}
