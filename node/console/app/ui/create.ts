//! For the forms named “New …”, whose endpoints would also replace what exists.

import { call } from "../lib/api.ts";
import { currentIntention } from "../lib/intention.ts";
import { listIfAllowed, readIfAllowed, rightsOn } from "../lib/rights.ts";

/** Writes `name` in `folder`, unless it is there, and returns the server's warnings. A caller who cannot find that out is asked. */
export async function create(folder: string, name: string, body: object, headers: Record<string, string> = {}): Promise<string[]> {
  const path = `${folder}/${name}`;
  const send = async () => (await call("POST", path, { body, headers })).warnings ?? [];
  // The name may be taken by the very attempt whose answer was lost.
  if (currentIntention()?.isRepeating(path)) return send();

  const may = await rightsOn([path]);
  // Some engines keep names in lower case.
  const isTaken = may(path, "read")
    ? !!(await readIfAllowed(path))
    : (await listIfAllowed(folder))?.some((one) => one === name || one === name.toLowerCase());
  if (isTaken) throw new Error(`${name} exists already. Choose another name.`);
  if (isTaken === undefined && may(path, "update") && !confirm(`You may not see whether ${name} exists. Replace it if it does?`))
    throw new Error("Nothing was written.");
  return send();
}
