//! The frame of the pages that come before a session.

import { useEffect, useState } from "preact/hooks";
import type { Children } from "../ui/basics.tsx";
import { Icon } from "../ui/icon.tsx";
import { Title } from "../ui/page.tsx";

export function Frame({ title, children }: Children & { title: string }) {
  return (
    <main class="entry">
      <div class="brand">
        <Icon name="logo" />
        Conclave
      </div>
      <div class="panel">
        <Title text={title} />
        {children}
      </div>
    </main>
  );
}

/** The credential after the `#` of a link. */
export function useFragment(): string {
  const [fragment, setFragment] = useState(location.hash.slice(1));
  useEffect(() => {
    // Browsers send no fragment to any server. This takes it out of the address bar too.
    const take = () => {
      if (location.hash) setFragment(location.hash.slice(1));
      history.replaceState(null, "", location.pathname);
    };
    take();
    addEventListener("hashchange", take);
    return () => removeEventListener("hashchange", take);
  }, []);
  return fragment;
}
