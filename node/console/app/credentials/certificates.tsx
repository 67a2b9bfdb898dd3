//! Certificate authorities: a new certificate by a role, and a timeline of those that end.

import { useState } from "preact/hooks";
import type { PkiExpiring, PkiExpiringCertificate, PkiLeaf } from "../lib/api-types.ts";
import { read, write } from "../lib/api.ts";
import type { With } from "../lib/derived.ts";
import { counted, items } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { POLLED, useLoad, useRights } from "../lib/load.ts";
import { ifAllowed } from "../lib/rights.ts";
import { Await, Badge, Button, Card, Choice, Copyable, CopyButton, Empty, Facts, Notice, Time } from "../ui/basics.tsx";
import { confirmThen, prompt } from "../ui/dialog.tsx";
import { optionsOf } from "../ui/form.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import { mountsOf, namesIn } from "./engines.ts";

type Issued = With<PkiLeaf, "private_key" | "ca_chain">;

const DAY_S = 86_400;
const SPANS = { "7 days": 7 * DAY_S, "30 days": 30 * DAY_S, "1 year": 365 * DAY_S };
type Span = keyof typeof SPANS;
const ROWS_MAX = 1000;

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

/** A bar from now to the end, on the scale of the span. */
function Remaining({ until, span }: { until: string; span: Span }) {
  const leftS = Math.max(0, (Date.parse(until) - Date.now()) / 1000);
  return (
    <div class={`remaining ${leftS < DAY_S ? "bad" : leftS < 7 * DAY_S ? "warn" : ""}`}>
      <progress aria-hidden="true" max={SPANS[span]} value={Math.max(leftS, SPANS[span] / 100)} />
      <Time at={until} />
    </div>
  );
}

function Outlook({ issuers, roles }: PkiExpiring) {
  return (
    <>
      {issuers
        .filter((issuer) => !issuer.replaced_at)
        .map((issuer) => (
          <Notice key={issuer.issuer_id} tone="warn">
            The issuer <strong>{issuer.common_name}</strong> expires <Time at={issuer.not_after} />, and does not renew itself.
          </Notice>
        ))}
      {roles.map((role) => (
        <Notice key={role.name} tone="warn">
          Certificates of the role <strong>{role.name}</strong> would outlast their issuer. The issuer stops issuing{" "}
          <Time at={role.fails_from} />.
        </Notice>
      ))}
    </>
  );
}

function Timeline({ mount, span, expiring }: { mount: string; span: Span; expiring: PkiExpiring }) {
  const may = useRights(`${mount}revoke`);
  const revoke = ({ common_name: name, serial_number }: PkiExpiringCertificate) =>
    confirmThen(
      `Revoke ${name}`,
      "Clients that check revocations reject the certificate from now on. This cannot be undone.",
      "Revoke",
      () => write(`${mount}revoke`, { serial_number }),
      `Revoked ${name}`,
    );
  const nameOf = (row: PkiExpiringCertificate) => row.common_name || (row.alt_names[0] ?? row.serial_number);
  return (
    <>
      <Outlook {...expiring} />
      {expiring.total > ROWS_MAX && <Notice>These are the first to expire, of {counted(expiring.total, "certificate")}.</Notice>}
      <Table
        rows={expiring.certificates.map((row) => ({ ...row, common_name: nameOf(row) }))}
        keyOf={(row) => row.serial_number}
        textOf={(row) => [row.common_name, row.serial_number, row.role, ...row.alt_names].join(" ")}
        empty={
          <Empty icon="check" title={`Nothing expires within ${span}`}>
            Certificates that were renewed with the same names are not listed.
          </Empty>
        }
        columns={[
          [
            "Name",
            (row) => (
              <>
                {row.common_name}
                <small>{row.alt_names.filter((name) => name !== row.common_name).join(", ")}</small>
              </>
            ),
          ],
          ["Role", (row) => (row.is_ca ? <Badge tone="accent">authority</Badge> : row.role && <Badge>{row.role}</Badge>)],
          ["Expires", (row) => <Remaining until={row.not_after} span={span} />],
          may(`${mount}revoke`, "update") && [
            ACTIONS,
            (row) =>
              !row.is_ca && (
                <Button label={`Revoke ${row.common_name}`} onClick={() => revoke(row)}>
                  Revoke
                </Button>
              ),
          ],
        ]}
      />
    </>
  );
}

function Authority({ mount, span }: { mount: string; span: Span }) {
  const roles = dataOf(useLoad(mount, () => namesIn(mount, "roles", "issue"), POLLED)) ?? [];
  const may = useRights(...roles.map((role) => `${mount}issue/${role}`));
  const usable = roles.filter((role) => may(`${mount}issue/${role}`, "update"));
  const path = `${mount}expiring`;
  // Not polled: the server reads all certificates of the mount for it.
  const expiring = useLoad([path, span], () =>
    ifAllowed(path, "read", () => read<PkiExpiring>(path, { within: SPANS[span], limit: ROWS_MAX })),
  );
  const action = usable.length > 0 && (
    <Button icon="plus" label={`Get a certificate from ${mount}`} onClick={() => issue(mount, usable)}>
      Get a certificate
    </Button>
  );
  return (
    <Card title={mount} actions={action}>
      <Await of={expiring}>
        {(found) =>
          found ? (
            <Timeline mount={mount} span={span} expiring={found} />
          ) : (
            <Empty icon="key" title="You may not see what this CA has issued" />
          )
        }
      </Await>
    </Card>
  );
}

export function Certificates() {
  const [span, setSpan] = useState<Span>("30 days");
  const mounts = mountsOf("pki");
  if (mounts.length === 0)
    return (
      <Card>
        <Empty icon="key" title="There is no certificate authority" action={<Copyable name="command" text="conclave pki init --help" />}>
          With a CA, services get TLS certificates that the agent renews.
        </Empty>
      </Card>
    );
  return (
    <>
      <div class="actions">
        <span class="muted">Expiring within</span>
        <Choice label="Expiring within" options={Object.keys(SPANS) as Span[]} value={span} onChange={setSpan} />
      </div>
      {mounts.map(({ path }) => (
        <Authority key={path} mount={path} span={span} />
      ))}
    </>
  );
}
