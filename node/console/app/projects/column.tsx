//! The menu of an environment's column: showing all its values, and downloading them. Each secret is read once for that.

import { useState } from "preact/hooks";
import { outcomeOf } from "../history/part.tsx";
import { envWarnings, type Fields, toEnv, toJson } from "../lib/fields.ts";
import { counted } from "../lib/format.ts";
import { stringify } from "../lib/json.ts";
import { readSecret } from "../lib/kv.ts";
import type { Project } from "../lib/projects.ts";
import { download } from "../lib/transfer.ts";
import { Menu, Notice } from "../ui/basics.tsx";
import { DialogForm, show } from "../ui/dialog.tsx";
import { optionsOf } from "../ui/form.tsx";
import type { Held } from "./keys.ts";
import { PickSome } from "./parts.tsx";
import type { Revealed } from "./revealed.ts";

/** `column` has the environment's secrets that are loaded, and `isWhole` says that there are no more. */
type Props = { project: Project; environment: string; column: Held[]; isWhole: boolean };

const isReadable = ({ mayRead, keys }: Held) => mayRead && !!keys?.size;

/** Reads the keys of several secrets as programs get them. Only a project file says which secret wins, so a conflict is an error. */
async function readAll(secrets: Held[]): Promise<Fields> {
  const all: Fields = new Map();
  for (const { fields } of await Promise.all(secrets.map(({ place }) => readSecret(place)))) {
    for (const [name, value] of fields) {
      const earlier = all.get(name);
      if (earlier !== undefined && stringify(earlier) !== stringify(value))
        throw new Error(`Two of these secrets have different values for ${name}. Download them one by one.`);
      all.set(name, value);
    }
  }
  return all;
}

function Download({ project, environment, column, isWhole }: Props) {
  const nameOf = ({ place }: Held) => place.name.slice(project.name.length + 1);
  const readable = column.filter(isReadable);
  const unreadable = column.filter((held) => !isReadable(held) && held.keys?.size !== 0).map(nameOf);
  const [chosen, choose] = useState(readable.map(nameOf));

  const submit = async ({ format }: { format: string }) => {
    if (chosen.length === 0) throw new Error("Choose at least one secret.");
    const fields = await readAll(readable.filter((held) => chosen.includes(nameOf(held))));
    const isJson = format === "JSON";
    // With any other type, browsers add an extension to the name.
    const content = new Blob([isJson ? `${toJson(fields)}\n` : toEnv(fields)], { type: "application/octet-stream" });
    download(`${project.name}.${environment}.${isJson ? "json" : "env"}`, content);
    return outcomeOf(`Downloaded ${counted(fields.size, "key")}`, isJson ? [] : envWarnings(fields));
  };

  const hint = "To get exactly what Docker, Compose or a shell reads, use a command such as: conclave env -for=docker";
  return (
    <DialogForm verb="Download" inputs={{ format: { label: "Format", options: optionsOf([".env", "JSON"]), hint } }} submit={submit}>
      <p>The file has the values in plain text, with references expanded. Keep it out of git.</p>
      {unreadable.length > 0 && <Notice tone="warn">Left out, because you cannot read them here: {unreadable.join(", ")}</Notice>}
      {!isWhole && (
        <Notice tone="warn">The project has more secrets than the table shows. To include them, first press “Show more”.</Notice>
      )}
      {readable.length > 1 && <PickSome label="Secrets" names={readable.map(nameOf)} chosen={chosen} choose={choose} />}
    </DialogForm>
  );
}

export function ColumnMenu({ revealed, ...props }: Props & { revealed: Revealed }) {
  const { environment, column } = props;
  const readable = column.filter(isReadable);
  if (readable.length === 0) return null;

  const showAll = () =>
    Promise.all(
      readable.map(async (held) => {
        const { fields } = await readSecret(held.place);
        revealed.update(held, () => fields);
      }),
    );
  const hideAll = () => readable.forEach((held) => revealed.update(held, () => new Map()));
  const items = [
    { name: "Show all values", run: showAll },
    { name: "Hide all values", run: hideAll },
    { name: "Download…", run: () => show(`Download ${environment}`, <Download {...props} />) },
  ];
  return <Menu label={`More for the environment ${environment}`} items={items} />;
}
