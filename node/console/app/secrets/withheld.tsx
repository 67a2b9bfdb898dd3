//! Takes an editor off the screen while its user may not read the values that it started from. The draft stays, and comes back with
//! the access.

import { useLayoutEffect, useState } from "preact/hooks";
import { accessEnded } from "../lib/access-end.ts";
import { changes, type Fields } from "../lib/fields.ts";
import { plain } from "../lib/json.ts";
import type { Place } from "../lib/kv.ts";
import { useLoad } from "../lib/load.ts";
import { environmentOf } from "../lib/projects.ts";
import { rightsOn } from "../lib/rights.ts";
import { Await, Copyable, Facts, Notice } from "../ui/basics.tsx";
import { type Draft, fieldsOf } from "./draft.ts";
import { Access, isOnRequest } from "./environment.tsx";

const CHECK_MS = 5000;

/** Whether an editor that started from `stored` must be withheld. After any access has ended, the right to read is checked regularly. */
export function useWithheld(place: Place, stored: Fields | null | undefined): boolean {
  const [isWithheld, setWithheld] = useState(false);
  const hasValues = !!stored?.size;
  useLayoutEffect(() => {
    if (!hasValues) return undefined;
    const data = place.api("data");
    const check = async () => {
      const may = await rightsOn([data]).catch(() => null);
      setWithheld(!may?.(data, "read"));
    };
    let timer = 0;
    const unsubscribe = accessEnded.subscribe(() => {
      timer ||= window.setInterval(check, CHECK_MS);
      void check();
    });
    return () => {
      unsubscribe();
      clearInterval(timer);
    };
  }, [place.path, hasValues]);
  return isWithheld;
}

/** Stands in for an editor, and offers only the values that the user has typed. */
export function Withheld({ place, start, draft }: { place: Place; start: Fields; draft: Draft }) {
  const load = async () => {
    // A value under a new name was not typed. The text of a draft that cannot be parsed cannot be told from the stored values.
    const stored = new Set([...start.values()].map(plain));
    const edited = changes(start, await fieldsOf(draft).catch(() => start));
    return edited.flatMap(({ name, after }) => (after === undefined || stored.has(plain(after)) ? [] : { name, text: plain(after) }));
  };
  const found = environmentOf(place.path);
  return (
    <div class="stack">
      <Notice tone="warn">
        Your access to these values has ended. Your edit is kept, and comes back when you may read them again. Until then, you can copy the
        values that you have typed.
      </Notice>
      {found && isOnRequest(place.path) && (
        <div class="actions">
          <Access project={found.project} environment={found.environment.name} />
        </div>
      )}
      <Await of={useLoad(null, load, { once: true })}>
        {(typed) => (
          <Facts of={typed.map(({ name, text }) => [name, <Copyable key={name} secret once={false} name={name} text={text} />])} />
        )}
      </Await>
    </div>
  );
}
