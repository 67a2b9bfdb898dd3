//! The dry run of a change of a project's settings, members or previews, as a review shows it.

import { call } from "../lib/api.ts";
import { planOf } from "../ui/reviewed.tsx";

/** A leader of release 0.6.0 knows no dry run of members or previews. Without this header, it would make the change. */
const headers = { "X-Conclave-Refuse": "unknown-fields" };

export async function trial<T extends object>(path: string, body: object) {
  const answer = await call<T>("POST", path, { body: { ...body, dry_run: true }, headers });
  return { data: answer.data, ...planOf([answer]) };
}
