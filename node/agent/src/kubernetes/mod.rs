//! Secrets for pods: as volumes (`csi`), and as Kubernetes' own Secrets (`secrets`).

mod api;
pub mod csi;
mod parameters;
pub mod secrets;
