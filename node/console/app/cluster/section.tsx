//! The tabs of Cluster.

import { me } from "../lib/session.ts";
import type { Section } from "../ui/section.tsx";
import { Alerts } from "./alerts.tsx";
import { Audit } from "./audit.tsx";
import { Backups } from "./backups.tsx";
import { Doctor } from "./doctor.tsx";
import { Nodes } from "./nodes.tsx";

export const CLUSTER: Section = {
  name: "Cluster",
  tabs() {
    const { may } = me();
    const keepsBackups = may("sys/storage/raft/snapshot-auto/config/", "sudo") || may("sys/storage/raft/snapshot", "read");
    return [
      { name: "Nodes", isOffered: may("sys/cluster/members", "read"), view: () => <Nodes /> },
      { name: "Doctor", isOffered: may("sys/doctor", "sudo"), view: () => <Doctor /> },
      { name: "Backups", isOffered: keepsBackups, view: () => <Backups /> },
      { name: "Alerts", isOffered: may("sys/alerts", "sudo"), view: () => <Alerts /> },
      { name: "Audit", isOffered: may("sys/audit-query", "sudo"), view: (query) => <Audit query={query} /> },
    ];
  },
};
