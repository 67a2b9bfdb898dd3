//! One key in one environment of the grid. Its value is fetched only when somebody asks for it.

import { useLayoutEffect, useRef } from "preact/hooks";
import { type Json, plain } from "../lib/json.ts";
import { readSecret } from "../lib/kv.ts";
import { Value } from "../secrets/changes.tsx";
import { Badge, Button, CopyButton, Masked } from "../ui/basics.tsx";
import { Icon } from "../ui/icon.tsx";
import { editKey } from "./edit.tsx";
import { KeyState } from "./key-state.tsx";
import { isMissing, labelOf, lacks, mayChange, namesCredential, overrides, parentName, type Spot } from "./keys.ts";
import type { Revealed } from "./revealed.ts";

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
      <KeyState name={name} held={held} />
    </>
  );
}

function Content({ name, held, value }: Spot & { value: Json | undefined }) {
  if (held.guarded.has(name) && value === undefined) return <Badge tone="good">guarded</Badge>;
  if (!held.mayRead)
    return (
      <span class="locked">
        <Icon name="lock" /> hidden
      </span>
    );
  if (value !== undefined) return <Value of={value} isShown />;
  return held.inherited.has(name) ? <small title={`From ${parentName(held)}`}>inherited</small> : <Masked />;
}

export function Cell({ revealed, ...spot }: Spot & { revealed: Revealed }) {
  const { project, secret, name, held } = spot;
  const value = revealed.of(held).get(name);
  const isShown = value !== undefined;
  const element = useRef<HTMLDivElement>(null);
  // A long value makes its row taller, perhaps beyond the edge of the grid. Revealing a whole column does not scroll.
  const isAskedFor = useRef(false);
  useLayoutEffect(() => {
    if (isShown && isAskedFor.current) element.current?.scrollIntoView({ block: "nearest" });
    isAskedFor.current = false;
  }, [isShown]);
  const isEmpty = held.empty.has(name);
  const label = `${labelOf(secret.name, name)} in ${held.environment.name}`;
  const subject = held.guarded.has(name) ? `the placeholder of ${label}` : label;
  const fetched = async (shows: boolean) => {
    const found = (await readSecret(held.place)).fields.get(name);
    if (found === undefined) throw new Error(`There is no ${label} any more.`);
    if (shows) revealed.update(held, (shown) => new Map(shown).set(name, found));
    return found;
  };
  const toggle = async () => {
    isAskedFor.current = !isShown;
    if (isShown) revealed.update(held, (shown) => new Map([...shown].filter(([other]) => other !== name)));
    else await fetched(true);
  };
  if (held.closed || held.keys === null) return <span class="muted">{held.closed ?? "no access"}</span>;
  if (lacks(held, name) && !isMissing(spot, held)) return <span class="muted">not used</span>;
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
              <Button kind="quiet" icon={isShown ? "hide" : "show"} label={`${isShown ? "Hide" : "Show"} ${subject}`} onClick={toggle} />
              <CopyButton label={`Copy ${subject}`} text={async () => plain(await fetched(isShown))} />
            </>
          )}
          {mayChange(project) && <Button kind="quiet" icon="edit" label={`Edit ${label}`} onClick={() => editKey(spot)} />}
        </div>
      </div>
      <Marks {...spot} />
    </div>
  );
}
