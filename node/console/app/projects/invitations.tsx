//! Inviting people, and the invitations that were not accepted yet.

import { useState } from "preact/hooks";
import type { InvitationSummary, ReadSysInvitationsResponse, WriteSysInvitationsResponse } from "../lib/api-types.ts";
import { type Answer, deletion, read } from "../lib/api.ts";
import type { Data } from "../lib/derived.ts";
import { items } from "../lib/format.ts";
import { dataOf, failureOf } from "../lib/knowledge.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { ifAllowed } from "../lib/rights.ts";
import { go } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { Await, Badge, Button, Card, Copyable, Facts, Notice, Time, Warnings } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { closeDialog, DialogForm, prompt, show } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { post, ROLES } from "./api.ts";
import { PickSome } from "./parts.tsx";
import { managedProjects } from "./roles.tsx";

type Made = Data<WriteSysInvitationsResponse>;

const PATH = "sys/invitations";
const NAMES = {
  label: "User names",
  placeholder: "ann, ben, cai",
  hint: "Separated by commas. Each person gets a link, and sets their own password and second factor.",
};

export const invitations = (project?: string): Promise<InvitationSummary[] | null> =>
  ifAllowed(PATH, "read", async () => (await read<Data<ReadSysInvitationsResponse>>(PATH, { project })).invitations);

function Links({ answer: { data, warnings } }: { answer: Answer<Made> }) {
  return (
    <>
      <Notice tone="warn">
        Send each link to its person only: anybody who has it can join. It is shown only now, works once, and expires{" "}
        <Time at={data.invitations[0]?.expire_time} />.
      </Notice>
      <Warnings texts={warnings} />
      <div class="links">
        <Facts
          of={data.invitations.map(({ name, link }) => [
            name,
            <Copyable key={name} secret name={`the link for ${name}`} text={location.origin + link} />,
          ])}
        />
      </div>
    </>
  );
}

function Invite({ first }: { first: string[] }) {
  const [projects, choose] = useState(first);
  const roles: typeof ROLES = me().isAdministrator ? [...ROLES, ["administrator", "Administrator: all projects, and the cluster"]] : ROLES;
  const inputs = { names: NAMES, role: { label: "Role", options: roles, value: "developer" } };
  const submit = async ({ names, role }: Record<keyof typeof inputs, string>) => {
    if (role !== "administrator" && projects.length === 0) throw new Error("Choose at least one project.");
    const rights = role === "administrator" ? { administrator: true } : { projects, role };
    return <Links answer={await post<Made>(PATH, { names: items(names), ...rights })} />;
  };
  return (
    <DialogForm inputs={inputs} verb="Invite" submit={submit}>
      <PickSome label="Projects" names={managedProjects()} chosen={projects} choose={choose} />
    </DialogForm>
  );
}

export const invite = (...projects: string[]): void => show("Invite people", <Invite first={projects} />);

export function inviteToTeam(team: string): void {
  prompt(`Invite people to ${team}`, {
    text: "They get the team's roles when they accept.",
    inputs: { names: NAMES },
    verb: "Invite",
    submit: async ({ names }) => <Links answer={await post<Made>(PATH, { names: items(names), teams: [team] })} />,
  });
}

/** An invitation to oneself, which is opened at once. */
export function makeOwnAccount(): void {
  prompt("Your own account", {
    text: "You become an administrator, and choose a password and a second factor on the next page. Have your authenticator app at hand.",
    inputs: { name: { label: "User name", placeholder: "lea" } },
    verb: "Continue",
    submit: async ({ name }) => {
      const { data } = await post<Made>(PATH, { names: [name.trim()], administrator: true, ttl: "1h" });
      closeDialog();
      for (const { link } of data.invitations) go(link);
    },
  });
}

function revoke({ id, name, reset }: InvitationSummary): void {
  confirmThen(
    `Revoke the invitation of ${name}`,
    reset ? "The link stops working. The old password does not come back." : "The link stops working, for all its projects.",
    "Revoke",
    deletion(`${PATH}/${id}`),
    "Revoked",
  );
}

function Places({ of: { projects, teams = [], reset } }: { of: InvitationSummary }) {
  const listed = projects.length > 3 ? [`${projects.length} projects`] : projects;
  const text = [...listed, ...teams.map((team) => `team ${team}`)].join(", ");
  return <span title={projects.join(", ")}>{text || (reset ? "as before" : "all")}</span>;
}

/** The unused invitations to a project or a team, or all that the caller manages. */
export function Invitations({ project, team }: { project?: string; team?: string }) {
  const isShown = ({ state, teams = [] }: InvitationSummary) => state !== "accepted" && (!team || teams.includes(team));
  const loaded = useLoad([project, team], async () => (await invitations(project))?.filter(isShown) ?? [], POLLED);
  if (!failureOf(loaded) && !dataOf(loaded)?.length) return null;
  return (
    <Card title="Invitations">
      <Await of={loaded}>
        {(rows) => (
          <Table
            rows={rows}
            keyOf={({ id }) => id}
            textOf={({ name }) => name}
            columns={[
              ["Name", ({ name }) => name],
              ["Role", ({ role }) => <Badge>{role}</Badge>],
              ["Projects", (row) => <Places of={row} />],
              ["Invited by", (row) => row.invited_by],
              ["Expires", (row) => (row.state === "open" ? <Time at={row.expire_time} /> : <Badge tone="warn">{row.state}</Badge>)],
              [
                ACTIONS,
                (row) => (
                  <Button label={`Revoke the invitation of ${row.name}`} onClick={() => revoke(row)}>
                    Revoke
                  </Button>
                ),
              ],
            ]}
          />
        )}
      </Await>
    </Card>
  );
}
