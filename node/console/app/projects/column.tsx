//! The menu of an environment's column: showing all its values, and downloading them. Each takes one request.

import { useState } from "preact/hooks";
import type { ResolvedSecret } from "../lib/api-types.ts";
import { type Fields, toJson, withoutGuarded } from "../lib/fields.ts";
import { counted } from "../lib/format.ts";
import { writeEnv } from "../lib/key-files.ts";
import { notify } from "../lib/notices.ts";
import type { Project } from "../lib/projects.ts";
import { download } from "../lib/transfer.ts";
import { Menu, Notice } from "../ui/basics.tsx";
import { DialogForm, show } from "../ui/dialog.tsx";
import { optionsOf } from "../ui/form.tsx";
import { resolve } from "./api.ts";
import type { Held } from "./keys.ts";
import { PickSome } from "./parts.tsx";
import type { Revealed } from "./revealed.ts";

/** `column` has the environment's secrets that are loaded, and `isWhole` says that there are no more. */
type Props = { project: Project; environment: string; column: Held[]; isWhole: boolean };

const isReadable = ({ mayRead, keys }: Held) => mayRead && !!keys?.size;

const fieldsOf = (secret: ResolvedSecret | undefined): Fields => new Map(Object.entries(secret?.values ?? {}));
/** The names by which the server knows secrets of an environment. */
const namesOf = (project: Project, secrets: Held[]) =>
  secrets.map(({ place, environment }) => place.name.slice(`${project.name}/${environment.name}/`.length) || ".");

/** Reads the keys as programs get them. Only a project file says which of several secrets wins, so a key in two of them is an error. */
async function readAll(project: Project, environment: string, only: Held[] | undefined) {
  const { secrets, duplicates: [duplicate] = [] } = await resolve("values", project, environment, only && namesOf(project, only));
  if (duplicate !== undefined) throw new Error(`The key ${duplicate} is in two of these secrets. Download them one by one.`);
  const sealed = secrets.find(({ encrypted }) => encrypted);
  if (sealed) throw new Error(`A client has encrypted ${sealed.path}. To decrypt it: conclave env -for=dotenv`);
  const guarded = secrets.flatMap((secret) => secret.guarded ?? []);
  return withoutGuarded(new Map(secrets.flatMap((secret) => [...fieldsOf(secret)])), guarded);
}

function Download({ project, environment, column, isWhole }: Props) {
  const nameOf = ({ place }: Held) => place.name.slice(project.name.length + 1);
  const readable = column.filter(isReadable);
  const unreadable = column.filter((held) => !isReadable(held) && held.keys?.size !== 0).map(nameOf);
  const [chosen, choose] = useState(readable.map(nameOf));
  const isAll = unreadable.length === 0 && chosen.length === readable.length;

  const submit = async ({ format }: { format: string }) => {
    if (chosen.length === 0) throw new Error("Choose at least one secret.");
    const { fields, warnings: leftOut } = await readAll(
      project,
      environment,
      isAll ? undefined : readable.filter((held) => chosen.includes(nameOf(held))),
    );
    const isJson = format === "JSON";
    const { text, warnings } = isJson ? { text: `${toJson(fields)}\n`, warnings: [] } : await writeEnv(fields);
    // With any other type, browsers add an extension to the name.
    const content = new Blob([text], { type: "application/octet-stream" });
    download(`${project.name}.${environment}.${isJson ? "json" : "env"}`, content);
    notify([...warnings, ...leftOut]);
    return `Downloaded ${counted(fields.size, "key")}`;
  };

  const hint = "To get exactly what Docker, Compose or a shell reads, use a command such as: conclave env -for=docker";
  return (
    <DialogForm verb="Download" inputs={{ format: { label: "Format", options: optionsOf([".env", "JSON"]), hint } }} submit={submit}>
      <p>The file has the values in plain text, with references expanded. Keep it out of git.</p>
      {unreadable.length > 0 && <Notice tone="warn">Left out, because you cannot read them here: {unreadable.join(", ")}</Notice>}
      {!isWhole && !isAll && (
        <Notice tone="warn">The project has more secrets than the table shows. To include them, first press “Show more”.</Notice>
      )}
      {readable.length > 1 && <PickSome label="Secrets" names={readable.map(nameOf)} chosen={chosen} choose={choose} />}
    </DialogForm>
  );
}

export function ColumnMenu({ revealed, ...props }: Props & { revealed: Revealed }) {
  const { project, environment, column } = props;
  const readable = column.filter(isReadable);
  if (readable.length === 0) return null;

  const showAll = async () => {
    const { secrets } = await resolve("values", project, environment, namesOf(project, readable));
    readable.forEach((held, at) => revealed.update(held, () => fieldsOf(secrets[at])));
  };
  const hideAll = () => readable.forEach((held) => revealed.update(held, () => new Map()));
  const items = [
    { name: "Show all values", run: showAll },
    { name: "Hide all values", run: hideAll },
    { name: "Download…", run: () => show(`Download ${environment}`, <Download {...props} />) },
  ];
  return <Menu label={`More for the environment ${environment}`} items={items} />;
}
