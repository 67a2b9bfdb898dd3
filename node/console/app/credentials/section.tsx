//! The tabs of Credentials.

import { me } from "../lib/session.ts";
import type { Section } from "../ui/section.tsx";
import { Certificates } from "./certificates.tsx";
import { Databases } from "./databases.tsx";
import { mountsOf } from "./engines.ts";
import { Failing, Leases } from "./leases.tsx";
import { Totp } from "./totp.tsx";
import { Transit } from "./transit.tsx";

export const CREDENTIALS: Section = {
  name: "Credentials",
  tabs() {
    const { may } = me();
    const has = (...types: string[]) => mountsOf(...types).length > 0 || may("sys/mounts/*", "create", "update");
    return [
      { name: "Databases", isOffered: has("database", "rabbitmq"), view: () => <Databases /> },
      { name: "Certificates", isOffered: has("pki"), view: () => <Certificates /> },
      { name: "Leases", isOffered: may("sys/leases/search", "sudo"), view: (query) => <Leases query={query} /> },
      { name: "Failing", isOffered: may("sys/failing", "sudo"), view: () => <Failing /> },
      { name: "Transit", isOffered: has("transit"), view: () => <Transit /> },
      { name: "TOTP", isOffered: has("totp"), view: () => <Totp /> },
    ];
  },
};
