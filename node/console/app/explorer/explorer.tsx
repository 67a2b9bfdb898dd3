//! One form for any endpoint of the API, with the same request as a command line.

import { useState } from "preact/hooks";
import { useRevealed } from "../lib/access-end.ts";
import { useAction } from "../lib/action.ts";
import { messageOf } from "../lib/advice.ts";
import { send, type Write } from "../lib/api.ts";
import { useDraft } from "../lib/drafts.ts";
import { parse, stringify } from "../lib/json.ts";
import { useLoad } from "../lib/load.ts";
import { link } from "../lib/router.ts";
import { refreshSession } from "../lib/session.ts";
import { download } from "../lib/transfer.ts";
import { DraftInput } from "../secrets/draft-input.tsx";
import { draftOf, typedFields } from "../secrets/draft.ts";
import { Await, Card, Check, Choice, Copyable, Empty, Failure, Filter, Notice, PRIVATE } from "../ui/basics.tsx";
import { Form } from "../ui/form.tsx";
import { Page } from "../ui/page.tsx";
import { planWrite, review } from "../ui/reviewed.tsx";
import { asCommand, asCurl, type Endpoint, hasBody, loadEndpoints, queryOf, type Request } from "./endpoints.ts";
import { Help, KnownFields } from "./known.tsx";

/** `question` is the request that has got this answer. */
type Result = { question: string; status: number; text: string };

const questionOf = ({ method, path, fields }: Request) => stringify([method, path, [...fields]]);

/** The endpoints at which a write stops the service, or ends or replaces something, by a word of their path. */
const DRASTIC =
  /\b(sys\/seal$|step-down|leave|remove|revoke|destroy|purge|trim|offboard|merge|remount|rotate-root|delete(?!-)|snapshot(-force|-undo)?$)\b/;

function writeOf(request: Request): Write {
  const { method, path, fields } = request;
  const headers: Record<string, string> = method === "PATCH" ? { "Content-Type": "application/merge-patch+json" } : {};
  const options = { headers, query: queryOf(request), ...(hasBody(method) && { body: Object.fromEntries(fields) }) };
  return { method: method === "LIST" ? "GET" : method, path, options };
}

