//! Importing files, which are dropped anywhere on the page or chosen by a button.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Fields } from "../lib/fields.ts";
import { type ReadKeys, readFiles } from "../lib/key-files.ts";
import { notify } from "../lib/notices.ts";
import { Button, type Children, complain } from "../ui/basics.tsx";

/** What a folder hands to the editor of a new secret. In memory, since values go into no address. */
export const handed: { name: string; fields: Fields | null; references: boolean } = { name: "", fields: null, references: false };

type ImportProps = {
  /** The secret or folder that gets the fields. */
  path: string;
  /** Returns the fields that it has. */
  present?: () => Promise<Fields>;
  /** Whether its references are expanded. */
  references?: boolean;
  take: (keys: ReadKeys, fileNames: string[]) => unknown;
};

/** The server reads the files, by the rules of `conclave import`. */
export function Import({ path, present, references = false, take }: ImportProps) {
  const read = async (files: File[]) => {
    const keys = await readFiles(files, { path, present: (await present?.())?.keys() ?? [], references });
    await take(
      keys,
      files.map((file) => file.name),
    );
    notify(keys.warnings);
  };
  return <ChooseFiles take={read}>Import</ChooseFiles>;
}

/** A failure of `take` is shown as a toast. */
export function ChooseFiles({ take, children }: Children & { take: (files: File[]) => unknown }) {
  const [isOver, setOver] = useState(false);
  const chooser = useRef<HTMLInputElement>(null);
  const open = (files: File[]) => files.length > 0 && Promise.resolve(files).then(take).catch(complain);
  useLayoutEffect(() => {
    const follow = (event: DragEvent) => {
      if (!event.dataTransfer?.types.includes("Files")) return;
      event.preventDefault();
      setOver(event.type === "dragover" || (event.type === "dragleave" && event.relatedTarget !== null));
      if (event.type === "drop") void open([...event.dataTransfer.files]);
    };
    const types = ["dragover", "dragleave", "drop"] as const;
    for (const type of types) addEventListener(type, follow);
    return () => types.forEach((type) => removeEventListener(type, follow));
  });
  const choose = ({ currentTarget }: { currentTarget: HTMLInputElement }) => {
    void open([...(currentTarget.files ?? [])]);
    currentTarget.value = "";
  };
  return (
    <>
      <Button icon="file" onClick={() => chooser.current?.click()}>
        {children}
      </Button>
      <input ref={chooser} type="file" multiple hidden onChange={choose} />
      {isOver && <div class="drop">Drop a .env, JSON or YAML file. You see its fields before anything is saved.</div>}
    </>
  );
}
