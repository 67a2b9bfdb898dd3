//! What `conclave doctor` finds, with the remedies.

import type { DoctorFinding, DoctorReport } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import type { With } from "../lib/derived.ts";
import { counted } from "../lib/format.ts";
import { dataOf } from "../lib/knowledge.ts";
import { useLoad } from "../lib/load.ts";
import { Await, Badges, Button, Card, Copyable, Empty } from "../ui/basics.tsx";
import { Icon } from "../ui/icon.tsx";

export function Doctor() {
  const loaded = useLoad("doctor", () => read<With<DoctorReport, "findings">>("sys/doctor"));
  const finding = ({ problem, remedy, nodes, commands }: DoctorFinding) => (
    <li key={problem + nodes.join()}>
      <Icon name="warning" />
      <div>
        <h3>
          {problem} <Badges names={nodes} />
        </h3>
        <p class="muted">{remedy}.</p>
        {commands.length > 0 && <Copyable name="commands" text={commands.join("\n")} />}
      </div>
    </li>
  );
  const report = dataOf(loaded);
  return (
    <Card
      title={report ? counted(report.findings.length, "finding") : "Findings"}
      actions={<Button onClick={loaded.askAgain}>Check again</Button>}
    >
      <Await of={loaded}>
        {({ findings }) =>
          findings.length > 0 ? <ul class="findings">{findings.map(finding)}</ul> : <Empty icon="check" title="No problems found" />
        }
      </Await>
    </Card>
  );
}
