//! The services of a project whose replicas have stopped restarting with new values.

import type { HaltedRestarts } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import { dataOf, failureOf } from "../lib/knowledge.ts";
import { useLoad } from "../lib/load.ts";
import { projectLink } from "../lib/projects.ts";
import { Notice } from "../ui/basics.tsx";

/** A halt writes nothing, so neither an event nor the log's index tells of it. */
const POLL_MS = 30_000;

export function Restarts({ project }: { project: string }) {
  const loaded = useLoad(project, () => read<HaltedRestarts>("sys/restarts", { project }), { everyMs: POLL_MS });
  return (
    <>
      {dataOf(loaded)?.halted.map(({ service, environment, replicas }) => (
        <Notice key={`${environment}/${service}`} tone="bad">
          The restart of <strong>{service}</strong> in {environment} is halted, because a replica did not stay up with new values. Replicas
          without them: {replicas}. The replica's log has the error. Correct the change, or roll it back under{" "}
          <a href={projectLink(project, "activity")}>Activity</a>.
        </Notice>
      ))}
      {!!failureOf(loaded) && <p class="muted">The cluster has not said whether the restart of a service is halted.</p>}
    </>
  );
}
