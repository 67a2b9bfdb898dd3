//! The search through everything, from the keyboard: secrets by names, fields and labels, projects, pages, policies and people.

import { useEffect, useState } from "preact/hooks";
import { people } from "../access/directory.tsx";
import type { SecretMatch } from "../lib/api-types.ts";
import { ask, list } from "../lib/api.ts";
import { mayLeave } from "../lib/drafts.ts";
import { dataOf, failureOf } from "../lib/knowledge.ts";
import { findPlace, secretLink, stores } from "../lib/kv.ts";
import { useLoad, useSettled } from "../lib/load.ts";
import { projectLink } from "../lib/projects.ts";
import { go, link } from "../lib/router.ts";
import { me } from "../lib/session.ts";
import { Failure, PRIVATE } from "../ui/basics.tsx";
import { closeDialog, show } from "../ui/dialog.tsx";
import { Icon, type IconName } from "../ui/icon.tsx";
import { parts } from "./places.ts";

type Hit = { name: string; href: string; icon: IconName; note: string };

const SECRETS_SHOWN = 30;

function pages(): Hit[] {
  const fixed = parts().flatMap(({ name, href, icon, tabs }) => [
    { name, href, icon, note: "" },
    ...tabs.map((tab) => Object.assign({ icon, note: name }, tab)),
  ]);
  const projects = me().projects.map(({ name }): Hit => ({ name, href: projectLink(name), icon: "grid", note: "project" }));
  return [...projects, ...stores().map(({ path }): Hit => ({ name: path, href: secretLink(path), icon: "lock", note: "store" })), ...fixed];
}

async function names(): Promise<Hit[]> {
  const { may } = me();
  const [policies, persons] = await Promise.all([
    may("sys/policies/acl/", "list") ? list("sys/policies/acl") : [],
    may("sys/access/of/*", "read") ? people() : [],
  ]);
  return [
    ...policies
      .filter((name) => name !== "root")
      .map((name): Hit => ({ name, href: link(`access/policies/${name}`), icon: "file", note: "policy" })),
    ...[...new Set(persons.map(({ name }) => name))].map((name): Hit => ({
      name,
      href: link(`access/of/${name}`),
      icon: "people",
      note: "person",
    })),
  ];
}

async function secrets(text: string): Promise<{ hits: Hit[]; total: number }> {
  if (!text || !me().may("sys/secrets/search", "read")) return { hits: [], total: 0 };
  const { rows, total } = await ask<SecretMatch>("sys/secrets/search", "secrets", { text, words: true, limit: SECRETS_SHOWN });
  const noteOf = ({ fields, custom_metadata: labels }: SecretMatch) =>
    [...fields, ...Object.entries(labels).map((label) => label.join(": "))].join(", ");
  return { hits: rows.map((row) => ({ name: row.path, href: secretLink(row.path), icon: "key", note: noteOf(row) })), total };
}

function choose(hit: Hit | undefined): void {
  if (!hit || !mayLeave()) return;
  closeDialog();
  go(hit.href);
}

function Search() {
  const [typed, setTyped] = useState("");
  const [at, setAt] = useState(0);
  const [isEntered, setEntered] = useState(false);
  const text = typed.trim();
  const settled = useSettled(text, 120);
  const found = useLoad(settled, () => secrets(settled), { once: true });
  const named = useLoad("names", names, { once: true });
  const isReady = text === settled && found.state !== "loading" && (text === "" || named.state !== "loading");
  const failure = (text === settled && failureOf(found)) || (text !== "" && failureOf(named));
  const local = [...pages(), ...((text && dataOf(named)) || [])].filter(({ name }) => name.toLowerCase().includes(text.toLowerCase()));
  const remote = (text === settled && dataOf(found)?.hits) || [];
  const direct: Hit[] =
    findPlace(text) && ![...local, ...remote].some(({ name }) => name === text)
      ? [{ name: text, href: secretLink(text), icon: "next", note: "open this path" }]
      : [];
  const hits = [...local.slice(0, text ? 6 : 30), ...remote, ...direct];
  useEffect(() => void document.getElementById(`hit-${at}`)?.scrollIntoView({ block: "nearest" }), [at]);
  // Enter may come before the answer does.
  useEffect(() => {
    if (!isEntered || !isReady) return;
    setEntered(false);
    choose(hits[at]);
  });
  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: hits.length - 1, Enter: 0 }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    if (event.key !== "Enter") setAt((at + step) % Math.max(hits.length, 1));
    else if (failure && hits.length === 0) for (const part of [found, named]) part.askAgain();
    else setEntered(true);
  };
  const onInput = (event: { currentTarget: HTMLInputElement }) => {
    setTyped(event.currentTarget.value);
    setAt(0);
  };
  const more = (dataOf(found)?.total ?? 0) - remote.length;
  const status = () => {
    if (!isReady) return "Searching…";
    if (failure) return `The search has failed, so matches may be missing.${hits.length === 0 ? " Press Enter to search again." : ""}`;
    if (hits.length === 0) return "Nothing that you may list matches. Values are never searched.";
    return more > 0 ? `${more} more secrets match: type more.` : "↑ ↓ to choose, Enter to open";
  };
  return (
    <>
      <input
        {...PRIVATE}
        role="combobox"
        aria-label="Search"
        aria-expanded
        aria-controls="hits"
        aria-activedescendant={hits[at] && `hit-${at}`}
        placeholder="Projects, secrets, fields, labels, people, policies, pages"
        value={typed}
        onInput={onInput}
        onKeyDown={onKeyDown}
      />
      <div id="hits" role="listbox" aria-label="Results" tabIndex={-1}>
        {hits.map((hit, index) => (
          <a
            key={hit.href + hit.note}
            id={`hit-${index}`}
            role="option"
            aria-selected={index === at}
            tabIndex={-1}
            href={hit.href}
            onClick={closeDialog}
          >
            <Icon name={hit.icon} />
            <span class="name">{hit.name}</span>
            <small>{hit.note}</small>
          </a>
        ))}
      </div>
      <Failure error={failure} />
      <output class="muted">{status()}</output>
    </>
  );
}

export const openSearch = (): void => show("Search", <Search />, "palette");
