//! New projects, and projects made of folders that exist. Both take several at once.

import { useState } from "preact/hooks";
import { messageOf } from "../lib/advice.ts";
import { hasReason, isHarm } from "../lib/errors.ts";
import { counted, items } from "../lib/format.ts";
import { currentIntention } from "../lib/intention.ts";
import { listFolder, placeOf, stores } from "../lib/kv.ts";
import { changed } from "../lib/live.ts";
import { useLoad } from "../lib/load.ts";
import { notify } from "../lib/notices.ts";
import { projectLink } from "../lib/projects.ts";
import { go } from "../lib/router.ts";
import { me, refreshSession } from "../lib/session.ts";
import { Await, Choice, Empty, Warnings } from "../ui/basics.tsx";
import { DialogForm, prompt, show } from "../ui/dialog.tsx";
import { EnvironmentBadge } from "../ui/environment.tsx";
import { type Input, optionsOf } from "../ui/form.tsx";
import { Table } from "../ui/table.tsx";
import { type Details, post, projectPath } from "./api.ts";
import { PickSome } from "./parts.tsx";

const AT_ONCE_MAX = 50;
const DEFAULT_STORE = "secret/";

export const versionedStores = (): string[] => stores().flatMap(({ path, options }) => (options?.version === "2" ? path : []));

async function writeEach(names: string[], body: Record<string, unknown>) {
  if (names.length === 0 || names.length > AT_ONCE_MAX) throw new Error(`Name at least one project, and at most ${AT_ONCE_MAX}.`);
  const answers = [];
  for (const [at, name] of names.entries()) {
    try {
      answers.push(await post<Details>(projectPath(name), body));
    } catch (error) {
      if (at > 0 && !body.dry_run) notify([`Already created: ${names.slice(0, at).join(", ")}.`]);
      // The error keeps its type, by which the form knows a harm or a lost answer.
      if (names.length > 1 && hasReason(error, "invalid") && !isHarm(error))
        throw new Error(`${name}: ${messageOf(error)}`, { cause: error });
      throw error;
    }
  }
  return answers;
}

async function make(verb: string, names: string[], body: Record<string, unknown>) {
  const answers = await writeEach(names, body).finally(() => changed.set(null));
  await refreshSession();
  if (answers.length === 1) go(projectLink(answers[0]?.data.name ?? ""));
  return `${verb} ${counted(answers.length, "project")}`;
}

export function newProjects(): void {
  const mounts = versionedStores();
  const inputs: Record<string, Input> = {
    names: {
      label: "Names",
      placeholder: "orders, billing, web",
      hint: "One project for each application. You can name several, with commas.",
    },
    environments: {
      label: "Environments",
      value: "dev, staging, prod",
      hint: "Developers see no values of production: every environment without a test name, such as dev, qa or staging.",
    },
  };
  if (mounts.some((path) => path !== DEFAULT_STORE))
    inputs.mount = { label: "Store", options: optionsOf(mounts), value: mounts.find((path) => path === DEFAULT_STORE) };
  prompt("New projects", {
    inputs,
    verb: "Create",
    submit: async ({ names = "", environments = "", mount }) => {
      const body = { mode: "create", environments: items(environments), mount };
      // So that a typo in the last name does not leave half of them made. After a lost answer, the dry run would find the new project.
      const all = [...new Set(items(names))];
      if (!all.some((name) => currentIntention()?.isRepeating(projectPath(name)))) await writeEach(all, { ...body, dry_run: true });
      return make("Created", all, body);
    },
  });
}

function Folders({ mount, names }: { mount: string; names: string[] }) {
  const [chosen, choose] = useState<string[]>([]);
  const body = { mode: "adopt", mount };
  const preview = useLoad(chosen, async () => (chosen.length > 0 ? writeEach(chosen, { ...body, dry_run: true }) : []), { once: true });
  const environments = ({ data }: { data: Details }) => (
    <span class="badges">
      {data.environments.map((one) => (
        <EnvironmentBadge key={one.name} of={one} />
      ))}
    </span>
  );
  if (names.length === 0) return <Empty icon="folder" title={`${mount} has no folder that is not a project yet`} />;
  return (
    <DialogForm verb="Adopt" submit={() => make("Adopted", chosen, body)}>
      <p>A folder becomes a project, and the folders in it become environments. No secret moves, and existing access stays.</p>
      <PickSome label={`Folders in ${mount}`} names={names} chosen={chosen} choose={choose} />
      <Await of={preview}>
        {(answers) => (
          <>
            <Table
              rows={answers}
              columns={[
                ["Project", ({ data }) => data.name],
                ["Environments", environments],
              ]}
            />
            <Warnings texts={[...new Set(answers.flatMap(({ warnings }) => warnings ?? []))]} />
          </>
        )}
      </Await>
    </DialogForm>
  );
}

function Adopt() {
  const mounts = versionedStores();
  const [mount, setMount] = useState(mounts.includes(DEFAULT_STORE) ? DEFAULT_STORE : (mounts[0] ?? ""));
  const load = async () => {
    const folders = (await listFolder(placeOf(mount))).flatMap((name) => (name.endsWith("/") ? name.slice(0, -1) : []));
    return folders.filter((name) => !me().projects.some((project) => project.name === name));
  };
  return (
    <div class="form">
      {mounts.length > 1 && <Choice label="Store" options={mounts} value={mount} onChange={setMount} />}
      <Await of={useLoad(mount, load, { once: true })}>{(names) => <Folders key={mount} mount={mount} names={names} />}</Await>
    </div>
  );
}

export const adoptFolders = (): void => show("Adopt folders", <Adopt />, "wide");
