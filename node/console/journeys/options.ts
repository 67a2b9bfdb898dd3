//! The command line of the journeys.

import { parseArgs } from "node:util";

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    // Serves `dist/` in front of the nodes, in place of the console that the program has in it.
    proxy: { type: "boolean", default: false },
    measure: { type: "boolean", default: false },
    daily: { type: "boolean", default: false },
    only: { type: "string", default: "" },
    nodes: { type: "string", default: "3" },
    // Seconds that a step may take.
    patience: { type: "string", default: "30" },
    screenshots: { type: "string" },
    // Rewrites the README's picture, in place of checking that it is current.
    "write-picture": { type: "boolean", default: false },
    "base-port": { type: "string", default: "0" },
    valkey: { type: "string", default: "" },
  },
});
if (positionals.length !== 1) throw new Error("Name the program conclave, as deploy/build/console says.");

export const options = {
  ...values,
  program: positionals[0] ?? "",
  basePort: Number(values["base-port"]),
  patienceMs: 1000 * Number(values.patience),
};
