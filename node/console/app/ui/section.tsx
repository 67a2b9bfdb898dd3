//! A part of the console that has tabs, of which a caller gets those that they may use.

import type { ComponentChildren } from "preact";
import { link } from "../lib/router.ts";
import { Card, Empty } from "./basics.tsx";
import { type Link, Page } from "./page.tsx";

export type Tab = { name: string; isOffered: boolean; view: (query: URLSearchParams) => ComponentChildren };
export type Section = { name: string; tabs: () => Tab[] };

const slug = (name: string) => name.toLowerCase().replaceAll(" ", "-");

export function linksOf({ name, tabs }: Section): Link[] {
  return tabs()
    .filter((tab) => tab.isOffered)
    .map((tab) => ({ name: tab.name, href: link(`${slug(name)}/${slug(tab.name)}`) }));
}

export function NotFound() {
  return (
    <Page title="Not found">
      <Card>
        <Empty icon="search" title="There is no such page for you">
          The address is wrong, or your policies give no access to it.
        </Empty>
      </Card>
    </Page>
  );
}

export function SectionPage({ section, below, query }: { section: Section; below: string; query: URLSearchParams }) {
  const tab = section.tabs().find((one) => one.isOffered && (below === "" || slug(one.name) === below));
  if (!tab) return <NotFound />;
  return (
    <Page title={section.name} tabs={linksOf(section)} tab={tab.name}>
      <div key={tab.name} class="stack">
        {tab.view(query)}
      </div>
    </Page>
  );
}
