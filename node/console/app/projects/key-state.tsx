//! What the cluster does with a key besides storing it: its guard, its rotation, and a leak of its value.

import type { Destination, GuardedKey } from "../lib/api-types.ts";
import { duration } from "../lib/format.ts";
import { Badge, Time, type Tone } from "../ui/basics.tsx";
import type { Rotation, Spot } from "./keys.ts";

const ROTATION_STATES: Record<string, [string, Tone]> = {
  rotating: ["rotating", "accent"],
  retiring: ["old value still valid", "accent"],
  failing: ["rotation fails", "bad"],
  stopped: ["rotation stopped", "warn"],
  held: ["rotation held", "warn"],
};

export const hostsOf = ({ hosts }: Pick<Destination, "hosts">): string => hosts.map((host) => host.replace(/:443$/, "")).join(", ");

function Guarded({ of }: { of: GuardedKey }) {
  return (
    <>
      <small>only for {hostsOf(of)}</small>
      <small title="The last use is kept to the hour">
        {of.last_used_time ? (
          <>
            last used <Time at={of.last_used_time} />
          </>
        ) : (
          "no use recorded"
        )}
      </small>
    </>
  );
}

function Rotated({ of }: { of: Rotation }) {
  const [text, tone] = ROTATION_STATES[of.state] ?? [];
  const period = of.rotation_period > 0 ? `every ${duration(of.rotation_period)}` : "on request";
  return (
    <>
      {text && <Badge tone={tone ?? "plain"}>{text}</Badge>}
      {of.failure && <small>{of.failure}</small>}
      {of.state !== "stopped" && (
        <small>
          rotates {period}
          {of.host && ` at ${of.host}`}
          {of.next_rotation && (
            <>
              , next <Time at={of.next_rotation} />
            </>
          )}
        </small>
      )}
      {of.waits_for.length > 0 && <small>The old value stays valid: {of.waits_for.join("; ")}</small>}
      {of.unrevoked_since && <Badge tone="warn">revoke the first key yourself</Badge>}
    </>
  );
}

export function KeyState({ name, held }: Pick<Spot, "name" | "held">) {
  const guard = held.guarded.get(name);
  const rotation = held.rotations.get(name);
  return (
    <>
      {held.leaked.has(name) && <Badge tone="bad">leaked: replace it</Badge>}
      {guard && <Guarded of={guard} />}
      {rotation && <Rotated of={rotation} />}
    </>
  );
}
