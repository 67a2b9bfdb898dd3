//! A table that becomes a list of cards on a narrow screen.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { counted } from "../lib/format.ts";
import { Button, Empty, Filter } from "./basics.tsx";

/** A column named `ACTIONS` shows no name. */
export type Column<T> = [name: string, cell: (row: T) => ComponentChildren] | false;
type Props<T> = {
  rows: T[];
  columns: Column<T>[];
  empty?: ComponentChildren;
  /** The text in which a filter above the table searches. */
  textOf?: (row: T) => string;
  keyOf?: (row: T) => string;
};

export const ACTIONS = "Actions";
const STEP = 100;

export function Table<T>({ rows, columns, empty, textOf, keyOf }: Props<T>) {
  const [limit, setLimit] = useState(STEP);
  const [filter, setFilter] = useState("");
  if (rows.length === 0) return <>{empty}</>;
  const shown = columns.filter((column) => !!column);
  const found = textOf ? rows.filter((row) => textOf(row).toLowerCase().includes(filter.toLowerCase())) : rows;
  return (
    <>
      {textOf && (rows.length > 8 || filter) && (
        <div class="toolbar">
          <Filter label="Filter" value={filter} onChange={setFilter} />
        </div>
      )}
      {found.length === 0 ? (
        <Empty icon="search" title="Nothing matches the filter" />
      ) : (
        <table>
          <thead>
            <tr>
              {shown.map(([name]) => (
                <th key={name} scope="col">
                  <span class={name === ACTIONS ? "unseen" : ""}>{name}</span>
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {found.slice(0, limit).map((row, at) => (
              <tr key={keyOf?.(row) ?? at}>
                {shown.map(([name, cell]) => (
                  <td key={name} data-label={name}>
                    <div class={name === ACTIONS ? "actions" : ""}>{cell(row)}</div>
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {found.length > limit && (
        <div class="toolbar below">
          <span class="muted">
            {limit} of {counted(found.length, "row")}
          </span>
          <Button onClick={() => setLimit(limit + 5 * STEP)}>Show more</Button>
        </div>
      )}
    </>
  );
}
