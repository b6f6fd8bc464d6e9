// The state of a page is in its URL, so that every view can be shared.

import { type Params, queryString } from "../api/client";
import { Store, useStore } from "./store";

const ROOT = "/console/";
const address = new Store(location.href);
const current = () => new URLSearchParams(location.search);

/** Links keep the time range, so that an incident can be followed from page to page. */
export const pageUrl = (page: string, params?: Params) => ROOT + page + queryString({ ...params, range: current().get("range") });
export const topicUrl = (name: string, params?: Params) => pageUrl(`topics/${encodeURIComponent(name)}`, params);
/** A group ID can be `..`, which browsers remove from a path even if it is escaped. */
export const groupUrl = (name: string, params?: Params) => pageUrl("group", { name, ...params });

export function navigate(href: string): void {
  if (new URL(href, location.href).href !== location.href) history.pushState(null, "", href);
  address.set(location.href);
}

/** Changes parameters without adding to the history. `null` and the empty string remove one. */
export function setParams(params: Params): void {
  const url = new URL(location.href);
  for (const [name, value] of Object.entries(params)) {
    if (value == null || value === "") url.searchParams.delete(name);
    else url.searchParams.set(name, String(value));
  }
  history.replaceState(null, "", url);
  address.set(location.href);
}

export function useParam(name: string, fallback = ""): [string, (value: string | null) => void] {
  useStore(address);
  return [current().get(name) ?? fallback, (value) => setParams({ [name]: value === fallback ? null : value })];
}

/** The path below the console's root, such as `topics/orders`. */
export function usePath(): string {
  useStore(address);
  return location.pathname.slice(ROOT.length).replace(/\/$/, "");
}

/** Follows links to other pages of the console without loading the document again. */
export function startRouter(): void {
  addEventListener("popstate", () => address.set(location.href));
  addEventListener("click", (event) => {
    const link = event.target instanceof Element ? event.target.closest("a") : null;
    if (event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    if (!link?.href.startsWith(location.origin + ROOT) || link.target) return;
    event.preventDefault();
    navigate(link.href);
  });
}
