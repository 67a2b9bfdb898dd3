//! The page of a project, and its tabs.

import { cutOff } from "../lib/api.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { manages, projectLink } from "../lib/projects.ts";
import { rightsOn } from "../lib/rights.ts";
import { link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { Requests } from "../requests/inbox.tsx";
import { Await, Badge, Button } from "../ui/basics.tsx";
import { Page } from "../ui/page.tsx";
import { NotFound } from "../ui/section.tsx";
import { loadProject, projectPath } from "./api.ts";
import { Grid } from "./grid.tsx";
import { invite } from "./invitations.tsx";
import { Members } from "./members.tsx";
import { addService, Services } from "./services.tsx";
import { Drift, Settings } from "./settings.tsx";

const TABS = [
  { name: "Secrets", slug: "", View: Grid },
  { name: "Members", slug: "members", View: Members },
  { name: "Services", slug: "services", View: Services },
  { name: "Requests", slug: "requests", View: Requests },
  { name: "Settings", slug: "settings", View: Settings },
];

export function ProjectPage({ name, below }: { name: string; below: string }) {
  const path = projectPath(name);
  const loaded = useLoad(name, async () => ((await rightsOn([path]))(path, "read") ? loadProject(name) : null), POLLED);
  const known = loaded.data ?? me().projects.find((one) => one.name === name);
  const tabs = TABS.filter(({ View }) => View !== Settings || !known || manages(known));
  const tab = tabs.find(({ slug }) => slug === below);
  if (!tab || loaded.data === null) return <NotFound />;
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
              <tab.View project={project} />
            </>
          )
        }
      </Await>
    </Page>
  );
}
