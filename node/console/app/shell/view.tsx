//! From an address to its view.

import { Account } from "../access/account.tsx";
import { Policy } from "../access/policy.tsx";
import { Reach } from "../access/reach.tsx";
import { ACCESS } from "../access/section.tsx";
import { CLUSTER } from "../cluster/section.tsx";
import { CREDENTIALS } from "../credentials/section.tsx";
import { Explorer } from "../explorer/explorer.tsx";
import { FindHistory, History } from "../history/history.tsx";
import { findPlace, secretLink } from "../lib/kv.ts";
import { link, type Route } from "../lib/router.ts";
import { Home } from "../projects/home.tsx";
import { ProjectPage } from "../projects/project.tsx";
import { Inbox } from "../requests/inbox.tsx";
import { RequestPage } from "../requests/request.tsx";
import { Compare } from "../secrets/compare.tsx";
import { Folder, NewSecret, Stores } from "../secrets/folder.tsx";
import { Secret } from "../secrets/secret.tsx";
import { Trash } from "../secrets/trash.tsx";
import { TeamPage, Teams } from "../teams/teams.tsx";
import { Redirect } from "../ui/page.tsx";
import { NotFound, SectionPage } from "../ui/section.tsx";
import { secretsHome, usesProjects } from "./places.ts";

export function View({ route: { path, query } }: { route: Route }) {
  const [, first = "", below = ""] = /^([^/]*)\/?([^]*)/.exec(path) ?? [];
  const place = findPlace(below);
  if (first === "") return <Redirect to={usesProjects() ? link("projects") : secretsHome()} />;
  if (first === "projects") {
    const [project, ...tab] = below.split("/").filter(Boolean);
    return project ? <ProjectPage name={project} below={tab.join("/")} /> : <Home />;
  }
  if (first === "requests") return below ? <RequestPage id={below} /> : <Inbox />;
  if (first === "teams") return below ? <TeamPage name={below} /> : <Teams />;
  if (first === "account") return <Account />;
  if (first === "secrets" && below === "") return <Stores />;
  if (first === "secrets" && place) return below.endsWith("/") ? <Folder place={place} /> : <Secret place={place} query={query} />;
  if (first === "secrets" && findPlace(`${below}/`)) return <Redirect to={secretLink(`${below}/`)} />;
  if (first === "new" && place && below.endsWith("/")) return <NewSecret place={place} />;
  if (first === "compare") return <Compare query={query} />;
  if (first === "trash") return <Trash />;
  if (first === "history") return below ? <History path={below} query={query} /> : <FindHistory />;
  if (first === "api") return <Explorer query={query} />;
  const [, kind, name] = (first === "access" && /^(of|policies)\/([^]+)/.exec(below)) || [];
  if (name) return kind === "of" ? <Reach name={name} /> : <Policy name={name} />;
  const section = [ACCESS, CREDENTIALS, CLUSTER].find((one) => one.name.toLowerCase() === first);
  return section ? <SectionPage section={section} below={below} query={query} /> : <NotFound />;
}
