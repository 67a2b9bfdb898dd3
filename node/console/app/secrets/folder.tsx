//! The stores of secrets, and a folder in one of them.

import { useMemo, useState } from "preact/hooks";
import { cutOff } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { type ReadKeys } from "../lib/key-files.ts";
import { dataOf } from "../lib/knowledge.ts";
import { listIfPossible, namedByRules, nameOf, parentOf, type Place, secretLink, stores } from "../lib/kv.ts";
import { useLoad, useRights } from "../lib/load.ts";
import { go, link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { proposalTarget } from "../requests/ask.ts";
import { Await, Badge, Button, Card, Empty, Filter, Menu } from "../ui/basics.tsx";
import { Form } from "../ui/form.tsx";
import { Icon } from "../ui/icon.tsx";
import { Enable } from "../ui/mounts.tsx";
import { type Link, Page } from "../ui/page.tsx";
import { discard, transfer } from "./actions.tsx";
import { handed, Import } from "./drop.tsx";
import { Editor } from "./editor.tsx";
import { EnvironmentBand, isOnRequest } from "./environment.tsx";
import { Names } from "./names.tsx";

/** The last part of a path, and the links to the folders above it. */
export function headOf({ path, mount }: Place): { title: string; above: Link[] } {
  const titleOf = (one: string) => (one === mount ? one : nameOf(one)).replace(/\/$/, "");
  const above = [];
  for (let folder = parentOf(path); folder.length >= mount.length; folder = parentOf(folder)) {
    above.unshift({ name: titleOf(folder), href: secretLink(folder) });
  }
  return { title: titleOf(path), above: [{ name: "Secrets", href: secretLink("") }, ...above] };
}

export function Stores() {
  const rows = stores().map(({ path, description, options }) => (
    <li key={path}>
      <a href={secretLink(path)} class="folder">
        <Icon name="lock" />
        <span class="name">{path}</span>
        <span class="by">{description}</span>
        <Badge>{options?.version === "2" ? "with versions" : "no versions"}</Badge>
      </a>
    </li>
  ));
  return (
    <Page title="Secrets" actions={<Enable type="kv-v2" path="secret" name="New store" />}>
      <Card>
        {rows.length > 0 ? (
          <ul class="names">{rows}</ul>
        ) : (
          <Empty icon="lock" title="No store of secrets yet">
            {me().isAdministrator ? (
              <>
                <a href={link("")}>A new project</a> makes one for you. Or choose “New store”.
              </>
            ) : (
              "You have no access to secrets yet. A maintainer can add you to their project."
            )}
          </Empty>
        )}
      </Card>
    </Page>
  );
}

export function NewSecret({ place }: { place: Place }) {
  const { title, above } = headOf(place);
  return (
    <Page title="New secret" above={[...above, { name: title, href: secretLink(place.path) }]}>
      <EnvironmentBand path={place.path} />
      <Editor
        place={place}
        proposes={!!proposalTarget(place, !isOnRequest(place.path))}
        start={{ fields: new Map(), version: place.isVersioned ? 0 : undefined }}
      />
    </Page>
  );
}

function Listing({ place, all, hasDetails }: { place: Place; all: string[]; hasDetails: boolean }) {
  const [filter, setFilter] = useState("");
  const sorted = useMemo(() => [...all.filter((name) => name.endsWith("/")), ...all.filter((name) => !name.endsWith("/"))], [all]);
  const lowered = useMemo(() => sorted.map((name) => name.toLowerCase()), [sorted]);
  const sought = filter.toLowerCase();
  const names = useMemo(() => sorted.filter((_, at) => lowered[at]?.includes(sought)), [sorted, lowered, sought]);
  return (
    <>
      <div class="toolbar">
        <Filter label="Filter this folder" value={filter} onChange={setFilter} />
        <output class="muted">
          {filter && `${names.length.toLocaleString("en")} of `}
          {counted(all.length, "entry", "entries")}
        </output>
      </div>
      {names.length > 0 ? (
        <Names place={place} all={all} names={names} hasDetails={hasDetails} />
      ) : (
        <Empty icon="search" title="No name here matches">
          The search, with Ctrl+K, also looks into folders and fields.
        </Empty>
      )}
    </>
  );
}

function Unlisted({ place }: { place: Place }) {
  const named = useMemo(() => namedByRules(place), [place.path]);
  return (
    <>
      {named.length > 0 ? (
        <Card title="What you have access to">
          <Names place={place} all={named} names={named} hasDetails={false} />
        </Card>
      ) : (
        <Card>
          <Empty icon="folder" title="The names in this folder are hidden from you">
            You can open a secret or a folder whose path you know, such as orders/dev/.{" "}
            {me().may("sys/policies/explain", "update") && (
              <a href={link("access/explain", { path: place.api("metadata"), operation: "list" })}>See why</a>
            )}
          </Empty>
        </Card>
      )}
      <Form
        isRow
        inputs={{ name: { label: "Open by name" } }}
        verb="Open"
        submit={({ name }) => go(secretLink(place.path + name.trim()))}
      />
    </>
  );
}

export function Folder({ place }: { place: Place }) {
  const names = useLoad<string[] | null>(place.path, (partial) => listIfPossible(place, partial), {
    watch: place.path,
  });
  const [data, metadata, details] = [`${place.api("data")}*`, `${place.api("metadata")}*`, place.api("detailed-metadata")];
  const may = useRights(data, metadata, details);
  // A rule may allow only some names in this folder, such as app-*.
  const mayAdd =
    may(data, "create") ||
    (!cutOff.value && !!proposalTarget(place, false)) ||
    me().rules.some(({ path, capabilities }) => parentOf(path) === place.api("data") && capabilities.includes("create"));
  const add = link(`new/${place.path}`);
  const take = ({ fields, references }: ReadKeys, [fileName = ""]: string[]) => {
    Object.assign(handed, { fields, references, name: fileName.replace(/^\.?env\.|\.[^.]*$/g, "") });
    go(add);
  };
  const isFilled = !!dataOf(names)?.length;
  const mayTake = isFilled && place.name !== "" && may(data, "read");
  const mayDelete = isFilled && place.name !== "" && !proposalTarget(place) && may(metadata, "delete");
  const actions = (
    <>
      {mayAdd && <Import path={place.path} take={take} />}
      {mayAdd && (
        <Button kind="primary" icon="plus" href={add}>
          New secret
        </Button>
      )}
      <Menu
        label="More actions"
        items={[
          isFilled &&
            me().may("sys/secrets/diff/*", "read") && { name: "Compare with…", run: () => go(link("compare", { path: place.path })) },
          mayTake && may(data, "create") && { name: "Copy folder…", run: () => transfer("copy", place) },
          mayTake && mayDelete && { name: "Move or rename…", run: () => transfer("move", place) },
          mayDelete && { name: "Delete folder…", isDanger: true, run: () => discard(place) },
        ]}
      />
    </>
  );
  const empty = (
    <Empty icon="folder" title="No secrets here yet">
      {mayAdd && "Add the first one, or drop a .env or JSON file on this page."}
    </Empty>
  );
  return (
    <Page {...headOf(place)} actions={actions}>
      <EnvironmentBand path={place.path} offersAccess />
      <Await of={names}>
        {(all) =>
          all === null ? (
            <Unlisted place={place} />
          ) : (
            <Card>
              {all.length > 0 ? <Listing place={place} all={all} hasDetails={place.isVersioned && may(details, "list")} /> : empty}
            </Card>
          )
        }
      </Await>
    </Page>
  );
}
