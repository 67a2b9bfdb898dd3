//! What ends soon at a certificate authority: its issuers, its roles, and the certificates that have no successor.

import { useState } from "preact/hooks";
import type { PkiExpiring, PkiExpiringCertificate } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { useLoad } from "../lib/load.ts";
import { Await, Badge, Choice, Empty, Notice, Time } from "../ui/basics.tsx";
import { PagedTable, usePages } from "../ui/paged.tsx";

const DAY_S = 86_400;
const SPANS = { "7 days": 7 * DAY_S, "30 days": 30 * DAY_S, "1 year": 365 * DAY_S };
type Span = keyof typeof SPANS;
const USUAL_SPAN: Span = "30 days";

export const nameOf = (row: PkiExpiringCertificate): string => row.common_name || (row.alt_names[0] ?? row.serial_number);

export const nameCell = (row: PkiExpiringCertificate) => (
  <>
    {nameOf(row)}
    <small>{row.alt_names.filter((name) => name !== nameOf(row)).join(", ")}</small>
    <small>
      <code>{row.serial_number}</code>
    </small>
  </>
);

export const roleCell = (row: PkiExpiringCertificate) =>
  row.is_ca ? <Badge tone="accent">authority</Badge> : row.role && <Badge>{row.role}</Badge>;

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

/** Not polled: the server reads all certificates of the mount for it. */
export function Outlook({ mount }: { mount: string }) {
  const loaded = useLoad(mount, () => read<PkiExpiring>(`${mount}expiring`, { within: SPANS[USUAL_SPAN], limit: 1 }));
  return (
    <Await of={loaded}>
      {({ issuers, roles, total }) => (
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
          {total > 0 && (
            <Notice>
              Expiring within {USUAL_SPAN}, without a successor: {counted(total, "certificate")}.
            </Notice>
          )}
        </>
      )}
    </Await>
  );
}

/** It offers no revocation, because it leaves out the earlier certificates of each name, of which one may be the one that has leaked. */
export function Timeline({ mount }: { mount: string }) {
  const [span, setSpan] = useState(USUAL_SPAN);
  const pages = usePages([mount, span], async ({ after, limit }) => {
    const { certificates, total, next } = await read<PkiExpiring>(`${mount}expiring`, { within: SPANS[span], after, limit });
    return { rows: certificates, total, next };
  });
  return (
    <>
      <div class="toolbar">
        <Choice label="Expiring within" options={Object.keys(SPANS) as Span[]} value={span} onChange={setSpan} />
      </div>
      <p class="padded muted">Certificates that were renewed with the same names are left out.</p>
      <PagedTable
        of={pages}
        keyOf={(row) => row.serial_number}
        empty={<Empty icon="check" title={`Nothing expires within ${span}`} />}
        columns={[
          ["Name", nameCell],
          ["Role", roleCell],
          ["Expires", (row) => <Remaining until={row.not_after} span={span} />],
        ]}
      />
    </>
  );
}
