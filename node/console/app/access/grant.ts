//! Writes the rules for a secret or a folder. They need `data/` and `metadata/`, which people forget.

import type { SecretUsage } from "../lib/api-types.ts";
import { ask } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { parentOf, type Place, placeOf, stores } from "../lib/kv.ts";
import { ifAllowed } from "../lib/rights.ts";
import { prompt } from "../ui/dialog.tsx";

/** What the new rules reach, in words. `isUseful`: that is at least one secret. */
export type Reach = { text: string; isUseful: boolean };

const rule = (path: string, granted: string[]) =>
  `path ${JSON.stringify(path)} {\n  capabilities = ${JSON.stringify(granted).replaceAll(",", ", ")}\n}\n`;

/** No rule spells out the names that a `+` stands for. So the folders from there down must be listed to find the way. */
function foldersOnTheWay(path: string): string[] {
  return path.split("/").includes("+") ? [...foldersOnTheWay(parentOf(path)), parentOf(path)] : [];
}

function rulesFor(place: Place, writes: boolean): string {
  const data = writes ? ["read", "create", "update", "patch", "delete"] : ["read"];
  const versioned = {
    data,
    metadata: ["list", "read"],
    "detailed-metadata": ["list"],
    subkeys: ["read"],
    ...(writes && { delete: ["update"], undelete: ["update"] }),
  };
  const endpoints = Object.entries(place.isVersioned ? versioned : { data: ["list", ...data] });
  const ends = place.path.endsWith("/") ? ["*"] : ["", "/*"];
  return [
    ...ends.flatMap((end) => endpoints.map(([endpoint, granted]) => rule(place.api(endpoint) + end, granted))),
    ...foldersOnTheWay(place.path).map((folder) => rule(placeOf(folder).api("metadata"), ["list"])),
  ].join("");
}

async function reachOf({ path }: Place): Promise<Reach> {
  const [way, parts] = [foldersOnTheWay(path), path.split("/")];
  const report = () => ask<SecretUsage>("sys/secrets/report", "secrets", { path: way[0] ?? path });
  const found = path.includes("{{") ? null : await ifAllowed("sys/secrets/report", "read", report);
  const fits = (names: string[]) => names.length >= parts.length && parts.every((part, at) => ["", "+", names[at]].includes(part));
  const count = found?.rows.filter((row) => fits(row.path.split("/"))).length ?? 0;
  const reached = found
    ? `${found.total > found.rows.length ? "at least " : ""}${counted(count, "secret")} that you may see`
    : "an unknown number of secrets";
  const listed = way.length > 0 ? ` To browse to them, the policy also allows listing the names in ${way.join(" and ")}.` : "";
  return { text: `The rules for ${path} reach ${reached}.${listed}`, isUseful: count > 0 };
}

export function askForRules(add: (rules: string, reach: Reach) => void): void {
  prompt("Grant access to secrets", {
    inputs: {
      path: {
        label: "Secret or folder",
        value: stores()[0]?.path,
        hint: "The secret at this path and all below it; with a slash at the end, only those below. A + stands for any name: secret/+/dev/",
      },
      level: {
        label: "They may",
        options: [
          ["read", "list and read"],
          ["write", "list, read, write, delete and undelete"],
        ],
      },
    },
    verb: "Add the rules",
    submit: async ({ path, level }) => {
      const typed = path.trim().replace(/\/\*$/, "/");
      if (typed.includes("*")) throw new Error("Write + for any one name. Everything in a folder is granted without a *.");
      const place = placeOf(stores().some((store) => store.path === `${typed}/`) ? `${typed}/` : typed);
      add(rulesFor(place, level === "write"), await reachOf(place));
    },
  });
}
