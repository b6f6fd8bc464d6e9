// Draws one page of a table.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { IconButton } from "./forms";
import { Icon } from "./icon";
import { Text } from "./text";

export interface Column<T> {
  /** Empty for a column of buttons. */
  label: string;
  /** The value to sort, filter and export. It is also drawn, unless there is `render`. */
  value?: (row: T) => string | number | null | undefined;
  /** Makes this a column of numbers. */
  format?: (value: number) => string;
  render?: (row: T) => ComponentChildren;
  /** The name under which the server sorts by this column. */
  sort?: string;
  /** Hidden on narrow screens. */
  wide?: boolean;
  /** Holds sentences. */
  wrap?: boolean;
}

export interface Order {
  sort: string;
  descending: boolean;
}

export interface Layout<T> {
  label: string;
  columns: readonly Column<T>[];
  rowKey?: (row: T) => string | number;
  expand?: (row: T) => ComponentChildren;
}

interface GridProps<T> extends Layout<T> {
  rows: readonly T[];
  order: Order;
  onOrder: (order: Order) => void;
}

function classes<T>(column: Column<T>): string {
  return [column.format && "number", column.wide && "wide", column.wrap && "wrap", !column.label && "buttons"].filter(Boolean).join(" ");
}

function cell<T>(column: Column<T>, row: T): ComponentChildren {
  if (column.render) return column.render(row);
  const value = column.value?.(row);
  if (typeof value !== "number") return <Text value={value} />;
  return column.format ? column.format(value) : value;
}

export function Grid<T>({ label, columns, rows, rowKey, expand, order, onOrder }: GridProps<T>) {
  function heading(column: Column<T>) {
    const { sort } = column;
    const isSorted = sort === order.sort;
    const descending = isSorted ? !order.descending : Boolean(column.format);
    return (
      <th scope="col" class={classes(column)} aria-sort={isSorted ? (order.descending ? "descending" : "ascending") : undefined}>
        {sort ? (
          <button type="button" onClick={() => onOrder({ sort, descending })}>{column.label}<Icon name="arrow" /></button>
        ) : (
          column.label || <span class="spoken">Actions</span>
        )}
      </th>
    );
  }
  return (
    <div class="grid" role="group" aria-label={label} tabIndex={0}>
      <table aria-label={label}>
        <thead>
          <tr>
            {expand && <th scope="col" class="toggle"><span class="spoken">Details</span></th>}
            {columns.map(heading)}
          </tr>
        </thead>
        <tbody>{rows.map((row, index) => <GridRow key={rowKey?.(row) ?? index} row={row} columns={columns} expand={expand} />)}</tbody>
      </table>
    </div>
  );
}

function GridRow<T>({ row, columns, expand }: Pick<Layout<T>, "columns" | "expand"> & { row: T }) {
  const [isOpen, setOpen] = useState(false);
  const toggle = () => setOpen(!isOpen);
  function click(event: MouseEvent) {
    const isControl = event.composedPath().some((node) => node instanceof Element && node.matches("td :is(a, button, dialog, label)"));
    if (!isControl && getSelection()?.isCollapsed) toggle();
  }
  return (
    <>
      <tr onClick={expand && click}>
        {expand && <td class="toggle"><IconButton icon="chevron" label="Details" expanded={isOpen} onClick={toggle} /></td>}
        {columns.map((column) => <td class={classes(column)}>{cell(column, row)}</td>)}
      </tr>
      {isOpen && expand && <tr class="expansion"><td colSpan={columns.length + 1}><div class="stack">{expand(row)}</div></td></tr>}
    </>
  );
}
