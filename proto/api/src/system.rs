//! Mounts, leases, audit, alerts, history and trash.
