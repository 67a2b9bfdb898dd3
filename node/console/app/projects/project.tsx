//! The page of a project, and its tabs.

import { cutOff } from "../lib/api.ts";
import { dataOf } from "../lib/knowledge.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { manages, projectLink } from "../lib/projects.ts";
import { rightsOn } from "../lib/rights.ts";
import { link } from "../lib/router.ts";
import { me, refreshSession } from "../lib/session.ts";
import { Requests } from "../requests/inbox.tsx";
import { Await, Badge, Button } from "../ui/basics.tsx";
import { Page, Redirect } from "../ui/page.tsx";
import { NotFound } from "../ui/section.tsx";
import { Activity } from "./activity.tsx";
import { loadProject, projectPath } from "./api.ts";
import { Grid } from "./grid.tsx";
import { invite } from "./invitations.tsx";
import { Members } from "./members.tsx";
import { Previews } from "./previews.tsx";
import { Restarts } from "./restarts.tsx";
import { addService, Services } from "./services.tsx";
import { Drift, Settings } from "./settings.tsx";
import { Syncs } from "./syncs.tsx";
import { Tokens } from "./tokens.tsx";

const TABS = [
  { name: "Secrets", slug: "", View: Grid },
  { name: "Activity", slug: "activity", View: Activity },
  { name: "Previews", slug: "previews", View: Previews },
  { name: "Members", slug: "members", View: Members },
  { name: "Services", slug: "services", View: Services },
  { name: "Tokens", slug: "tokens", View: Tokens },
  { name: "Syncs", slug: "syncs", View: Syncs },
  { name: "Requests", slug: "requests", View: Requests },
  { name: "Settings", slug: "settings", View: Settings },
];

async function loadIfAllowed(name: string) {
  const path = projectPath(name);
  if ((await rightsOn([path]))(path, "read")) return loadProject(name);
  // A colleague may have renamed it.
  if (me().projects.some((one) => one.name === name)) await refreshSession();
  return null;
}

export function ProjectPage({ name, below }: { name: string; below: string }) {
  const loaded = useLoad(name, () => loadIfAllowed(name), POLLED);
  const known = dataOf(loaded) ?? me().projects.find((one) => one.name === name);
  const tabs = TABS.filter(({ View }) => (View !== Settings && View !== Syncs) || !known || manages(known));
  const tab = tabs.find(({ slug }) => slug === below);
  const renamed = me().projects.find((one) => one.former_names.includes(name));
  if (renamed) return <Redirect to={projectLink(renamed.name, below)} />;
  if (!tab || dataOf(loaded) === null) return <NotFound />;
  const actions = known && manages(known) && !cutOff.value && (
    <>
      <Button icon="people" onClick={() => invite(name)}>
        Invite people
      </Button>
      <Button icon="terminal" onClick={() => addService(known)}>
        Add a service
      </Button>
    </>
  );
  return (
    <Page
      title={name}
      above={[{ name: "Projects", href: link("projects") }]}
      beside={known?.role && <Badge>{known.role}</Badge>}
      actions={actions}
      tabs={known ? tabs.map((one) => ({ name: one.name, href: projectLink(name, one.slug) })) : []}
      tab={tab.name}
    >
      <Await of={loaded}>
        {(project) =>
          project && (
            <>
              {manages(project) && <Drift project={project} />}
              {project.services.length > 0 && <Restarts project={project.name} />}
              <tab.View project={project} />
            </>
          )
        }
      </Await>
    </Page>
  );
}
