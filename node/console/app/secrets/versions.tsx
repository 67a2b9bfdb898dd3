//! The history of a secret: who has written what, the difference that each version has made, and the way back.

import { useState } from "preact/hooks";
import type { SecretMetadata, VersionMetadata } from "../lib/api-types.ts";
import { perform, posting, write } from "../lib/api.ts";
import { changes } from "../lib/fields.ts";
import { isConflict, isDeleted, type Place, readNewest, readRaw, secretLink, secretWrite, sendVersion } from "../lib/kv.ts";
import { useLoad, VALUES } from "../lib/load.ts";
import type { Rights } from "../lib/rights.ts";
import { proposalTarget } from "../requests/ask.ts";
import { Author } from "../ui/author.tsx";
import { Await, Badge, Badges, Button, Card, Menu, Time } from "../ui/basics.tsx";
import { show, succeed } from "../ui/dialog.tsx";
import { Select } from "../ui/select.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { Changes } from "./changes.tsx";
import { confirmChange } from "./environment.tsx";
import { planDeletion } from "./references.tsx";

type Numbered = VersionMetadata & { number: number };

export const isReadable = (version: VersionMetadata): boolean => !version.destroyed && !isDeleted(version);

/** A rotation has not taken it into use, so its value may work nowhere yet. */
export const isPending = (version: VersionMetadata | undefined): boolean => !!version?.stages?.includes("AWSPENDING");

/** What the clouds' clients get. */
export function formOf({ form, encoding, content_type }: VersionMetadata): string[] {
  const names: Record<string, string> = { text: "plain text", json: "JSON", binary: encoding ? "binary, shown in Base64" : "binary" };
  return [form ? (names[form] ?? "") : "", content_type ?? ""].filter(Boolean);
}

export async function undelete(place: Place, number: number): Promise<void> {
  const run = () => write(place.api("undelete"), { versions: [number] }).then(() => succeed(`Version ${number} is back`));
  if (!proposalTarget(place)) return run();
  const change = { title: `Undelete version ${number}`, verb: "Undelete", run, proposed: { action: "rollback", version: number } } as const;
  confirmChange(place, change, "Its values come back as the newest version, which readers then get.");
}

type ComparisonProps = { place: Place; readable: number[]; older: number; newer: number };

function Comparison({ place, readable, older, newer }: ComparisonProps) {
  const [from, setFrom] = useState(older);
  const [to, setTo] = useState(newer);
  const loaded = useLoad([from, to], () => Promise.all([readRaw(place, from), readRaw(place, to)]), VALUES);
  const options = readable.map(String);
  return (
    <div class="form">
      <div class="form row">
        <Select label="From version" options={options} value={String(from)} onChange={(number) => setFrom(Number(number))} />
        <Select label="To version" options={options} value={String(to)} onChange={(number) => setTo(Number(number))} />
      </div>
      <Await of={loaded}>
        {([before, after]) => <Changes changes={changes(before.fields, after.fields)} expands={after.references} />}
      </Await>
    </div>
  );
}

export async function rollBack(place: Place, number: number): Promise<void> {
  const [old, newest] = await Promise.all([readRaw(place, number), readNewest(place)]);
  const request = secretWrite(place, old.fields, newest.version, number, old.references);
  const run = async () => {
    const { version } = await sendVersion(request).catch((error: unknown) => {
      throw isConflict(error) ? new Error("There is a newer version by now. Close this, and look at it first.") : error;
    });
    return `Version ${version} has the fields of version ${number}`;
  };
  const proposed = { action: "rollback", version: number, base_version: newest.version } as const;
  confirmChange(
    place,
    { title: `Roll back to version ${number}`, verb: "Roll back", write: request, run, proposed },
    `This writes its exact value as a new version, and so undoes all changes after version ${number}. The history stays.`,
    <Changes changes={changes(newest.fields, old.fields)} expands={old.references} />,
  );
}

export function Versions({ place, metadata, may }: { place: Place; metadata: SecretMetadata; may: Rights }) {
  const versions = Object.entries(metadata.versions)
    .map(([number, version]): Numbered => Object.assign({ number: Number(number) }, version))
    .toReversed();
  const mayRead = may(place.api("data"), "read");
  const readable = versions.filter(isReadable).map(({ number }) => number);
  const compare = (older: number, newer: number) =>
    show("Compare versions", <Comparison place={place} readable={readable} older={older} newer={newer} />, "wide");
  const state = (version: Numbered) => {
    if (!isReadable(version)) return <Badge tone={version.destroyed ? "bad" : "warn"}>{version.destroyed ? "destroyed" : "deleted"}</Badge>;
    return version.number === metadata.current_version && <Badge tone="good">current</Badge>;
  };
  const actions = (version: Numbered) => {
    const { number } = version;
    const older = versions.find((one) => one.number < number && isReadable(one));
    const isOpen = mayRead && isReadable(version);
    const isCurrent = number === metadata.current_version;
    const ending = (action: "delete" | "destroy", verb: string, text: string, done: string) => {
      const request = posting(place.api(action), { versions: [number] });
      const run = () => perform(request).then(() => `${done} version ${number}`);
      const proposed = action === "destroy" ? { action, version: number } : { action, base_version: number };
      const change = { title: `${verb} version ${number}`, verb, isDanger: true, write: request, run, proposed };
      const ask = () => confirmChange(place, { ...change, ...(isCurrent && { dryRun: () => planDeletion(place) }) }, text);
      return may(place.api(action), "update") && { name: `${verb}…`, isDanger: true, run: ask };
    };
    return (
      <>
        {isOpen && !isCurrent && !isPending(version) && may(place.api("data"), "update") && (
          <Button label={`Roll back to version ${number}`} onClick={() => rollBack(place, number)}>
            Roll back
          </Button>
        )}
        {isOpen && older && (
          <Button label={`Changes in version ${number}`} onClick={() => compare(older.number, number)}>
            Changes
          </Button>
        )}
        {isDeleted(version) && !version.destroyed && may(place.api("undelete"), "update") && (
          <Button onClick={() => undelete(place, number)}>Undelete</Button>
        )}
        <Menu
          label={`More for version ${number}`}
          items={[
            // A proposal can delete only the current version.
            isReadable(version) &&
              (isCurrent || !proposalTarget(place)) &&
              ending("delete", "Delete", "Nobody can read it until it is undeleted.", "Deleted"),
            !version.destroyed && ending("destroy", "Destroy", "Its values are erased. This cannot be undone.", "Destroyed"),
          ]}
        />
      </>
    );
  };
  return (
    <Card>
      <Table
        rows={versions}
        keyOf={(version) => String(version.number)}
        columns={[
          [
            "Version",
            (version) => (
              <>
                <a href={secretLink(place.path, { version: version.number })}>Version {version.number}</a> {state(version)}
                {(version.stages || version.form) && <Badges names={[...(version.stages ?? []), ...formOf(version)]} />}
              </>
            ),
          ],
          ["Author", ({ created_by: by }) => (by?.actor ? <Author of={by.actor} /> : <span class="muted">not noted</span>)],
          ["Written", (version) => <Time at={version.created_time} />],
          [ACTIONS, actions],
        ]}
      />
    </Card>
  );
}
