//! The rows of one secret in the grid. A large grid draws only the rows near the screen.

import type { VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { secretLink } from "../lib/kv.ts";
import { KeyName } from "../secrets/changes.tsx";
import { Button } from "../ui/basics.tsx";
import { Cell } from "./cell.tsx";
import { editAll } from "./edit.tsx";
import { KeyMenu } from "./key-actions.tsx";
import { type Held, type Key, labelOf, mayChange, noteOf, onlyIn } from "./keys.ts";
import type { Revealed } from "./revealed.ts";

type RowsProps = Omit<Key, "name"> & { isEager: boolean; revealed: Revealed };
type BlockProps = { names: string[]; environments: number; isEager: boolean; row: (name: string) => VNode };

const ROWS_IN_BLOCK = 5;
/** The grid scrolls by itself on a wide screen, and with the page on a narrow one. */
const NEAR = { rootMargin: "200px", scrollMargin: "200px" };

const columnOf = ({ environment }: Held) => ({ class: environment.production ? "production" : "", "data-label": environment.name });

function KeyRow({ revealed, ...key }: Key & { revealed: Revealed }) {
  const note = noteOf(key);
  const only = onlyIn(key)?.map(({ environment }) => environment.name);
  return (
    <tr>
      <th scope="row">
        <div class="key">
          <div>
            <KeyName of={key.name} />
            {note && <small>{note}</small>}
            {only && <small>only in {only.join(", ") || "environments that are gone"}</small>}
          </div>
          <KeyMenu {...key} />
        </div>
      </th>
      {key.secret.held.map((held) => (
        <td key={held.place.path} {...columnOf(held)}>
          <Cell {...key} held={held} revealed={revealed} />
        </td>
      ))}
    </tr>
  );
}

/** Far from the screen it has only its keys' names, which the browser's search and screen readers can go to. */
function Block({ names, environments, isEager, row }: BlockProps) {
  const element = useRef<HTMLTableSectionElement>(null);
  // A block keeps the height that it was drawn with, so that the rows below it do not jump.
  const rowHeight = useRef("");
  const [isNear, setNear] = useState(false);
  useLayoutEffect(() => {
    const follow = (entries: IntersectionObserverEntry[]) => {
      const entry = entries.at(-1);
      if (!entry) return;
      const block = entry.target;
      if (block.querySelector("th")) rowHeight.current = `${entry.boundingClientRect.height / block.children.length}px`;
      setNear(entry.isIntersecting || block.matches(":focus-within"));
    };
    const observer = new IntersectionObserver(follow, NEAR);
    if (element.current) observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return (
    <tbody ref={element}>
      {isEager || isNear ? (
        names.map(row)
      ) : (
        <tr class="far" style={{ "--environments": environments }}>
          <td colSpan={environments + 1} style={{ lineHeight: rowHeight.current }}>
            {names.join("\n")}
          </td>
        </tr>
      )}
    </tbody>
  );
}

/** Heads the keys of a secret in one environment. */
function SecretCell({ project, secret, held }: Pick<Key, "project" | "secret"> & { held: Held }) {
  if (!held.closed && !held.keys?.size) return null;
  const label = `${labelOf(secret.name, "Edit all keys")} in ${held.environment.name}`;
  return (
    <div class="spread">
      <a href={secretLink(held.place.path)} title="Versions, access and activity">
        {held.place.name.slice(project.name.length + 1)}
        {held.closed && ` (${held.closed})`}
      </a>
      {!held.closed && held.mayRead && mayChange(project) && (
        <Button kind="quiet" label={label} onClick={() => editAll(project, secret.name, held)}>
          Edit all
        </Button>
      )}
    </div>
  );
}

export function Rows({ project, secret, seenAt, isEager, revealed }: RowsProps) {
  const row = (name: string) => <KeyRow key={name} project={project} secret={secret} name={name} seenAt={seenAt} revealed={revealed} />;
  const blocks = [];
  for (let at = 0; at < secret.keys.length; at += ROWS_IN_BLOCK) {
    const names = secret.keys.slice(at, at + ROWS_IN_BLOCK);
    blocks.push(<Block key={at} names={names} environments={secret.held.length} isEager={isEager} row={row} />);
  }
  return (
    <>
      <tbody>
        <tr class="secret">
          <th scope="row">{secret.name || project.name}</th>
          {secret.held.map((held) => (
            <td key={held.place.path} {...columnOf(held)}>
              <SecretCell project={project} secret={secret} held={held} />
            </td>
          ))}
        </tr>
      </tbody>
      {blocks}
    </>
  );
}
