//! The name of an environment. Production has a colour and a sign of its own, wherever it appears.

import type { ProjectEnvironment } from "../lib/api-types.ts";
import { Icon } from "./icon.tsx";

export function EnvironmentBadge({ of }: { of: Pick<ProjectEnvironment, "name" | "production"> }) {
  if (!of.production) return <span class="badge environment plain">{of.name}</span>;
  return (
    <span class="badge environment production" title="Production">
      <Icon name="shield" />
      {of.name}
      <span class="unseen"> (production)</span>
    </span>
  );
}