async function perform(request: Request): Promise<Result> {
  const { method, path } = request;
  if (path.startsWith("sys/events/subscribe")) throw new Error("This endpoint returns a continuous stream. Use conclave watch.");
  const write = writeOf(request);
  const response = await send(write.method, path, write.options);
  if (method !== "GET" && method !== "LIST") void refreshSession().catch(() => null);
  const [status, type] = [response.status, response.headers.get("Content-Type") ?? ""];
  if (!/json|text/.test(type)) {
    download(path.replace(/.*\//, ""), await response.blob());
    return { question: questionOf(request), status, text: "" };
  }
  const text = await response.text();
  return { question: questionOf(request), status, text: text && type.includes("json") ? stringify(parse(text), 2) : text };
}

type PartsProps = { endpoint: Endpoint; parts: Record<string, string>; setParts: (parts: Record<string, string>) => void };

function PathParts({ endpoint, parts, setParts }: PartsProps) {
  return endpoint.parts.map(({ name, schema }) => (
    <div key={name}>
      <label class="named">
        <span>{name}</span>
        <input
          {...PRIVATE}
          list={name}
          value={parts[name] ?? ""}
          onInput={(event) => setParts({ ...parts, [name]: event.currentTarget.value })}
        />
      </label>
      {schema.description && <Help schema={schema} />}
      <datalist id={name}>
        {(name === "mount" ? endpoint.mounts : schema.enum)?.map((value) => (
          <option key={value}>{value}</option>
        ))}
      </datalist>
    </div>
  ));
}

function RequestForm({ endpoint }: { endpoint: Endpoint }) {
  const [method, setMethod] = useState([...endpoint.methods.keys()][0] ?? "GET");
  const [parts, setParts] = useState<Record<string, string>>({ mount: endpoint.mounts[0] ?? "" });
  const [draft, setDraft] = useState(() => draftOf(new Map(), "Fields"));
  const [program, setProgram] = useState<"conclave" | "curl">("conclave");
  const [last, setResult] = useRevealed<Result | null>(null);
  const [sent, setSent] = useState(draft);
  useDraft(draft !== sent && (draft.text !== "" || draft.rows.some(({ text }) => text !== "")));
  const switching = useAction("Edit as");
  const names = endpoint.parts.map(({ name }) => name);
  const inputs = (endpoint.inputs.get(method) ?? []).filter(({ mounts }) => mounts?.includes(parts.mount ?? "") ?? true);
  const hasSecret = inputs.some(({ schema }) => schema.format === "password");
  const request = (): Request => ({
    method,
    path: endpoint.path.replace(/\{(\w+)\}/g, (_, name: string) => parts[name] ?? ""),
    fields: typedFields(draft),
  });
  let command;
  let result: Result | null = null;
  try {
    if (last?.question === questionOf(request())) result = last;
    command = <Copyable name="command" text={(program === "curl" ? asCurl : asCommand)(request())} />;
  } catch (error) {
    command = <p class="muted">{messageOf(error)}</p>;
  }
  const submit = async () => {
    setResult(null);
    const asked = request();
    const lacking = names.find((name) => !parts[name] && !(method === "LIST" && name === "path"));
    if (lacking) throw new Error(`Fill in the ${lacking}.`);
    const work = async () => {
      setResult(await perform(asked));
      setSent(draft);
    };
    // The answer is shown as it is, which `confirmThen` would not pass on.
    const confirm = (verb: string, text: string) =>
      review(`${verb} ${asked.path}`, {
        above: <p>{text}</p>,
        verb,
        isDanger: true,
        dryRun: () => planWrite(writeOf(asked)),
        submit: work,
      });
    if (method === "DELETE") confirm("Delete", "You may not be able to undo this.");
    else if (hasBody(method) && DRASTIC.test(endpoint.path)) confirm("Send", `${endpoint.methods.get(method)} This takes effect at once.`);
    else await work();
  };
  return (
    <div class="stack">
      <Card
        title={<code>{endpoint.path}</code>}
        actions={<Choice label="Method" options={[...endpoint.methods.keys()]} value={method} onChange={setMethod} />}
      >
        <div class="stack padded">
          <p>{endpoint.methods.get(method)}</p>
          {endpoint.path === "{mount}/data/{path}" && hasBody(method) && (
            <Notice>
              Put the secret's fields under <code>data</code>: choose JSON, and write <code>{'{"data": {"name": "value"}}'}</code>. Or use
              the editor in <a href={link("secrets")}>Secrets</a>.
            </Notice>
          )}
          <PathParts endpoint={endpoint} parts={parts} setParts={setParts} />
        </div>
        <div class="toolbar">
          <h3>{hasBody(method) ? "Fields" : "Parameters"}</h3>
          <Choice
            label="Edit as"
            options={["Fields", "JSON"]}
            value={draft.mode === "JSON" ? "JSON" : "Fields"}
            onChange={(mode) => switching.run(() => setDraft(draftOf(typedFields(draft), mode)))}
          />
        </div>
        <DraftInput key={hasSecret} isOpen={!hasSecret} draft={draft} change={setDraft} />
        <KnownFields inputs={inputs} draft={draft} change={setDraft} />
      </Card>
      <Failure error={switching.error} />
      {/* An error belongs to its request, as an answer does. */}
      <Form key={stringify([method, parts, draft.text, draft.rows])} verb="Send" submit={submit} />
      {result && (
        <Notice tone="good">
          The response has the status {result.status}
          {result.text ? "." : ", and nothing to show."}
        </Notice>
      )}
      {result?.text && <Copyable name="answer" text={result.text} />}
      <Card title="In a terminal" actions={<Choice label="Program" options={["conclave", "curl"]} value={program} onChange={setProgram} />}>
        <div class="padded">{command}</div>
      </Card>
    </div>
  );
}

function Endpoints({ endpoints, chosen }: { endpoints: Endpoint[]; chosen: string | null }) {
  const [filter, setFilter] = useState("");
  const [showsAll, setShowsAll] = useState(false);
  const words = filter.toLowerCase().split(" ");
  const matches = ({ path, methods }: Endpoint) =>
    words.every((word) => `${path} ${[...methods.values()].join(" ")}`.toLowerCase().includes(word));
  const found = endpoints.filter((endpoint) => (showsAll || endpoint.isNamed) && matches(endpoint));
  return (
    <Card>
      <div class="toolbar">
        <Filter label="Find an endpoint" value={filter} onChange={setFilter} />
      </div>
      <nav class="endpoints" aria-label="Endpoints">
        {found.map(({ path }) => (
          <a key={path} href={link("api", { path })} aria-current={path === chosen ? "page" : undefined}>
            {path}
          </a>
        ))}
        {found.length === 0 && <Empty icon="search" title="No endpoint matches" />}
      </nav>
      <div class="toolbar below">
        <Check checked={showsAll} onChange={setShowsAll}>
          Include endpoints that you may not use
        </Check>
      </div>
    </Card>
  );
}

export function Explorer({ query }: { query: URLSearchParams }) {
  const chosen = query.get("path");
  return (
    <Page title="API">
      <Await of={useLoad("endpoints", loadEndpoints)}>
        {(endpoints) => {
          const endpoint = endpoints.find(({ path }) => path === chosen);
          return (
            <div class="split listed">
              <Endpoints endpoints={endpoints} chosen={chosen} />
              {endpoint ? (
                <RequestForm key={chosen} endpoint={endpoint} />
              ) : (
                <Card>
                  <Empty icon="terminal" title="Choose an endpoint">
                    Any API request can be sent from here, or copied as a command.
                  </Empty>
                </Card>
              )}
            </div>
          );
        }}
      </Await>
    </Page>
  );
}
