//! The frame of the pages that come before a session.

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
