//! Secrets in KV mounts.
