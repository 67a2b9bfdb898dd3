//! Importing files into the environments of a project. The server reads them, and says where each may go.

import { useState } from "preact/hooks";
import type { KeyFilePlace } from "../lib/api-types.ts";
import { placeFiles, readFiles } from "../lib/key-files.ts";
import { useLoad, useSettled } from "../lib/load.ts";
import { environmentPath, type Project } from "../lib/projects.ts";
import { Await, Check, Notice, Warnings } from "../ui/basics.tsx";
import { show } from "../ui/dialog.tsx";
import { resolve } from "./api.ts";
import type { Batch, SeenAt } from "./batches.ts";
import { SecretName } from "./edit.tsx";
import { Review } from "./review.tsx";

/** `project.environments` are those that the files may go to. `usual` is the secret that gets new keys. */
type Props = { project: Project; files: File[]; usual: string; seenAt: SeenAt };
type Choices = { secret: string; isNarrowed: boolean; converts: boolean };

/** Reads the files for one environment. Unless the user has named a secret, a key stays in the secret that has it. */
async function read(project: Project, environment: string, files: File[], { secret, isNarrowed, converts }: Choices) {
  const folder = environmentPath(project, environment);
  const path = folder + (secret && `/${secret}`);
  const { secrets } = await resolve("keys", project, environment);
  const holders = secrets.filter((one) => !isNarrowed || one.path === path);
  const homes = new Map(holders.flatMap((one) => one.keys.map((key) => [key, one.path])));

  const into = { path, present: homes.keys(), homes: Object.fromEntries(homes), references: converts };
  const { fields, references, warnings } = await readFiles(files, into);
  const bySecret = Map.groupBy(fields, ([key]) => (homes.get(key) ?? path).slice(folder.length + 1));
  const changes = [...bySecret].map(([name, entries]) => ({ secret: name, set: Object.fromEntries(entries), references }));
  return { batch: { environment, changes } satisfies Batch, references, warnings };
}

function ImportFiles({ project, files, usual, seenAt, places }: Props & { places: KeyFilePlace[] }) {
  const offered = project.environments.map(({ name }) => name);
  const [targets, setTargets] = useState(places.map(({ environment }) => offered.find((name) => name === environment) ?? ""));
  const [converts, setConverts] = useState(true);
  const [typed, setTyped] = useState(usual);
  const secret = useSettled(typed.trim(), 300);

  const used = offered.filter((name) => targets.includes(name));
  const filesFor = (environment: string) => files.filter((_, at) => targets[at] === environment);
  const choices = { secret, isNarrowed: secret !== usual, converts };
  const load = () => Promise.all(used.map((name) => read(project, name, filesFor(name), choices)));
  const loaded = useLoad([targets, choices], load, { once: true });
  const leftOut = files.flatMap(({ name }, at) => (targets[at] || places[at]?.problem ? [] : name));
  return (
    <div class="form">
      <div class="columns">
        {files.map((file, at) => (
          <label key={at} class="named">
            <span>{file.name}</span>
            <select value={targets[at]} onChange={(event) => setTargets(targets.with(at, event.currentTarget.value))}>
              <option value="">leave out</option>
              {offered.map((name) => (
                <option key={name} value={name} disabled={!places[at]?.fitting.includes(name)}>
                  to {name}
                </option>
              ))}
            </select>
          </label>
        ))}
        <SecretName value={typed} onChange={setTyped} />
      </div>
      {places.map(
        ({ problem }, at) =>
          problem && (
            <Notice key={at} tone="bad">
              Cannot import {problem}
            </Notice>
          ),
      )}
      {leftOut.length > 0 && (
        <Notice tone="warn">
          Left out, unless you choose an environment: {leftOut.join(", ")}. No template goes to production, and no file goes from production
          to a test environment or the other way.
        </Notice>
      )}
      {used.length > 0 && secret === typed.trim() && (
        <Await of={loaded}>
          {(imports) => {
            const batches = imports.map(({ batch }) => batch).filter(({ changes }) => changes.length > 0);
            return (
              <>
                {(!converts || imports.some(({ references }) => references)) && (
                  <Check checked={converts} onChange={setConverts}>
                    {"Convert ${OTHER} to references"}
                  </Check>
                )}
                <Warnings texts={[...new Set(imports.flatMap(({ warnings }) => warnings))]} />
                {batches.length > 0 ? (
                  <Review project={project} batches={batches} seenAt={seenAt} />
                ) : (
                  <Notice>There is no value to import.</Notice>
                )}
              </>
            );
          }}
        </Await>
      )}
    </div>
  );
}

function PlaceFiles(props: Props) {
  const { project, files } = props;
  // Several files without an environment in their names are rarely meant for the same one.
  const usual = files.length === 1 ? project.environments.find(({ production }) => !production)?.name : undefined;
  const loaded = useLoad(null, () => placeFiles(files, project.name, usual), { once: true });
  return <Await of={loaded}>{(places) => <ImportFiles {...props} places={places} />}</Await>;
}

export const importFiles = (props: Props): void => show(`Import into ${props.project.name}`, <PlaceFiles {...props} />, "wide");
