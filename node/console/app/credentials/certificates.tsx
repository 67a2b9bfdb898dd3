//! Certificate authorities: a new certificate by a role, and the list of all that were issued.

import { useState } from "preact/hooks";
import type { PkiFoundCertificate, PkiFoundCertificates, PkiLeaf } from "../lib/api-types.ts";
import { posting, read, write } from "../lib/api.ts";
import type { With } from "../lib/derived.ts";
import { items } from "../lib/format.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { rightsOn } from "../lib/rights.ts";
import { Await, Badge, Button, Card, Choice, Copyable, CopyButton, Empty, Facts, Notice, Time } from "../ui/basics.tsx";
import { confirmWrite } from "../ui/confirm.tsx";
import { prompt } from "../ui/dialog.tsx";
import { optionsOf } from "../ui/form.tsx";
import { PagedTable, usePages } from "../ui/paged.tsx";
import { ACTIONS } from "../ui/table.tsx";
import { mountsOf, namesIn } from "./engines.ts";
import { nameCell, nameOf, Outlook, roleCell, Timeline } from "./expiring.tsx";

type Issued = With<PkiLeaf, "private_key" | "ca_chain">;

const STATES = ["All", "Valid", "Revoked", "Expired"];
const EXPIRING = "Expiring soon";

function issue(mount: string, roles: string[]): void {
  prompt("Get a certificate", {
    inputs: {
      role: { label: "Role", options: optionsOf(roles) },
      name: { label: "Name", placeholder: "shop.example.com" },
      others: { label: "Alternative names", optional: true, hint: "Separated by commas." },
      ttl: { label: "Lifetime", optional: true, placeholder: "72h", hint: "Default: the role's TTL." },
    },
    verb: "Issue",
    submit: async ({ role, name, others, ttl }) => {
      const body = { common_name: name.trim(), alt_names: items(others).join(","), ...(ttl && { ttl }) };
      const issued = await write<Issued>(`${mount}issue/${role}`, body);
      return (
        <>
          <Notice>The private key is not stored: copy it now.</Notice>
          <Facts
            of={[
              ["Serial number", <code key="serial">{issued.serial_number}</code>],
              ["Expires", <Time key="end" at={new Date(issued.expiration * 1000).toISOString()} />],
              ["Private key", <Copyable key="key" name="private key" secret text={issued.private_key} />],
              [
                "Certificate and chain",
                <CopyButton key="chain" label="Copy as PEM" text={[issued.certificate, ...issued.ca_chain].join("\n")}>
                  Copy as PEM
                </CopyButton>,
              ],
            ]}
          />
        </>
      );
    },
  });
}

function revoke(mount: string, row: PkiFoundCertificate): void {
  confirmWrite(`Revoke ${nameOf(row)}`, {
    text: (
      <>
        <p>
          Clients that check revocations reject this certificate from now on. Others with the same name stay valid. This cannot be undone.
        </p>
        <Facts
          of={[
            ["Serial number", <code key="serial">{row.serial_number}</code>],
            ["Valid from", new Date(row.not_before).toLocaleString()],
            !!row.requested_by && ["Requested by", row.requested_by],
          ]}
        />
      </>
    ),
    verb: "Revoke",
    write: posting(`${mount}revoke`, { serial_number: row.serial_number }),
    done: `Revoked ${nameOf(row)}`,
  });
}

function State({ row }: { row: PkiFoundCertificate }) {
  const isRevoked = row.state === "revoked";
  return (
    <>
      <Badge tone={isRevoked ? "bad" : row.state === "valid" ? "good" : "plain"}>{row.state}</Badge>
      <small>
        {row.state === "valid" && "expires "}
        <Time at={isRevoked ? row.revocation_time : row.not_after} />
      </small>
    </>
  );
}

/** Not polled: the server reads all certificates of the mount for it. */
function Stored({ mount, state, mayRevoke }: { mount: string; state: string; mayRevoke: boolean }) {
  const pages = usePages([mount, state], async (page) => {
    const query = { ...page, state: state === "All" ? undefined : state.toLowerCase() };
    const { certificates, ...position } = await read<PkiFoundCertificates>(`${mount}certs/search`, query);
    return { rows: certificates, ...position };
  });
  const issued = (row: PkiFoundCertificate) => (
    <>
      <Time at={row.not_before} />
      {row.requested_by && <small>requested by {row.requested_by}</small>}
    </>
  );
  const action = (row: PkiFoundCertificate) =>
    !row.is_ca &&
    row.state === "valid" && (
      <Button label={`Revoke ${nameOf(row)}, ${row.serial_number}`} onClick={() => revoke(mount, row)}>
        Revoke
      </Button>
    );
  return (
    <PagedTable
      of={pages}
      search="Search by name or serial number"
      keyOf={(row) => row.serial_number}
      empty={
        <Empty icon="key" title="No such certificates">
          Those of a role with no_store are not kept, and expired ones only for a while.
        </Empty>
      }
      columns={[
        ["Name", nameCell],
        ["Role", roleCell],
        ["Valid from", issued],
        ["State", (row) => <State row={row} />],
        mayRevoke && [ACTIONS, action],
      ]}
    />
  );
}

/** Returns what the caller may do at a mount. */
async function loadOffer(mount: string) {
  const roles = await namesIn(mount, "roles", "issue");
  const may = await rightsOn(["certs/search", "expiring", "revoke", ...roles.map((role) => `issue/${role}`)].map((path) => mount + path));
  return {
    roles: roles.filter((role) => may(`${mount}issue/${role}`, "update")),
    views: [...(may(`${mount}certs/search`, "read") ? STATES : []), ...(may(`${mount}expiring`, "read") ? [EXPIRING] : [])],
    mayRevoke: may(`${mount}revoke`, "update"),
  };
}

function Authority({ mount, roles, views, mayRevoke }: { mount: string } & Awaited<ReturnType<typeof loadOffer>>) {
  const [chosen, choose] = useState("All");
  const view = views.includes(chosen) ? chosen : views[0];
  const action = roles.length > 0 && (
    <Button icon="plus" label={`Get a certificate from ${mount}`} onClick={() => issue(mount, roles)}>
      Get a certificate
    </Button>
  );
  return (
    <Card title={mount} actions={action}>
      {views.includes(EXPIRING) && <Outlook mount={mount} />}
      {view ? (
        <>
          <div class="toolbar">
            <Choice label={`Certificates of ${mount}`} options={views} value={view} onChange={choose} />
          </div>
          {view === EXPIRING ? <Timeline mount={mount} /> : <Stored mount={mount} state={view} mayRevoke={mayRevoke} />}
        </>
      ) : (
        <Empty icon="key" title="You may not see what this CA has issued" />
      )}
    </Card>
  );
}

export function Certificates() {
  const mounts = mountsOf("pki").map(({ path }) => path);
  const loaded = useLoad(mounts, () => Promise.all(mounts.map(async (mount) => ({ mount, ...(await loadOffer(mount)) }))), POLLED);
  if (mounts.length === 0)
    return (
      <Card>
        <Empty icon="key" title="There is no certificate authority" action={<Copyable name="command" text="conclave pki init --help" />}>
          With a CA, services get TLS certificates that the agent renews.
        </Empty>
      </Card>
    );
  return <Await of={loaded}>{(offers) => offers.map((offer) => <Authority key={offer.mount} {...offer} />)}</Await>;
}
