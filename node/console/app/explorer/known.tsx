//! The fields that an endpoint knows, each with its help and a button that adds it to the request.

import type { Json } from "../lib/json.ts";
import { type Draft, draftOf, typedFields } from "../secrets/draft.ts";
import { Button } from "../ui/basics.tsx";
import { ACTIONS, Table } from "../ui/table.tsx";
import type { Input } from "./endpoints.ts";

/** Numbers start as text, which the server takes too. */
const STARTS: Record<string, Json> = { boolean: true, array: [], object: {} };

export function Help({ schema }: Pick<Input, "schema">) {
  const text = `${schema.description ?? ""}${schema.enum ? ` One of \`${schema.enum.join("`, `")}\`.` : ""}`;
  return <p class="muted">{text.split("`").map((part, at) => (at % 2 === 1 ? <code key={at}>{part}</code> : part))}</p>;
}

export function KnownFields({ inputs, draft, change }: { inputs: Input[]; draft: Draft; change: (draft: Draft) => void }) {
  if (inputs.length === 0) return null;
  const add = ({ name, schema }: Input) => {
    const fields = typedFields(draft);
    if (!fields.has(name))
      change(draftOf(fields.set(name, schema.enum?.[0] ?? STARTS[schema.type ?? ""] ?? ""), draft.mode === "JSON" ? "JSON" : "Fields"));
  };
  return (
    <div class="known-fields">
      <Table
        rows={inputs}
        keyOf={({ name }) => name}
        textOf={({ name, schema }) => `${name} ${schema.description}`}
        columns={[
          ["Field", ({ name }) => <code>{name}</code>],
          ["Type", ({ schema, isRequired }) => `${schema["x-conclave-type"] ?? schema.type}${isRequired ? ", required" : ""}`],
          ["Meaning", ({ schema }) => <Help schema={schema} />],
          [ACTIONS, (input) => <Button kind="quiet" icon="plus" label={`Add ${input.name}`} onClick={() => add(input)} />],
        ]}
      />
    </div>
  );
}
