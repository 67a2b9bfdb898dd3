//! Who has changed what in a project. Each change of a key leads to its rollback.

import { useState } from "preact/hooks";
import type { ActivityEntry, ProjectActivity } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import { dataOf } from "../lib/knowledge.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import type { Project } from "../lib/projects.ts";
import { TONES } from "../secrets/changes.tsx";
import { Await, Badge, Button, Card, Empty, Time, type Tone } from "../ui/basics.tsx";
import { show } from "../ui/dialog.tsx";
import { Select } from "../ui/select.tsx";
import { Table } from "../ui/table.tsx";
import { projectPath } from "./api.ts";
import { labelOf, mayChange } from "./keys.ts";
import { Named } from "./parts.tsx";
import { Review } from "./review.tsx";

type Props = { project: Project; entry: ActivityEntry };

/** No environment has a capital letter in its name. */
const ALL = "All";
const KINDS = ["added", "changed", "removed"] as const;
const ACTION_TONES: Record<string, Tone> = { ...TONES, deleted: "bad", restored: "accent" };

function rollBack(project: Project, { environment, name: secret, version = 0 }: ActivityEntry, key: string): void {
  const changes = [{ secret, action: "rollback" as const, version: version - 1, keys: [key] }];
  show(
    `Roll back ${key}`,
    <div class="form">
      <p>
        This rolls {key} back to version {version - 1}, as it was before this change. All other keys keep their values.
      </p>
      <Review project={project} batches={[{ environment: environment ?? "", changes }]} />
    </div>,
    "wide",
  );
}

function Keys({ project, entry }: Props) {
  const { keys, name, environment, version = 0 } = entry;
  return (
    <ul class="activity">
      {KINDS.flatMap((kind) =>
        keys?.[kind].map((key) => (
          <li key={key}>
            <Badge tone={TONES[kind]}>{kind}</Badge>
            <code>{labelOf(name, key)}</code>
            {version > 1 && mayChange(project) && (
              <Button
                kind="quiet"
                label={`Roll back ${labelOf(name, key)} in ${environment} to version ${version - 1}`}
                onClick={() => rollBack(project, entry, key)}
              >
                Roll back
              </Button>
            )}
          </li>
        )),
      )}
    </ul>
  );
}

function detailsOf({ action, role, via, settings, keys, version }: ActivityEntry): string {
  if (role) return `${action === "changed" ? "to" : "as"} ${role}`;
  if (via) return `through ${via}`;
  if (settings) return `(${settings.join(", ")})`;
  if (keys) return "with the same keys and values";
  return version ? `version ${version}` : "";
}

function Change({ project, entry }: Props) {
  const { kind, action, name, path, keys } = entry;
  if (keys && KINDS.some((one) => keys[one].length > 0)) return <Keys project={project} entry={entry} />;
  return (
    <ul class="activity">
      <li>
        <Badge tone={ACTION_TONES[action] ?? "plain"}>{keys ? "saved" : action}</Badge>
        <span>
          {kind} <strong>{name || path}</strong> {detailsOf(entry)}
        </span>
      </li>
    </ul>
  );
}

export function Activity({ project }: { project: Project }) {
  const [environment, setEnvironment] = useState(ALL);
  // Where each page begins, from the second one to the one that is shown.
  const [starts, setStarts] = useState<string[]>([]);
  const after = starts.at(-1);
  const query = { ...(environment !== ALL && { environment }), ...(after && { after }) };
  const loaded = useLoad([project.name, query], () => read<ProjectActivity>(projectPath(project.name, "activity"), query), POLLED);
  const next = dataOf(loaded)?.next;
  const choose = (chosen: string) => {
    setEnvironment(chosen);
    setStarts([]);
  };
  const names = [ALL, ...project.environments.map(({ name }) => name)];
  return (
    <Card title="Activity" actions={<Select label="Environment" options={names} value={environment} onChange={choose} />}>
      <Await of={loaded}>
        {({ entries }) => (
          <Table
            rows={entries}
            empty={<Empty icon="clock" title="No changes are recorded" />}
            columns={[
              ["When", ({ time }) => <Time at={time} />],
              ["By", ({ by }) => by ?? <span class="muted">not recorded</span>],
              ["Environment", (entry) => entry.environment && <Named project={project} environment={entry.environment} />],
              ["Change", (entry) => <Change project={project} entry={entry} />],
            ]}
          />
        )}
      </Await>
      {(after || next) && (
        <div class="toolbar below">
          <Button disabled={!after} onClick={() => setStarts(starts.slice(0, -1))}>
            Newer
          </Button>
          <Button disabled={!next} onClick={() => next && setStarts([...starts, next])}>
            Older
          </Button>
        </div>
      )}
    </Card>
  );
}
