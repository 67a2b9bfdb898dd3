//! The page of one secret: its fields, its history, who may read it, who did, and its rotation.

import { useEffect, useState } from "preact/hooks";
import { Who } from "../access/principals.tsx";
import { Activity } from "../cluster/audit.tsx";
import type { SecretMetadata, SecretUsage } from "../lib/api-types.ts";
import { ask, cutOff, read } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import { shellWord } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { isListed, nameOf, parentOf, type Place, secretLink } from "../lib/kv.ts";
import { changed } from "../lib/live.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { type Rights, rightsOn } from "../lib/rights.ts";
import { go, link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { proposalTarget } from "../requests/ask.ts";
import { Author } from "../ui/author.tsx";
import { Await, Badge, Badges, Button, Card, Copyable, CopyButton, Empty, Facts, Menu, Notice, Time } from "../ui/basics.tsx";
import { Page } from "../ui/page.tsx";
import { discard, discardNewest, editLabels, labelsIn, transfer } from "./actions.tsx";
import { handed } from "./drop.tsx";
import { EditExisting } from "./editor.tsx";
import { EnvironmentBand, isOnRequest } from "./environment.tsx";
import { headOf } from "./folder.tsx";
import { References } from "./references.tsx";
import { SecretRotation } from "./rotation.tsx";
import { Values } from "./values.tsx";
import { formOf, isPending, isReadable, rollBack, undelete, Versions } from "./versions.tsx";

/** `metadata` and `report` are missing for a caller who may not have them. `exists` is `null` if only a read would tell. */
type Known = { may: Rights; metadata: SecretMetadata | undefined; report: SecretUsage | undefined; exists: boolean | null };

const ENDPOINTS = ["data", "metadata", "subkeys", "delete", "undelete", "destroy", "rotation"];

async function learn(place: Place): Promise<Known> {
  const may = await rightsOn([...ENDPOINTS.map(place.api), `sys/access/who/${place.path}`]);
  const [metadata, reports] = await Promise.all([
    place.isVersioned && may(place.api("metadata"), "read")
      ? read<SecretMetadata>(place.api("metadata")).catch(unless(null, "missing")).catch(unless(undefined, "denied"))
      : undefined,
    me().may("sys/secrets/report", "read")
      ? ask<SecretUsage>("sys/secrets/report", "secrets", { path: place.path, limit: 1 }).catch(
          unless(null, "denied", "invalid", "missing"),
        )
      : null,
  ]);
  const report = reports?.rows.find((row) => row.path === place.path);
  // Only its primary changes a replica.
  const offered: Rights = (path, ...anyOf) => may(path, ...anyOf) && (!metadata?.replica_of || anyOf.includes("read"));
  return {
    may: offered,
    metadata: metadata ?? undefined,
    report,
    exists: metadata !== null && (!!(metadata ?? report) || (await isListed(place))),
  };
}

/** A secret that has only metadata has the version 0. */
const newestOf = ({ metadata, report }: Known) => (metadata?.current_version ?? report?.version) || undefined;

const endsOf = (paths: Record<string, string | null>) =>
  Object.entries(paths).map(([region, path]) => `${path ?? "a mount that is gone"} in ${region}`);

function Missing({ place, may }: { place: Place; may: Rights }) {
  const create = () => {
    handed.name = nameOf(place.path);
    go(link(`new/${parentOf(place.path)}`));
  };
  const action = (may(place.api("data"), "create") || proposalTarget(place, false)) && (
    <Button kind="primary" icon="plus" onClick={create}>
      Create it
    </Button>
  );
  return (
    <Card>
      <Empty icon="search" title="There is no secret at this path" action={action}>
        It may be <a href={secretLink(`${place.path}/`)}>a folder</a>, or it was moved or deleted
        {me().may("sys/trash", "read") && (
          <>
            : look into <a href={link("trash")}>the trash</a>
          </>
        )}
        .
      </Empty>
    </Card>
  );
}

function About({ place, known: { metadata, report, may }, version }: { place: Place; known: Known; version: number | undefined }) {
  const written = version ? metadata?.versions[version] : undefined;
  const [at, by] = metadata
    ? [written?.created_time, written?.created_by?.actor]
    : version === report?.version || !version
      ? [report?.written_time, report?.written_by]
      : [];
  const labels = (metadata ? labelsIn(metadata) : []).map(([name, value]) => `${name}: ${value}`);
  const isRecent = (hour: string) => Date.now() - Date.parse(hour) < 3_600_000;
  const lastRead = report?.last_read_hour;
  return (
    <Card>
      <Facts
        of={[
          !!at && [
            "Written",
            <span key="at">
              <Time at={at} />
              {by && (
                <>
                  {" "}
                  by <Author of={by} />
                </>
              )}
            </span>,
          ],
          report && [
            "Last read",
            lastRead && isRecent(lastRead) ? "in this hour" : <Time key="read" at={lastRead} otherwise="none noted" />,
          ],
          !!written?.form && ["Form", formOf(written).join(", ")],
          written?.stages && ["Staging labels", <Badges key="stages" names={written.stages} />],
          metadata?.replicas && ["Replicas", <Badges key="replicas" names={endsOf(metadata.replicas)} />],
          labels.length > 0 && ["Labels", <Badges key="labels" names={labels} />],
          may(place.api("data"), "read") && [
            "In a terminal",
            <Copyable key="command" name="command" text={`conclave kv get ${shellWord(place.path)}`} />,
          ],
        ]}
      />
    </Card>
  );
}

function Overview({ place, known, asked }: { place: Place; known: Known; asked: number | undefined }) {
  const { may, metadata, report } = known;
  const newest = newestOf(known);
  const version = place.isVersioned ? (asked ?? newest) : undefined;
  const state = version ? metadata?.versions[version] : undefined;
  // Without a version's number, or with references, only an event tells that the values on the screen are old.
  const followsEvents = !version || !!state?.references;
  const [writes, setWrites] = useState(0);
  useEffect(
    () => changed.subscribe((path) => followsEvents && path === place.path && setWrites((count) => count + 1)),
    [place.path, followsEvents],
  );
  const isGone = metadata ? !state || !isReadable(state) : !asked && report?.deleted;
  const mayRead = may(place.api("data"), "read");
  const hasFacts = mayRead || !!(metadata ?? report);
  const undo = version && state && !state.destroyed && may(place.api("undelete"), "update") && (
    <Button onClick={() => undelete(place, version)}>Undelete</Button>
  );
  return (
    <>
      {metadata?.removal_time && (
        <Notice tone="warn">
          This secret {metadata.deleted_time ? "is scheduled for deletion" : "expires"}: all its versions are erased on{" "}
          {metadata.removal_time.slice(0, 10)} (<Time at={metadata.removal_time} />
          ).
        </Notice>
      )}
      {metadata?.replica_of && <Notice>This is a replica of {endsOf(metadata.replica_of)}. Make changes there.</Notice>}
      {state && version && newest && version > newest && (
        <Notice tone="warn">
          This is version {version}, which is not in use. Readers get version {newest}.
        </Notice>
      )}
      {version && newest && version < newest && (
        <Notice tone="warn">
          This is version {version}. The newest is <a href={secretLink(place.path)}>version {newest}</a>.{" "}
          {!isGone && !isPending(state) && mayRead && may(place.api("data"), "update") && (
            <Button onClick={() => rollBack(place, version)}>Roll back to this</Button>
          )}
        </Notice>
      )}
      <div class={hasFacts ? "split" : ""}>
        {place.isVersioned && (metadata ?? report) && !version ? (
          <Card>
            <Empty icon="key" title="This secret has no version yet">
              It has only metadata. Edit it to give it fields.
            </Empty>
          </Card>
        ) : isGone ? (
          <Card>
            <Empty
              icon="trash"
              title={`Version ${version} ${state?.destroyed ? "was destroyed" : state || !metadata ? "is deleted" : "does not exist"}`}
              action={undo}
            />
          </Card>
        ) : (
          <Values
            key={`${version} ${state?.created_time ?? report?.written_time} ${writes} ${mayRead}`}
            state={state}
            place={place}
            version={version}
            mayRead={mayRead}
            mayName={place.isVersioned && may(place.api("subkeys"), "read")}
            missing={known.exists || asked ? null : <Missing place={place} may={may} />}
          />
        )}
        {hasFacts && (
          <div class="stack">
            <About place={place} known={known} version={version} />
            {(mayRead || report) && <References place={place} />}
          </div>
        )}
      </div>
    </>
  );
}

function Actions({ place, known, asked }: { place: Place; known: Known; asked: number | undefined }) {
  const { may, metadata } = known;
  const mayRead = may(place.api("data"), "read");
  const mayEdit = may(place.api("data"), "update") || (mayRead && place.isVersioned && may(place.api("data"), "patch"));
  const proposes = !metadata?.replica_of && !!proposalTarget(place, mayEdit);
  const mayDelete = !proposes && may(place.api("metadata"), "delete");
  const mayDeleteNewest = may(place.api("data"), "delete");
  const mayCreate = me().rules.some(
    ({ path, capabilities }) => !path.startsWith("cubbyhole/") && capabilities.some((one) => ["create", "root"].includes(one)),
  );
  return (
    <>
      {(mayEdit || proposes) && (
        <Button kind="primary" icon="edit" href={secretLink(place.path, { tab: "edit", version: asked })}>
          {proposes ? "Propose a change" : "Edit"}
        </Button>
      )}
      <Menu
        label="More actions"
        items={[
          metadata && may(place.api("metadata"), "update") && { name: "Labels…", run: () => editLabels(place, metadata) },
          mayRead && (mayCreate || may(place.api("data"), "create")) && { name: "Copy to…", run: () => transfer("copy", place) },
          mayRead && mayDelete && { name: "Move or rename…", run: () => transfer("move", place) },
          mayDelete && { name: "Delete…", isDanger: true, run: () => discard(place) },
          !mayDelete &&
            (mayDeleteNewest || proposes) && {
              name: "Delete…",
              isDanger: true,
              run: () => discardNewest(place, newestOf(known), mayDeleteNewest),
            },
        ]}
      />
    </>
  );
}

export function Secret({ place, query }: { place: Place; query: URLSearchParams }) {
  const isEditing = query.get("tab") === "edit";
  const loaded = useLoad([place.path, isEditing], () => learn(place), { watch: place.path, ...(isOnRequest(place.path) && POLLED) });
  const known = dataOf(loaded);
  const newest = known && newestOf(known);
  const asked = Number(query.get("version")) || undefined;
  const views = Object.entries(
    !known || known.exists === false || isEditing
      ? {}
      : {
          Fields: <Overview place={place} known={known} asked={asked} />,
          Versions: known.metadata && <Versions place={place} metadata={known.metadata} may={known.may} />,
          Access: known.may(`sys/access/who/${place.path}`, "read") && <Who path={place.path} />,
          Activity: me().may("sys/audit-query", "sudo") && <Activity path={place.path} />,
          Rotation: place.isVersioned && known.may(place.api("rotation"), "read") && <SecretRotation place={place} newest={newest} />,
        },
  ).filter(([, view]) => view);
  const [tab = "", view] = views.find(([name]) => name.toLowerCase() === query.get("tab")) ?? views[0] ?? [];
  const tabs = views.map(([name], at) => ({ name, href: secretLink(place.path, { tab: at > 0 ? name.toLowerCase() : null }) }));
  const beside = (
    <>
      {newest && <Badge>v{asked ?? newest}</Badge>}
      <CopyButton label="Copy the path" text={place.path} />
    </>
  );
  return (
    <Page
      {...headOf(place)}
      beside={beside}
      tabs={tabs}
      tab={tab}
      actions={known && view && !cutOff.value && <Actions place={place} known={known} asked={asked} />}
    >
      <EnvironmentBand path={place.path} offersAccess={!isEditing} />
      {isEditing ? (
        <EditExisting place={place} versions={known?.metadata?.versions ?? {}} newest={newest} asked={asked} adds={query.get("add")} />
      ) : (
        <Await of={loaded}>{({ may }) => view ?? <Missing place={place} may={may} />}</Await>
      )}
    </Page>
  );
}
