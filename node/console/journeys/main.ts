//! Runs the journeys one after another, on one cluster of three nodes. A failure does not hide the later ones' results.

import { ACTIONS } from "./actions.ts";
import { ACTIVITY } from "./activity.ts";
import { BAD_INPUT } from "./bad-input.ts";
import { endJourney, type Journey, startBrowser, stopBrowser } from "./browser.ts";
import { startCluster } from "./cluster.ts";
import { COLLEAGUES, SAME_KEY } from "./colleagues.ts";
import { DRAFTS } from "./drafts.ts";
import { EDGES } from "./edges.ts";
import { ENTRY } from "./entry.ts";
import { GRID } from "./grid.ts";
import { GUARDED_KEYS } from "./guarded-keys.ts";
import { HISTORY } from "./history.ts";
import { KEYBOARD } from "./keyboard.ts";
import { KEYS } from "./keys.ts";
import { KNOWING } from "./knowing.ts";
import { LEAD } from "./lead.ts";
import { LISTS } from "./lists.ts";
import { LOST_ANSWERS } from "./lost-answers.ts";
import { MEASUREMENTS } from "./measure.ts";
import { NARROW_TOKENS } from "./narrow-tokens.ts";
import { OPERATING } from "./operating.ts";
import { options } from "./options.ts";
import { OUTAGES } from "./outages.ts";
import { PEOPLE } from "./people.ts";
import { PICTURE } from "./picture.ts";
import { PROJECTS } from "./projects.ts";
import { REAL_SERVERS } from "./real-servers.ts";
import { REFERENCES } from "./references.ts";
import { REQUESTS } from "./requests.ts";
import { REVIEWS } from "./reviews.ts";
import { RIGHTS } from "./rights.ts";
import { SECOND_WEEK } from "./second-week.ts";
import { SECRETS } from "./secrets.ts";
import { seed } from "./seed.ts";
import { SYNCS } from "./syncs.ts";
import { VALUES } from "./values.ts";

const WHEN_THINGS_GO_WRONG = [...DRAFTS, ...KNOWING, ...REVIEWS, ...KEYBOARD, ...OUTAGES];
const ADMINISTRATION = [...LISTS, ...ACTIONS, ...REAL_SERVERS];
const FOR_PROGRAMS = [...GUARDED_KEYS, ...NARROW_TOKENS, ...SYNCS];
const all: Journey[] = options.measure
  ? MEASUREMENTS
  : [
      ...ENTRY,
      ...SECRETS,
      ...BAD_INPUT,
      ...EDGES,
      ...VALUES,
      ...HISTORY,
      ...PEOPLE,
      ...RIGHTS,
      ...REFERENCES,
      ...REQUESTS,
      ...PROJECTS,
      ...KEYS,
      ...SAME_KEY,
      ...COLLEAGUES,
      ...GRID,
      ...PICTURE,
      ...ACTIVITY,
      ...SECOND_WEEK,
      ...LEAD,
      ...FOR_PROGRAMS,
      ...LOST_ANSWERS,
      ...WHEN_THINGS_GO_WRONG,
      ...ADMINISTRATION,
      ...OPERATING,
    ];
const leftOut = options.daily
  ? [
      ...ADMINISTRATION,
      ...WHEN_THINGS_GO_WRONG,
      ...COLLEAGUES,
      ...EDGES,
      ...VALUES,
      ...RIGHTS,
      ...SECOND_WEEK,
      ...LEAD,
      ...FOR_PROGRAMS,
      ...OPERATING,
    ]
  : [];
const journeys = all.filter((one) => !leftOut.includes(one) && new RegExp(options.only).test(one[0]));
if (journeys.length === 0) throw new Error(`No journey has ${options.only} in its name.`);

await Promise.all([startBrowser(), startCluster().then(seed)]);
let failures = 0;
for (const [name, run] of journeys) {
  const began = performance.now();
  const errors: unknown[] = [];
  await run().catch((error: unknown) => errors.push(error));
  await endJourney(errors.length > 0).catch((error: unknown) => errors.push(error));
  console.log(
    `${errors.length > 0 ? "FAILED" : "ok"}: ${name} (${((performance.now() - began) / 1000).toFixed(1)} s)`,
    ...errors.map((error) => (error instanceof Error ? error.stack : error)),
  );
  failures += Number(errors.length > 0);
}
await stopBrowser();
console.log(`${journeys.length - failures} journeys passed, ${failures} failed`);
process.exit(failures > 0 ? 1 : 0);
