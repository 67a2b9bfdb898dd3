//! Delivers secrets to pods as volumes (`csi`) and as Kubernetes Secrets (`sync`). `hooks` serves the Helm
//! chart.

mod api;
pub mod csi;
pub mod hooks;
pub mod sync;
