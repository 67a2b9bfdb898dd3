//! Promoting an environment: the user ticks keys in the diff of all, and the server reviews the ticked ones.

import { useState } from "preact/hooks";
import type { ChangeResult, ChangeRow } from "../lib/api-types.ts";
import { useLoad } from "../lib/load.ts";
import type { Project } from "../lib/projects.ts";
import { Await, Notice } from "../ui/basics.tsx";
import { Outcome, show } from "../ui/dialog.tsx";
import { post, projectPath } from "./api.ts";
import { seenIn } from "./batches.ts";
import { Diffs, keysOf, type Part, type Picking } from "./diff.tsx";
import { Review } from "./review.tsx";

type Props = { project: Project; from: string; environment: string };

/** A promotion takes new keys. It replaces a value only if that is ticked: most differ on purpose. */
function usePicking(): Picking {
  const [choices, setChoices] = useState(new Map<string, boolean>());
  const idOf = (row: ChangeRow, key: string) => JSON.stringify([row.path, key, row.added.includes(key)]);
  const isPicked = (row: ChangeRow, key: string) => choices.get(idOf(row, key)) ?? row.added.includes(key);
  return { isPicked, flip: (row, key) => setChoices(new Map(choices).set(idOf(row, key), !isPicked(row, key))) };
}

function Picks({ project, from, environment, offer, reload }: Props & { offer: Part; reload: () => void }) {
  const picking = usePicking();
  const [seen] = useState(() => seenIn(offer.changes));
  const changes = offer.changes.flatMap((row) => {
    const keys = keysOf(row).filter((key) => picking.isPicked(row, key));
    return keys.length > 0 ? { secret: row.secret, action: "promote" as const, keys } : [];
  });
  return (
    <Review
      project={project}
      batches={changes.length > 0 ? [{ environment, from, changes }] : []}
      seenAt={(path) => seen.get(path)}
      diff={<Diffs project={project} parts={[offer]} picking={picking} />}
      onConflict={reload}
    />
  );
}

function Promotion(props: Props) {
  const { project, from, environment } = props;
  const load = async (): Promise<Part> => {
    const body = { environment, from, missing_only: false, dry_run: true };
    const { data } = await post<ChangeResult>(projectPath(project.name, "changes"), body);
    return { ...data, environment, from, edits: [] };
  };
  const loaded = useLoad(null, load, { once: true });
  return (
    <div class="form">
      <p>The ticked keys are copied. Ticking a changed key overwrites its value in {environment}.</p>
      <Await of={loaded}>
        {(offer) =>
          offer.changes.length > 0 ? (
            <Picks {...props} offer={offer} reload={loaded.reload} />
          ) : (
            <Outcome>
              <Notice>Nothing differs, so there is nothing to save.</Notice>
            </Outcome>
          )
        }
      </Await>
    </div>
  );
}

export function promote(project: Project, from: string, environment: string): void {
  show(`Promote ${from} to ${environment}`, <Promotion project={project} from={from} environment={environment} />, "wide");
}
