//! The frame of a view: its title, the way to it, its actions and its tabs.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { go } from "../lib/router.ts";
import { useStore } from "../lib/store.ts";
import type { Children } from "./basics.tsx";
import { covered } from "./dialog.tsx";

export type Link = { name: string; href: string };
type Props = Children & {
  title: string;
  above?: Link[];
  beside?: ComponentChildren;
  actions?: ComponentChildren;
  tabs?: Link[];
  tab?: string;
};

/** Names the tab, and has a screen reader go on at the new view's heading. */
export function Title({ text }: { text: string }) {
  const heading = useRef<HTMLHeadingElement>(null);
  const isCovered = useStore(covered);
  useEffect(() => {
    if (!heading.current?.offsetParent) return;
    document.title = `${text} · Conclave`;
    if (!document.activeElement?.matches("input, textarea, dialog *")) heading.current?.focus({ preventScroll: true });
  }, [text, isCovered]);
  return (
    <h1 ref={heading} tabIndex={-1}>
      {text}
    </h1>
  );
}

export function Page({ title, above = [], beside, actions, tabs = [], tab, children }: Props) {
  return (
    <>
      <header class="head">
        {above.length > 0 && (
          <nav class="crumbs" aria-label="Breadcrumb">
            {above.map(({ name, href }) => (
              <a key={href} href={href}>
                {name}
              </a>
            ))}
          </nav>
        )}
        <div class="title">
          <Title text={title} />
          {beside}
        </div>
        <div class="actions">{actions}</div>
      </header>
      {tabs.length > 1 && (
        <nav class="tabs" aria-label="Views">
          {tabs.map(({ name, href }) => (
            <a key={name} href={href} aria-current={name === tab ? "page" : undefined}>
              {name}
            </a>
          ))}
        </nav>
      )}
      {children}
    </>
  );
}

export function Redirect({ to }: { to: string }) {
  useLayoutEffect(() => go(to, true), [to]);
  return null;
}
