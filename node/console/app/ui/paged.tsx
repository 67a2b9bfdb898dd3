//! A list that the server searches and hands out in pages. `Table` is for one that is loaded whole.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { dataOf } from "../lib/knowledge.ts";
import { type Loaded, type Refresh, useLoad, useSettled } from "../lib/load.ts";
import { Await, Button, Empty, Filter } from "./basics.tsx";
import { type Column, Table } from "./table.tsx";

/** `next` is where the next page begins, if there is one. `total` counts the matches of all pages, if the server knows it. */
export type RowPage<Row> = { rows: Row[]; next?: string | null | undefined; total?: number | undefined };
export type PageRequest = { search: string; after: string | undefined; limit: number };
export type Pages<P> = {
  loaded: Loaded<P>;
  typed: string;
  type: (text: string) => void;
  /** How many rows the earlier pages have. */
  offset: number;
  back: (() => void) | null;
  forward: (() => void) | null;
};

const PAGE_ROWS = 50;
const TYPING_MS = 200;

/** Loads one page at a time. Another `key` or search begins at the first page. */
export function usePages<P extends RowPage<unknown>>(key: unknown, load: (page: PageRequest) => Promise<P>, refresh?: Refresh): Pages<P> {
  const [typed, type] = useState("");
  const search = useSettled(typed.trim(), TYPING_MS);
  const question = JSON.stringify([key, search]);
  const [position, setPosition] = useState({ question, starts: [] as { after: string; offset: number }[] });
  const starts = position.question === question ? position.starts : [];
  const { after, offset = 0 } = starts.at(-1) ?? {};

  const answer = useLoad([question, after], () => load({ search, after, limit: PAGE_ROWS }), refresh);
  const loaded: Loaded<P> = search === typed.trim() ? answer : { state: "loading", reload: answer.reload, askAgain: answer.askAgain };
  const page = dataOf(loaded);
  const next = page?.next && { after: page.next, offset: offset + page.rows.length };
  return {
    loaded,
    typed,
    type,
    offset,
    back: starts.length > 0 ? () => setPosition({ question, starts: starts.slice(0, -1) }) : null,
    forward: next ? () => setPosition({ question, starts: [...starts, next] }) : null,
  };
}

/** The buttons that turn the pages. */
export function Pager({ of: { loaded, offset, back, forward } }: { of: Pages<RowPage<unknown>> }) {
  if (!back && !forward) return null;
  const page = dataOf(loaded);
  const total = page?.total === undefined ? "" : ` of ${page.total.toLocaleString("en")}`;
  return (
    <div class="toolbar below">
      <output class="muted">{!!page?.rows.length && `${offset + 1} to ${offset + page.rows.length}${total}`}</output>
      <div class="actions">
        <Button disabled={!back} onClick={() => back?.()}>
          Previous
        </Button>
        <Button disabled={!forward} onClick={() => forward?.()}>
          Next
        </Button>
      </div>
    </div>
  );
}

type Props<Row> = {
  of: Pages<RowPage<Row>>;
  columns: Column<Row>[];
  keyOf: (row: Row) => string;
  /** The label of the search field, which says what is searched. Without it there is no field. */
  search?: string;
  empty: ComponentChildren;
};

export function PagedTable<Row>({ of, columns, keyOf, search, empty }: Props<Row>) {
  const emptyPage = () => {
    if (of.forward) return <Empty icon="search" title="Nothing on this page, but there are more" />;
    if (of.back) return <Empty icon="search" title="There are no more" />;
    return of.typed.trim() ? <Empty icon="search" title="Nothing matches the search" /> : empty;
  };
  return (
    <>
      {search && (
        <div class="toolbar">
          <Filter label={search} value={of.typed} onChange={of.type} />
        </div>
      )}
      <Await of={of.loaded}>{({ rows }) => <Table rows={rows} columns={columns} keyOf={keyOf} empty={emptyPage()} />}</Await>
      <Pager of={of} />
    </>
  );
}
