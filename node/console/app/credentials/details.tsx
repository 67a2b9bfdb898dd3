//! What a row of a list shows from a read of its own. A long list reads only the rows that the user asks for.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { type Refresh, useLoad } from "../lib/load.ts";
import { readIfAllowed } from "../lib/rights.ts";
import { Await, Button } from "../ui/basics.tsx";

const EAGER_ROWS_MAX = 10;

/** `children` gets `null` if the caller may not read `path`. */
type Props<T> = { path: string; refresh?: Refresh; children: (found: T | null) => ComponentChildren };

function Loaded<T>({ path, refresh, children }: Props<T>) {
  return (
    <Await inline of={useLoad(path, () => readIfAllowed<T>(path), refresh)}>
      {children}
    </Await>
  );
}

export function RowDetails<T>({ rowCount, name, ...props }: Props<T> & { rowCount: number; name: string }) {
  const [isAsked, setAsked] = useState(false);
  if (isAsked || rowCount <= EAGER_ROWS_MAX) return <Loaded {...props} />;
  return (
    <Button kind="quiet" label={`Details of ${name}`} onClick={() => setAsked(true)}>
      Details
    </Button>
  );
}
