//! The secrets of a project: keys by its permanent environments, or by one preview and its parent.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { ProjectEnvironment } from "../lib/api-types.ts";
import { counted } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { placeOf } from "../lib/kv.ts";
import { changed } from "../lib/live.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { environmentPath, permanentEnvironments, type Project } from "../lib/projects.ts";
import { rightsOn } from "../lib/rights.ts";
import { ChooseFiles } from "../secrets/drop.tsx";
import { Access, isOnRequest } from "../secrets/environment.tsx";
import { Await, Button, Card, Check, Copyable, Empty, Facts, Filter, Time, Warnings } from "../ui/basics.tsx";
import { EnvironmentBadge } from "../ui/environment.tsx";
import { Icon } from "../ui/icon.tsx";
import type { Details } from "./api.ts";
import { ColumnMenu } from "./column.tsx";
import { addKeys } from "./edit.tsx";
import { addGuardedKey } from "./guard.tsx";
import { importFiles } from "./import.tsx";
import { hasHistory, showHistory } from "./key-history.tsx";
import { type Cache, DEFAULT_SECRET, forget, isMissing, type Keys, loadKeys, mayChange, noteOf, type Secret } from "./keys.ts";
import { promote } from "./promote.tsx";
import { type Revealed, useRevealedValues } from "./revealed.ts";
import { Rows } from "./rows.tsx";

/** `project.environments` are the columns of the table, and `readable` says for each whether the caller may read it. */
type TableProps = { project: Details; keys: Keys; readable: boolean[] };

const SECRETS_STEP = 25;
/** A grid with more cells draws only the rows near the screen. */
const EAGER_CELLS_MAX = 150;

/** A preview is promoted to its parent, and is no step on the way to production. */
function nextOf({ environments }: Project, at: number): ProjectEnvironment | undefined {
  const parent = environments[at]?.preview?.parent;
  return environments.find(({ name, preview }, other) => (parent ? name === parent : other > at && !preview));
}

function Heads({ project, keys: { secrets, names }, readable, revealed }: TableProps & { revealed: Revealed }) {
  const rows = secrets.flatMap((secret) => secret.keys.map((name) => ({ secret, name })));
  const isWhole = secrets.length === names.length;
  const heads = project.environments.map((environment, at) => {
    const next = nextOf(project, at);
    const column = secrets.flatMap(({ held }) => held[at] ?? []);
    const count = column.reduce((sum, { keys }) => sum + (keys?.size ?? 0), 0);
    const missing = rows.filter((row) => row.secret.held[at] && isMissing(row, row.secret.held[at])).length;
    const isKnown = isWhole && column.every(({ keys }) => keys !== null);
    const facts = [isKnown && counted(count, "key"), isKnown && missing > 0 && `${missing} missing`];
    const mayPromote = next && readable[at] && count > 0 && (next.production || !environment.production);
    return (
      <th key={environment.name} scope="col" class={environment.production ? "production" : ""}>
        <div class="spread">
          <EnvironmentBadge of={environment} />
          <ColumnMenu project={project} environment={environment.name} column={column} isWhole={isWhole} revealed={revealed} />
          <small>{facts.filter(Boolean).join(", ")}</small>
        </div>
        {mayChange(project) && mayPromote && (
          <Button onClick={() => promote(project, environment.name, next.name)}>
            Promote to {next.name} <Icon name="next" />
          </Button>
        )}
        {isOnRequest(environmentPath(project, environment.name)) && <Access project={project} environment={environment.name} />}
        {environment.preview && (
          <small>
            Preview of {environment.preview.parent}, expires <Time at={environment.preview.expire_time} />
          </small>
        )}
        {environment.approve_changes && <small>Changes need approval</small>}
      </th>
    );
  });
  return (
    <thead>
      <tr>
        <th scope="col">Key</th>
        {heads}
      </tr>
    </thead>
  );
}

