//! Secrets for pods: as volumes (`csi`), and as Kubernetes' own Secrets (`secrets`). And what the Helm chart needs (`hooks`).

mod api;
pub mod csi;
pub mod hooks;
mod parameters;
pub mod secrets;
