//! Secrets for pods: as volumes (`csi`), and as Kubernetes' own Secrets (`sync`). And what the Helm chart needs (`hooks`).

mod api;
pub mod csi;
pub mod hooks;
pub mod sync;
