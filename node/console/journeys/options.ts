//! The command line of the journeys.

import { join } from "node:path";
import { parseArgs } from "node:util";

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    // Serves `dist/` in front of the nodes, in place of the console that the program has in it.
    proxy: { type: "boolean", default: false },
    // Times loading, scrolling and filtering, in place of the journeys.
    measure: { type: "boolean", default: false },
    // Only the journeys of `make test-external`.
    daily: { type: "boolean", default: false },
    // A pattern that selects journeys by name.
    only: { type: "string", default: "" },
    nodes: { type: "string", default: "3" },
    // Seconds that a step may take.
    patience: { type: "string", default: "30" },
    // A folder that keeps a picture of every screen.
    screenshots: { type: "string" },
    // Rewrites the README's picture, in place of checking that it is current.
    "write-picture": { type: "boolean", default: false },
    // The first of the nodes' ports, if they are to be fixed.
    "base-port": { type: "string", default: "0" },
    // The server's program, without which the database journey is skipped.
    valkey: { type: "string", default: "" },
    // The tests' Python environment, which has nginx and knows where slapd is.
    venv: { type: "string", default: join(import.meta.dirname, "../../../target/venv") },
  },
});
if (positionals.length !== 1) throw new Error("Name the program conclave, as deploy/build/console says.");

export const options = {
  ...values,
  program: positionals[0] ?? "",
  basePort: Number(values["base-port"]),
  patienceMs: 1000 * Number(values.patience),
};
