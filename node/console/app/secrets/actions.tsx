//! What can be done with a secret or a folder as a whole: move, copy, delete, label and share.

import { call, read, remove, write, writeAll } from "../lib/api.ts";
import { fromEnv, toEnv } from "../lib/fields.ts";
import { counted, duration } from "../lib/format.ts";
import { listFolder, type Metadata, parentOf, type Place, placeOf, readSecret, secretLink } from "../lib/kv.ts";
import { go } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { Copyable, Notice } from "../ui/basics.tsx";
import { confirmThen, prompt } from "../ui/dialog.tsx";

const withoutSlash = (path: string) => path.trim().replace(/\/$/, "");

export function transferTo(verb: "move" | "copy", from: string, to: string): Promise<number> {
  const isFolder = from.endsWith("/");
  return writeAll(
    `sys/secrets/${verb}/${withoutSlash(from)}`,
    { to: withoutSlash(to), recursive: isFolder, folder_only: isFolder },
    "written",
  );
}

export function transfer(verb: "move" | "copy", { path }: Place): void {
  const [word, done] = verb === "move" ? ["Move", "Moved"] : ["Copy", "Copied"];
  prompt(`${word} ${path}`, {
    inputs: { to: { label: "New path", value: path, hint: "Versions, authors and labels come along. Nothing is overwritten." } },
    verb: word,
    submit: async ({ to }) => {
      const count = await transferTo(verb, path, to);
      go(secretLink(withoutSlash(to) + (path.endsWith("/") ? "/" : "")));
      return `${done} ${counted(count, "secret")}`;
    },
  });
}

async function secretsIn(place: Place): Promise<Place[]> {
  if (!place.path.endsWith("/")) return [place];
  const found = [];
  for (const name of await listFolder(place)) found.push(await secretsIn(placeOf(place.path + name)));
  return found.flat();
}

export async function discard(place: Place): Promise<void> {
  const trash = me().may("sys/trash", "read") ? read<{ retention: number }>("sys/trash", { limit: 1 }) : null;
  const [secrets, seconds = null] = await Promise.all([secretsIn(place), trash?.then(({ retention }) => retention)]);
  const what = place.path.endsWith("/") ? `${counted(secrets.length, "secret")} in this folder` : "the secret";
  const undo =
    seconds === null
      ? "If the cluster has a trash, an operator can restore from there."
      : seconds > 0
        ? `The trash keeps them for ${duration(seconds)}.`
        : "The trash is off: this is final.";
  confirmThen(`Delete ${place.path}`, `This deletes ${what}, with all versions. ${undo}`, "Delete", async () => {
    for (const [done, secret] of secrets.entries()) {
      await remove(secret.api("metadata")).catch((error: Error) => {
        throw done === 0 ? error : new Error(`Stopped at ${secret.path}, after ${counted(done, "secret")}: ${error.message}`);
      });
    }
    go(secretLink(parentOf(place.path)));
    return `Deleted ${counted(secrets.length, "secret")}`;
  });
}

export function editLabels(place: Place, metadata: Metadata): void {
  const value = toEnv(new Map(Object.entries(metadata.custom_metadata ?? {})));
  prompt("Labels", {
    inputs: {
      labels: {
        label: "One name=value on each line",
        type: "lines",
        value,
        optional: true,
        hint: "The search finds them. They are not secret.",
      },
    },
    verb: "Save",
    submit: async ({ labels }) => {
      await write(place.api("metadata"), { custom_metadata: Object.fromEntries(fromEnv(labels)) });
      return "Saved the labels";
    },
  });
}

export function share(place: Place, version: number | undefined, names: string[]): void {
  const choices = names.map((name, at): [string, string] => [String(at), name]);
  prompt("Share once", {
    text: "The link opens once, without a login, and then never again.",
    inputs: {
      field: { label: "What", options: [["", "All fields"], ...choices] },
      ttl: {
        label: "Unopened, it ends after",
        value: "24h",
        options: [
          ["10m", "10 minutes"],
          ["1h", "1 hour"],
          ["24h", "1 day"],
          ["168h", "7 days"],
        ],
      },
    },
    verb: "Create link",
    submit: async ({ field, ttl }) => {
      const chosen = [...(await readSecret(place, version)).fields].filter(([name]) => field === "" || name === names[Number(field)]);
      const answer = await call("POST", "sys/wrapping/wrap", { body: Object.fromEntries(chosen), headers: { "X-Vault-Wrap-TTL": ttl } });
      return (
        <>
          <Copyable name="link" text={`${location.origin}/ui/shared#${answer.wrap_info.token}`} />
          <Notice>Anybody who has the link can open it. If it does not work for the receiver, replace the secret.</Notice>
        </>
      );
    },
  });
}
