//! Enabling an engine or a login method, for the views that are empty without one.

import { write } from "../lib/api.ts";
import { me, refreshSession } from "../lib/session.ts";
import { Button } from "./basics.tsx";
import { prompt } from "./dialog.tsx";

type Props = { type: string; path: string; name: string; table?: "mounts" | "auth" };

export function Enable({ type, path, name, table = "mounts" }: Props) {
  if (!me().may(`sys/${table}/*`, table === "auth" ? "sudo" : "update")) return null;
  const open = () =>
    prompt(name, {
      inputs: { path: { label: "Path", value: path, hint: "The prefix of all its API paths, also in policies." } },
      verb: "Enable",
      submit: async (values) => {
        await write(`sys/${table}/${values.path.trim().replace(/\/$/, "")}`, { type });
        await refreshSession();
        return `Enabled ${values.path}`;
      },
    });
  return (
    <Button icon="plus" onClick={open}>
      {name}
    </Button>
  );
}
