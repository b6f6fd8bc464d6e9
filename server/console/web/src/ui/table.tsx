// Tables with a filter, an order, pages and an export, computed either in the browser or by the server.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { ApiError, get, type Params } from "../api/client";
import { announce } from "./dialog";
import { exportCsv } from "./download";
import { count } from "./format";
import { Button } from "./forms";
import { type Column, Grid, type Layout, type Order } from "./grid";
import { Icon } from "./icon";
import { useDebounced, useQuery } from "./query";
import { setParams, useParam } from "./router";
import { Empty, Failure, Loaded, Notices } from "./states";
import { sentence, Text } from "./text";

export type { Column };

interface TableProps<T> extends Layout<T> {
  empty?: ComponentChildren;
  actions?: ComponentChildren;
}

interface List<T> {
  items: T[];
  total: number;
  notices?: string[];
}

const PAGE_ROWS = 50;
const EXPORT_PAGE_ROWS = 10_000;
const collator = new Intl.Collator("en", { numeric: true });
const lastPage = (total: number) => Math.max(1, Math.ceil(total / PAGE_ROWS));

function sorted<T>(rows: readonly T[], value: Column<T>["value"], descending: boolean): readonly T[] {
  if (!value) return rows;
  return rows.toSorted((left, right) => {
    const [a, b] = [value(left), value(right)];
    if (a == null || b == null) return Number(a == null) - Number(b == null);
    return (descending ? -1 : 1) * (typeof a === "number" && typeof b === "number" ? a - b : collator.compare(String(a), String(b)));
  });
}

function exportRows<T>({ label, columns }: Layout<T>, rows: readonly T[]): void {
  const exported = columns.filter((column) => column.value);
  const lines = rows.map((row) => exported.map((column) => column.value?.(row)));
  exportCsv(`${label.toLowerCase()}.csv`, [exported.map((column) => column.label), ...lines]);
}

export function Table<T>({ rows, empty, tools, actions, ...layout }: TableProps<T> & { rows: readonly T[]; tools?: boolean }) {
  const [filter, setFilter] = useState("");
  const [order, setOrder] = useState<Order>({ sort: "", descending: false });
  const [wantedPage, setPage] = useState(1);
  useLayoutEffect(() => setPage(1), [filter, order]);
  if (!rows.length) return <>{empty}</>;

  const columns = layout.columns.map((column) => ({ ...column, sort: column.value && column.label }));
  const matches = (row: T) => columns.some(({ value }) => String(value?.(row) ?? "").toLowerCase().includes(filter.toLowerCase()));
  const found = sorted(filter ? rows.filter(matches) : rows, columns.find(({ sort }) => sort === order.sort)?.value, order.descending);
  const page = Math.min(wantedPage, lastPage(found.length));
  const shown = found.slice((page - 1) * PAGE_ROWS, page * PAGE_ROWS);
  return (
    <>
      {tools && <Toolbar label={layout.label} {...{ filter, actions }} onFilter={setFilter} onExport={() => exportRows(layout, found)} />}
      {found.length ? <Grid {...layout} columns={columns} rows={shown} order={order} onOrder={setOrder} /> : <NoMatch filter={filter} />}
      <Pager page={page} total={found.length} onPage={setPage} />
    </>
  );
}

interface ServerTableProps<T> extends TableProps<T>, Partial<Order> {
  path: string;
  params?: Params;
  /** Keeps the URL parameters of two tables in one view apart. */
  prefix?: string;
}

export function ServerTable<T>({ path, params, empty, actions, prefix = "", sort = "", descending, ...layout }: ServerTableProps<T>) {
  const [filter] = useParam(`${prefix}filter`);
  const [signedSort] = useParam(`${prefix}sort`, (descending ? "-" : "") + sort);
  const [pageText, setPage] = useParam(`${prefix}page`, "1");
  const page = /^[1-9]\d{0,5}$/.test(pageText) ? Number(pageText) : 1;
  const order = { sort: signedSort.replace(/^-/, ""), descending: signedSort.startsWith("-") };
  const selection = { ...params, filter: filter || null, sort: order.sort || null, descending: order.descending || null };
  const query = useQuery<List<T>>(path, { ...selection, skip: (page - 1) * PAGE_ROWS, limit: PAGE_ROWS });
  const change = (name: string, value: string) => setParams({ [prefix + name]: value, [`${prefix}page`]: null });
  const onOrder = (next: Order) => change("sort", (next.descending ? "-" : "") + next.sort);
  const onFilter = (text: string) => change("filter", text);
  useEffect(() => {
    if (query.data && page > lastPage(query.data.total)) setPage(String(lastPage(query.data.total)));
  }, [query.data]);

  async function exportAll() {
    const rows: T[] = [];
    try {
      for (;;) {
        const { items, total } = await get<List<T>>(path, { ...selection, skip: rows.length, limit: EXPORT_PAGE_ROWS });
        if (rows.push(...items) >= total || !items.length) return exportRows(layout, rows);
      }
    } catch (cause) {
      announce(sentence(ApiError.from(cause).message), "bad");
    }
  }

  if (query.error?.status === 403) return <Failure error={query.error} retry={query.reload} />;
  return (
    <>
      <Toolbar label={layout.label} {...{ filter, actions, onFilter }} onExport={query.data?.total ? exportAll : undefined} />
      <Loaded query={query}>
        {({ items, total, notices }) => (
          <>
            <Notices notices={notices} />
            {total ? <Grid {...layout} rows={items} order={order} onOrder={onOrder} /> : filter ? <NoMatch filter={filter} /> : empty}
            <Pager page={page} total={total} onPage={(next) => setPage(String(next))} />
          </>
        )}
      </Loaded>
    </>
  );
}

interface ToolbarProps {
  label: string;
  filter: string;
  actions: ComponentChildren;
  onFilter: (filter: string) => void;
  onExport?: () => unknown;
}

function Toolbar({ label, filter, actions, onFilter, onExport }: ToolbarProps) {
  const [typed, setTyped] = useState(filter);
  const settled = useDebounced(typed);
  useEffect(() => {
    if (settled !== filter) onFilter(settled);
  }, [settled]);
  // A link or the back button can change the filter too.
  useLayoutEffect(() => {
    if (settled !== filter) setTyped(filter);
  }, [filter]);
  return (
    <div class="row toolbar">
      <label class="filter">
        <Icon name="search" />
        <span class="spoken">Filter {label}</span>
        <input type="search" placeholder="Filter" value={typed} onInput={(event) => setTyped(event.currentTarget.value)} />
        <kbd aria-hidden="true">/</kbd>
      </label>
      {actions}
      {onExport && <Button kind="quiet" onClick={onExport}><Icon name="download" />Export CSV</Button>}
    </div>
  );
}

function NoMatch({ filter }: { filter: string }) {
  return <Empty title={<>Nothing matches “<Text value={filter} />”</>}>Check the spelling, or try a shorter filter.</Empty>;
}

function Pager({ page, total, onPage }: { page: number; total: number; onPage: (page: number) => void }) {
  if (total <= PAGE_ROWS) return null;
  return (
    <div class="row pager">
      <span class="muted">{count((page - 1) * PAGE_ROWS + 1)}–{count(Math.min(total, page * PAGE_ROWS))} of {count(total)}</span>
      <Button disabled={page === 1} onClick={() => onPage(page - 1)}>Previous</Button>
      <Button disabled={page >= lastPage(total)} onClick={() => onPage(page + 1)}>Next</Button>
    </div>
  );
}
