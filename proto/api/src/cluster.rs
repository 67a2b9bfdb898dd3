//! Nodes, seals, backups and sites.
