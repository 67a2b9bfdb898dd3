//! The first page: the caller's projects.

import { useState } from "preact/hooks";
import { cutOff } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { manages, permanentEnvironments, type Project, projectLink } from "../lib/projects.ts";
import { me, refreshSession, visibleProjects } from "../lib/session.ts";
import { Await, Button, Card, Empty, Filter } from "../ui/basics.tsx";
import { EnvironmentBadge } from "../ui/environment.tsx";
import { Page } from "../ui/page.tsx";
import { adoptFolders, newProjects, versionedStores } from "./create.tsx";
import { FirstSteps } from "./first-steps.tsx";
import { Invitations, invite } from "./invitations.tsx";

const UNFILTERED_MAX = 12;

function Tile({ project }: { project: Project }) {
  const { name, description, role } = project;
  const environments = permanentEnvironments(project);
  const previewCount = project.environments.length - environments.length;
  return (
    <li class="card">
      <div class="spread">
        <h2>
          <a href={projectLink(name)}>{name}</a>
        </h2>
        {role !== "administrator" && <small>{role}</small>}
      </div>
      {description && <p class="muted">{description}</p>}
      <span class="badges">
        {environments.map((one) => (
          <EnvironmentBadge key={one.name} of={one} />
        ))}
      </span>
      <small>
        {counted(project.member_count, "member")} · {counted(project.service_count, "service")}
        {previewCount > 0 && ` · ${counted(previewCount, "preview")}`}
      </small>
    </li>
  );
}

function Tiles({ projects }: { projects: Project[] }) {
  const [filter, setFilter] = useState("");
  const found = projects.filter(({ name, description }) => `${name} ${description}`.toLowerCase().includes(filter.trim().toLowerCase()));
  if (projects.length === 0)
    return (
      <Card>
        <Empty icon="grid" title={me().isAdministrator ? "No projects yet" : "You are in no project yet"}>
          {me().isAdministrator
            ? "A project has the secrets of one application, its members and its services."
            : "Ask a maintainer of your team's project to add you."}
        </Empty>
      </Card>
    );
  return (
    <>
      {(projects.length > UNFILTERED_MAX || filter) && (
        <div class="spread">
          <Filter label="Filter the projects" value={filter} onChange={setFilter} />
        </div>
      )}
      {found.length === 0 && <Empty icon="search" title="No project matches" />}
      <ul class="projects">
        {found.map((project) => (
          <Tile key={project.name} project={project} />
        ))}
      </ul>
    </>
  );
}

async function load() {
  const listed = await visibleProjects();
  // The navigation and the dialogs go by the session.
  if (JSON.stringify(listed.projects) !== JSON.stringify(me().projects)) await refreshSession();
  return listed;
}

export function Home() {
  const loaded = useLoad("projects", load, POLLED);
  const mayCreate = me().isAdministrator && !cutOff.value;
  const mayInvite = me().projects.some(manages) && !cutOff.value;
  const actions = (
    <>
      {mayInvite && (
        <Button icon="people" onClick={() => invite()}>
          Invite people
        </Button>
      )}
      {mayCreate && versionedStores().length > 0 && (
        <Button icon="folder" onClick={adoptFolders}>
          Adopt folders
        </Button>
      )}
      {mayCreate && (
        <Button kind="primary" icon="plus" onClick={newProjects}>
          New project
        </Button>
      )}
    </>
  );
  return (
    <Page title="Projects" actions={actions}>
      <Await of={loaded}>
        {({ projects }) => (
          <>
            {mayCreate && <FirstSteps projects={projects} />}
            <Tiles projects={projects} />
            {(mayInvite || mayCreate) && <Invitations />}
          </>
        )}
      </Await>
    </Page>
  );
}
