//! The tabs of Access.

import { me } from "../lib/session.ts";
import type { Section } from "../ui/section.tsx";
import { Groups, People, Roles } from "./directory.tsx";
import { Explain } from "./explain.tsx";
import { PolicyList } from "./policy.tsx";
import { Tokens } from "./tokens.tsx";

export const ACCESS: Section = {
  name: "Access",
  tabs() {
    const { may, rules } = me();
    const lists = (pattern: RegExp) => rules.some(({ path, capabilities }) => pattern.test(path) && capabilities.includes("list"));
    const reviews = may("sys/access/of/*", "read");
    return [
      {
        name: "People",
        isOffered: reviews || may("identity/entity/id/", "list") || lists(/^auth\/.*(\/users|\*)/),
        view: () => <People />,
      },
      { name: "Roles", isOffered: reviews || may("auth/token/roles/", "list") || lists(/^auth\/.*(\/role|\*)/), view: () => <Roles /> },
      { name: "Groups", isOffered: may("identity/group/id/", "list"), view: () => <Groups /> },
      { name: "Tokens", isOffered: may("auth/token/search", "sudo"), view: (query) => <Tokens query={query} /> },
      { name: "Policies", isOffered: may("sys/policies/acl/", "list"), view: () => <PolicyList /> },
      { name: "Explain", isOffered: may("sys/policies/explain", "update"), view: (query) => <Explain query={query} /> },
    ];
  },
};
