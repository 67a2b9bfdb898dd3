//! The dry run of a change of a project's settings, members or previews, as a review shows it.

import { planOf } from "../ui/reviewed.tsx";
import { postExactly } from "./api.ts";

export async function trial<T extends object>(path: string, body: object) {
  const answer = await postExactly<T>(path, { ...body, dry_run: true });
  return { data: answer.data, ...planOf([answer]) };
}
