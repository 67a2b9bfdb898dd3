//! One key in one environment of the grid. Its value is fetched only when somebody asks for it.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { type Json, plain } from "../lib/json.ts";
import { readSecret } from "../lib/kv.ts";
import { changed } from "../lib/live.ts";
import { Value } from "../secrets/changes.tsx";
import { Badge, Button, CopyButton, Masked } from "../ui/basics.tsx";
import { Icon } from "../ui/icon.tsx";
import { editKey } from "./edit.tsx";
import { labelOf, lacks, mayChange, namesCredential, overrides, parentName, type Spot } from "./keys.ts";

/** Where the value comes from, and who else has it. */
function Marks(spot: Spot) {
  const { project, name, held } = spot;
  const targets = held.targets.get(name)?.map((target) => (target.startsWith(project.mount) ? target.slice(project.mount.length) : target));
  const receivers = project.shared_with.flatMap(({ path, environment }) => (path === `${held.place.path}#${name}` ? environment : []));
  const same = held.sameAs.get(name);
  return (
    <>
      {overrides(spot) && <Badge tone="accent">overrides {parentName(held)}</Badge>}
      {targets && (
        <small class="refers">
          <Icon name="link" />
          <span class="unseen">refers to </span>
          {targets.join(", ").replaceAll("#", " #")}
        </small>
      )}
      {receivers.length > 0 && <small>shared with {receivers.join(", ")}</small>}
      {same && (namesCredential(name) ? <Badge tone="warn">same as {same}</Badge> : <small>same as {same}</small>)}
    </>
  );
}

function Content({ name, held, value }: Spot & { value: Json | undefined }) {
  if (!held.mayRead)
    return (
      <span class="locked">
        <Icon name="lock" /> hidden
      </span>
    );
  if (value !== undefined) return <Value of={value} isShown />;
  return held.inherited.has(name) ? <small title={`From ${parentName(held)}`}>inherited</small> : <Masked />;
}

export function Cell(spot: Spot) {
  const { project, secret, name, held } = spot;
  const [value, setValue] = useState<Json | undefined>(undefined);
  useLayoutEffect(() => setValue(undefined), [held.stamp]);
  // A reference gets a new value without a new version.
  useLayoutEffect(() => changed.subscribe((path) => (path === null || path === held.place.path) && setValue(undefined)), []);
  const isShown = value !== undefined;
  const element = useRef<HTMLDivElement>(null);
  // A long value makes its row taller, perhaps beyond the edge of the grid.
  useLayoutEffect(() => {
    if (isShown) element.current?.scrollIntoView({ block: "nearest" });
  }, [isShown]);
  const isEmpty = held.empty.has(name);
  const label = `${labelOf(secret.name, name)} in ${held.environment.name}`;
  const fetched = async (shows: boolean) => {
    const found = (await readSecret(held.place)).fields.get(name);
    if (found === undefined) throw new Error(`There is no ${label} any more.`);
    if (shows) setValue(found);
    return found;
  };
  if (held.closed || held.keys === null) return <span class="muted">{held.closed ?? "no access"}</span>;
  if (lacks(held, name))
    return (
      <div class="gap">
        {mayChange(project) ? (
          <Button icon="plus" label={`missing: set ${label}`} onClick={() => editKey(spot)}>
            missing
          </Button>
        ) : (
          <Badge tone="warn">missing</Badge>
        )}
      </div>
    );
  return (
    <div>
      <div class="cell" ref={element}>
        <Content {...spot} value={isEmpty ? "" : value} />
        <div class="actions">
          {held.mayRead && !isEmpty && (
            <>
              <Button
                kind="quiet"
                icon={isShown ? "hide" : "show"}
                label={`${isShown ? "Hide" : "Show"} ${label}`}
                onClick={() => (isShown ? setValue(undefined) : fetched(true))}
              />
              <CopyButton label={`Copy ${label}`} text={async () => plain(await fetched(isShown))} />
            </>
          )}
          {mayChange(project) && <Button kind="quiet" icon="edit" label={`Edit ${label}`} onClick={() => editKey(spot)} />}
        </div>
      </div>
      <Marks {...spot} />
    </div>
  );
}
