//! The recent alerts about unusual requests.

import { confirmRevocation } from "../access/tokens.tsx";
import type { Alerts as AlertList, ListedAlert } from "../lib/api-types.ts";
import { read, write } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { POLLED, useLoad } from "../lib/load.ts";
import { go, link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { Await, Badge, Card, Empty, Menu, Time } from "../ui/basics.tsx";
import { prompt } from "../ui/dialog.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";

function Actions({ alert: { id, rule, accessor, entity_id: entity, display_name: name } }: { alert: ListedAlert }) {
  const silence = () =>
    prompt(`Silence ${rule} for ${name}`, {
      inputs: { ttl: { label: "For", value: "8h" }, comment: { label: "Why" } },
      verb: "Silence",
      submit: (values) =>
        write(`sys/alerts/silences/alert-${id}`, { rule, ...(entity ? { entity_id: entity } : { accessor }), ...values }).then(
          () => "Silenced",
        ),
    });
  const { may } = me();
  return (
    <Menu
      label={`Actions for alert ${id}`}
      items={[
        !!entity && may("sys/audit-query", "sudo") && { name: "Show their requests", run: () => go(link("cluster/audit", { by: entity })) },
        !!(entity || accessor) && may("sys/alerts/silences/*", "sudo") && { name: "Silence…", run: silence },
        !!accessor &&
          may("auth/token/revoke-accessor", "update") && {
            name: "Revoke the token…",
            isDanger: true,
            run: () => confirmRevocation(accessor, name),
          },
      ]}
    />
  );
}

export function Alerts() {
  return (
    <Card title="Unusual requests">
      <Await of={useLoad("alerts", () => read<AlertList>("sys/alerts"), POLLED)}>
        {({ alerts }) => (
          <Table
            rows={alerts}
            keyOf={({ id }) => id}
            textOf={(alert) => [alert.rule, alert.display_name, ...alert.paths].join(" ")}
            empty={
              <Empty icon="check" title="No alerts">
                Only nodes with an audit device raise alerts.
              </Empty>
            }
            columns={[
              [
                "What",
                (alert) => (
                  <>
                    {alert.summary}
                    <small>{[...alert.paths, ...alert.networks].join(", ")}</small>
                  </>
                ),
              ],
              ["Rule", (alert) => <Badge tone="warn">{alert.rule}</Badge>],
              ["Who", (alert) => alert.display_name],
              [
                "Last",
                (alert) => (
                  <>
                    <Time at={alert.last_time} />
                    <small>{counted(alert.count, "time")}</small>
                  </>
                ),
              ],
              [ACTIONS, (alert) => <Actions alert={alert} />],
            ]}
          />
        )}
      </Await>
    </Card>
  );
}