function KeyTable({ project, keys, readable }: TableProps) {
  const [filter, setFilter] = useState("");
  const [hasOnlyGaps, setOnlyGaps] = useState(false);
  const [hasOnlyReused, setOnlyReused] = useState(false);
  const { names, secrets, seenAt } = keys;
  const revealed = useRevealedValues(secrets);
  const usual = names.includes("") && !names.includes(DEFAULT_SECRET) ? "" : DEFAULT_SECRET;
  const sought = filter.trim().toLowerCase();
  const hasReused = secrets.some(({ held }) => held.some(({ sameAs }) => sameAs.size > 0));
  const isWanted = (secret: Secret, name: string) =>
    `${secret.name} ${name} ${noteOf({ secret, name }) ?? ""}`.toLowerCase().includes(sought) &&
    (!hasOnlyGaps || secret.held.some((one) => isMissing({ secret, name }, one))) &&
    (!hasOnlyReused || secret.held.some(({ sameAs }) => sameAs.has(name)));
  const shown = secrets
    .map((secret) => ({ ...secret, keys: secret.keys.filter((key) => isWanted(secret, key)) }))
    .filter((secret) => secret.keys.length > 0 || (!filter && !hasOnlyGaps && !hasOnlyReused));
  const isEager = shown.flatMap((secret) => secret.keys).length * project.environments.length <= EAGER_CELLS_MAX;
  // Beside a preview, new keys and dropped files go to the preview, and not to its parent.
  const previews = project.environments.filter(({ preview }) => preview);
  const receiver = previews.length > 0 ? { ...project, environments: previews } : project;
  const actions = mayChange(project) && (
    <div class="actions">
      <ChooseFiles take={(files) => importFiles({ project: receiver, files, usual, seenAt })}>Import files</ChooseFiles>
      <Button icon="lock" onClick={() => addGuardedKey(receiver, usual, seenAt)}>
        Add a guarded key
      </Button>
      <Button kind="primary" icon="plus" onClick={() => addKeys(receiver, usual, seenAt)}>
        Add keys
      </Button>
    </div>
  );
  // A key that was removed everywhere has no row to open its history from.
  const usualSecret = secrets.find((secret) => secret.name === usual && hasHistory(secret));
  const history = usualSecret && sought && (
    <Button onClick={() => showHistory({ project, secret: usualSecret, name: filter.trim(), seenAt })}>Look in the history</Button>
  );
  if (names.length === 0)
    return (
      <Empty icon="key" title={project.role ? "No secrets yet" : "No secrets that you may list"} action={actions}>
        {actions &&
          `Drop ${receiver.environments
            .slice(0, 3)
            .map(({ name }) => `.env.${name}`)
            .join(", ")} on this page, all at once. You see their keys before anything is saved.`}
      </Empty>
    );
  return (
    <>
      <div class="toolbar">
        <Filter label="Filter the keys" value={filter} onChange={setFilter} />
        <Check checked={hasOnlyGaps} onChange={setOnlyGaps}>
          Only missing
        </Check>
        {(hasReused || hasOnlyReused) && (
          <Check checked={hasOnlyReused} onChange={setOnlyReused}>
            Only reused in production
          </Check>
        )}
        {actions}
      </div>
      <div class="scrolls">
        <table class={sought ? "keys filtered" : "keys"}>
          <Heads project={project} keys={keys} readable={readable} revealed={revealed} />
          {shown.map((secret) => (
            <Rows key={secret.name} project={project} secret={secret} seenAt={seenAt} isEager={isEager} revealed={revealed} />
          ))}
        </table>
      </div>
      {shown.length === 0 && <Empty icon="search" title="No key here matches" action={history} />}
    </>
  );
}

export function Grid({ project, preview }: { project: Details; preview?: ProjectEnvironment }) {
  const parents = project.environments.filter(({ name }) => name === preview?.preview?.parent);
  const environments = preview ? [...parents, preview] : permanentEnvironments(project);
  const limit = useRef(SECRETS_STEP);
  const [cache] = useState<Cache>(new Map());
  useLayoutEffect(() => changed.subscribe((path) => forget(cache, path)), []);
  const load = async () => {
    const paths = environments.map(({ name }) => placeOf(`${environmentPath(project, name)}/*`).api("data"));
    const [keys, may] = await Promise.all([loadKeys(project, environments, limit.current, cache), rightsOn(paths)]);
    return { keys, readable: paths.map((path) => may(path, "read")) };
  };
  // Polled too, since no event tells that access has begun or ended.
  const loaded = useLoad([project.name, environments], load, { ...POLLED, watch: `${project.mount}${project.name}/` });
  const { names = [], secrets = [], warnings } = dataOf(loaded)?.keys ?? {};
  const more = () => {
    limit.current += SECRETS_STEP;
    loaded.reload();
  };
  return (
    <div class="stack grid">
      <Warnings texts={warnings} />
      <Card>
        <Await of={loaded}>{(found) => <KeyTable project={{ ...project, environments }} {...found} />}</Await>
        {names.length > secrets.length && (
          <div class="toolbar below">
            <span class="muted">
              Showing and filtering {secrets.length} of {counted(names.length, "secret")}
            </span>
            <Button onClick={more}>Show more</Button>
          </div>
        )}
      </Card>
      {names.length > 0 && !preview && (
        <Card title="On your machine">
          <Facts
            of={[
              [
                "To set up a repository, after conclave login",
                <Copyable
                  key="setup"
                  name="the setup command"
                  text={`conclave setup ${project.name}\ngit add .conclave.toml .gitignore`}
                />,
              ],
              ["After a clone", <Copyable key="run" name="the commands" text={"conclave login\nconclave run -- npm start"} />],
            ]}
          />
        </Card>
      )}
    </div>
  );
}
