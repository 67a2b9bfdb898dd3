//! Importing files into the environments of a project.

import { useState } from "preact/hooks";
import { messageOf } from "../lib/advice.ts";
import { disputeWarning } from "../lib/env-dialects.ts";
import { type Conversion, convertVariables, withReferences } from "../lib/env-references.ts";
import { type Fields, fromFiles, hasReference, isEnvFile, textOf } from "../lib/fields.ts";
import { environmentsOfFiles, isTemplate, misfitOf } from "../lib/file-names.ts";
import { useLoad, useSettled } from "../lib/load.ts";
import type { Project } from "../lib/projects.ts";
import { Await, Check, Notice } from "../ui/basics.tsx";
import { show } from "../ui/dialog.tsx";
import { SecretName } from "./edit.tsx";
import { type Batch, Review } from "./review.tsx";

/** What the files for one environment hold. */
type Imported = Conversion & { environment: string; fields: Fields };

/** Files of settings, which nobody wants as the value of one key. */
const SETTINGS = /\.(ya?ml|toml|ini|properties|tfvars)$/i;

async function readFiles(project: Project, environment: string, files: File[]): Promise<Imported> {
  const names = files.map(({ name }) => name).join(", ");
  const fields = await fromFiles(files).catch((error: unknown) => {
    throw files.some(({ name }) => String(error).includes(name)) ? error : new Error(`${names}: ${messageOf(error)}`, { cause: error });
  });
  if (fields.size === 0) throw new Error(`There are no keys in ${names}. Choose “leave out” for it.`);
  const isManifest = fields.has("apiVersion") && fields.has("kind");
  if (isManifest || files.some(({ name }) => SETTINGS.test(name) && fields.has(name))) {
    throw new Error(
      `Cannot read the keys of ${names}. The console imports .env, JSON, and YAML with one NAME: value on each line. ` +
        `For multi-line YAML values or a Kubernetes Secret, run: conclave import -project=${project.name} -env=${environment} FILE`,
    );
  }
  const conversions = (await Promise.all(files.filter(isEnvFile).map(textOf))).map(convertVariables);
  const converted = new Map(conversions.flatMap((one) => Array.from(one.converted)));
  // A file with nothing to convert may have Conclave's own references, which the review offers to expand.
  const kept = conversions.flatMap((one) => one.kept).filter((name) => converted.size > 0 || !hasReference(fields.get(name) ?? ""));
  return { environment, fields, converted, kept, disputed: conversions.flatMap((one) => one.disputed) };
}

type ReviewProps = { project: Project; secret: string; imports: Imported[]; converts: boolean; setConverts: (isOn: boolean) => void };

function ReviewImport({ project, secret, imports, converts, setConverts }: ReviewProps) {
  const convertible = [...new Set(imports.flatMap(({ converted }) => Array.from(converted.keys())))];
  const kept = [...new Set(imports.flatMap((one) => one.kept))];
  const disputed = [...new Set(imports.flatMap((one) => one.disputed))];
  const batchOf = ({ environment, fields, converted }: Imported): Batch => {
    if (!converts || converted.size === 0)
      return { environment, changes: [{ secret, set: Object.fromEntries(fields), references: false }] };
    return { environment, changes: [{ secret, set: Object.fromEntries(withReferences(fields, converted)), references: true }] };
  };
  return (
    <>
      {convertible.length > 0 && (
        <div>
          <Check checked={converts} onChange={setConverts}>
            {"Convert ${OTHER} to references"}
          </Check>
          <small>
            For {convertible.join(", ")}, programs get{" "}
            {converts ? "the expanded value, as from a dotenv library." : "the text ${OTHER} itself."}
          </small>
        </div>
      )}
      {kept.length > 0 && (
        <Notice tone="warn">
          Not converted: {kept.join(", ")}. {"Only ${OTHER} outside single quotes is converted, and OTHER must be set on an earlier line."}
        </Notice>
      )}
      {disputed.length > 0 && <Notice tone="warn">{disputeWarning(disputed)}</Notice>}
      <Review project={project} batches={imports.map(batchOf)} />
    </>
  );
}

function ImportFiles({ project, files, first }: { project: Project; files: File[]; first: string }) {
  const [targets, setTargets] = useState(() =>
    environmentsOfFiles(
      files.map(({ name }) => name),
      project.environments,
    ),
  );
  const [converts, setConverts] = useState(true);
  const [typed, setTyped] = useState(first);
  const secret = useSettled(typed.trim(), 300);
  const filesFor = (environment: string) => files.filter((_, at) => targets[at] === environment);
  const used = project.environments.flatMap(({ name }) => (targets.includes(name) ? name : []));
  const loaded = useLoad(targets, () => Promise.all(used.map((name) => readFiles(project, name, filesFor(name)))), { once: true });
  return (
    <div class="form">
      <div class="columns">
        {files.map((file, at) => (
          <label key={at} class="named">
            <span>{file.name}</span>
            <select value={targets[at]} onChange={(event) => setTargets(targets.with(at, event.currentTarget.value))}>
              <option value="">leave out</option>
              {project.environments.map((one) => (
                <option
                  key={one.name}
                  value={one.name}
                  disabled={isTemplate(file.name) || !!misfitOf(file.name, one, project.environments)}
                >
                  to {one.name}
                </option>
              ))}
            </select>
          </label>
        ))}
        <SecretName value={typed} onChange={setTyped} />
      </div>
      {targets.includes("") && (
        <Notice tone="warn">
          Left out, unless you choose an environment: {files.flatMap(({ name }, at) => (targets[at] ? [] : name)).join(", ")}. Templates are
          always left out, and no file goes from production to a test environment or the other way.
        </Notice>
      )}
      {used.length > 0 && secret === typed.trim() && (
        <Await of={loaded}>
          {(imports) => <ReviewImport project={project} secret={secret} imports={imports} converts={converts} setConverts={setConverts} />}
        </Await>
      )}
    </div>
  );
}

export function importFiles(project: Project, secret: string, files: File[]): void {
  show(`Import into ${project.name}`, <ImportFiles project={project} files={files} first={secret} />, "wide");
}
