//! The secrets of a project: keys by environments. A value is fetched when somebody asks for it.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { cutOff } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { type Json, plain } from "../lib/json.ts";
import { placeOf, readSecret, secretLink } from "../lib/kv.ts";
import { changed } from "../lib/live.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { environmentPath, type Project } from "../lib/projects.ts";
import { rightsOn } from "../lib/rights.ts";
import { Value } from "../secrets/changes.tsx";
import { ChooseFiles } from "../secrets/drop.tsx";
import { Access, isOnRequest } from "../secrets/environment.tsx";
import { Await, Badge, Button, Card, Check, Copyable, CopyButton, Empty, Facts, Filter, Warnings } from "../ui/basics.tsx";
import { EnvironmentBadge } from "../ui/environment.tsx";
import { Icon } from "../ui/icon.tsx";
import { addKeys, editKey, importFiles, promote, type Spot } from "./edit.tsx";
import { DEFAULT_SECRET, type Held, type Keys, lacks, loadKeys, type Secret } from "./keys.ts";

const SECRETS_STEP = 25;
const KEYS_STEP = 200;

/** Every role can at least propose a change. */
const mayChange = (project: Project) => project.role !== null && !cutOff.value;
const toneOf = ({ environment }: Held) => (environment.production ? "production" : "");

