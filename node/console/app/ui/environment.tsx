//! The name of an environment. Production has a colour and a sign of its own, wherever it appears.

import type { ProjectEnvironment } from "../lib/api-types.ts";
import type { With } from "../lib/derived.ts";
import { relative } from "../lib/format.ts";
import { Icon } from "./icon.tsx";

export function EnvironmentBadge({ of }: { of: With<Partial<ProjectEnvironment>, "name" | "production"> }) {
  if (of.preview)
    return (
      <span class="badge environment plain" title={`Preview of ${of.preview.parent}, expires ${relative(of.preview.expire_time)}`}>
        <Icon name="clock" />
        {of.name}
        <span class="unseen"> (preview)</span>
      </span>
    );
  if (!of.production) return <span class="badge environment plain">{of.name}</span>;
  return (
    <span class="badge environment production" title="Production">
      <Icon name="shield" />
      {of.name}
      <span class="unseen"> (production)</span>
    </span>
  );
}