function Cell({ spot }: { spot: Spot }) {
  const { project, secret, name, held } = spot;
  const [value, setValue] = useState<Json | undefined>(undefined);
  useLayoutEffect(() => setValue(undefined), [held.stamp, held.mayRead]);
  // A reference gets a new value without a new version.
  useLayoutEffect(() => changed.subscribe((path) => (path === null || path === held.place.path) && setValue(undefined)), []);
  const [isShown, label] = [
    value !== undefined,
    `${name}${secret && secret !== DEFAULT_SECRET ? ` of ${secret}` : ""} in ${held.environment.name}`,
  ];
  const fetched = async (shows: boolean) => {
    const found = (await readSecret(held.place)).fields.get(name);
    if (found === undefined) throw new Error(`There is no ${label} any more.`);
    if (shows) setValue(found);
    return found;
  };
  if (held.keys === null) return <span class="muted">no access</span>;
  if (held.isDeleted) return <span class="muted">deleted</span>;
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
    <div class="cell">
      <div>
        {held.mayRead ? (
          <Value of={value ?? null} isShown={isShown} />
        ) : (
          <span class="locked">
            <Icon name="lock" /> set
          </span>
        )}
        {held.sameAs.has(name) && <small>same as {held.sameAs.get(name)}</small>}
      </div>
      <div class="actions">
        {held.mayRead && (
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
  );
}

function Rows({ project, secret: { name: secret, held: all, keys } }: { project: Project; secret: Secret }) {
  const [limit, setLimit] = useState(KEYS_STEP);
  const sourcesOf = (name: string, held: Held) =>
    // Production's values are not offered for an environment that developers read.
    all.flatMap((one) =>
      one !== held && one.mayRead && one.keys?.includes(name) && (held.environment.production || !one.environment.production)
        ? one.environment.name
        : [],
    );
  return (
    <tbody>
      <tr class="secret">
        <th scope="rowgroup">{secret || project.name}</th>
        {all.map((held) => (
          <td key={held.place.path} class={toneOf(held)} data-label={held.environment.name}>
            {(held.isDeleted || !!held.keys?.length) && (
              <a href={secretLink(held.place.path)} title="Versions, history and more">
                {held.place.name.slice(project.name.length + 1)}
                {held.isDeleted && " (deleted)"}
              </a>
            )}
          </td>
        ))}
      </tr>
      {keys.slice(0, limit).map((name) => (
        <tr key={name}>
          <th scope="row">
            <code>{name}</code>
          </th>
          {all.map((held) => (
            <td key={held.place.path} class={toneOf(held)} data-label={held.environment.name}>
              <Cell spot={{ project, secret, name, held, sources: sourcesOf(name, held) }} />
            </td>
          ))}
        </tr>
      ))}
      {keys.length > limit && (
        <tr>
          <td colSpan={all.length + 1}>
            <Button onClick={() => setLimit(limit + KEYS_STEP)}>Show more of {counted(keys.length, "key")}</Button>
          </td>
        </tr>
      )}
    </tbody>
  );
}

function Heads({ project, keys: { secrets, names }, readable }: { project: Project; keys: Keys; readable: boolean[] }) {
  const heads = project.environments.map((environment, at) => {
    const next = project.environments[at + 1];
    const column = secrets.flatMap(({ held }) => held[at] ?? []);
    const count = column.flatMap(({ keys }) => keys ?? []).length;
    const missing = secrets.flatMap(({ keys }) => keys).length - count;
    const isKnown = secrets.length === names.length && column.every(({ keys }) => keys !== null);
    const facts = [isKnown && counted(count, "key"), isKnown && missing > 0 && `${missing} missing`];
    const mayPromote = next && readable[at] && count > 0 && (next.production || !environment.production);
    return (
      <th key={environment.name} scope="col" class={environment.production ? "production" : ""}>
        <div class="spread">
          <EnvironmentBadge of={environment} />
          <small>{facts.filter(Boolean).join(", ")}</small>
        </div>
        {mayChange(project) && mayPromote && (
          <Button onClick={() => promote(project, environment.name, next.name)}>
            Promote to {next.name} <Icon name="next" />
          </Button>
        )}
        {isOnRequest(environmentPath(project, environment.name)) && <Access project={project} environment={environment.name} />}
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

function KeyTable({ project, keys, readable }: { project: Project; keys: Keys; readable: boolean[] }) {
  const [filter, setFilter] = useState("");
  const [hasOnlyGaps, setOnlyGaps] = useState(false);
  const { names, secrets } = keys;
  const usual = names.includes("") && !names.includes(DEFAULT_SECRET) ? "" : DEFAULT_SECRET;
  const isWanted = ({ name, held }: Secret, key: string) =>
    `${name} ${key}`.toLowerCase().includes(filter.trim().toLowerCase()) && (!hasOnlyGaps || held.some((one) => lacks(one, key)));
  const shown = secrets
    .map((secret) => ({ ...secret, keys: secret.keys.filter((key) => isWanted(secret, key)) }))
    .filter((secret) => secret.keys.length > 0 || (!filter && !hasOnlyGaps));
  const actions = mayChange(project) && (
    <div class="actions">
      <ChooseFiles take={(files) => importFiles(project, usual, files)}>Import files</ChooseFiles>
      <Button kind="primary" icon="plus" onClick={() => addKeys(project, usual)}>
        Add keys
      </Button>
    </div>
  );
  if (names.length === 0)
    return (
      <Empty icon="key" title={project.role ? "No secrets yet" : "No secrets that you may list"} action={actions}>
        {actions &&
          `Drop ${project.environments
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
          Only gaps
        </Check>
        {actions}
      </div>
      <div class="scrolls">
        <table class="keys">
          <Heads project={project} keys={keys} readable={readable} />
          {shown.map((secret) => (
            <Rows key={secret.name} project={project} secret={secret} />
          ))}
        </table>
      </div>
      {shown.length === 0 && <Empty icon="search" title="No key here matches" />}
    </>
  );
}

export function Grid({ project }: { project: Project }) {
  const limit = useRef(SECRETS_STEP);
  const cache = useRef(new Map<string, unknown>());
  const load = async () => {
    const paths = project.environments.map(({ name }) => placeOf(`${environmentPath(project, name)}/*`).api("data"));
    const [keys, may] = await Promise.all([loadKeys(project, limit.current, cache), rightsOn(paths)]);
    return { keys, readable: paths.map((path) => may(path, "read")) };
  };
  // Polled too, since no event tells that access has begun or ended.
  const loaded = useLoad(project.environments, load, { ...POLLED, watch: `${project.mount}${project.name}/` });
  const { names = [], secrets = [], warnings } = loaded.data?.keys ?? {};
  const more = () => {
    limit.current += SECRETS_STEP;
    loaded.reload();
  };
  return (
    <div class="stack grid">
      <Warnings texts={warnings} />
      <Card>
        <Await of={loaded}>{(found) => <KeyTable project={project} {...found} />}</Await>
        {names.length > secrets.length && (
          <div class="toolbar below">
            <span class="muted">
              The table and its filter have {secrets.length} of {counted(names.length, "secret")}
            </span>
            <Button onClick={more}>Show more</Button>
          </div>
        )}
      </Card>
      {names.length > 0 && (
        <Card title="On your machine">
          <Facts
            of={[
              [
                "Once in the repository, logged in at the command line",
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
