//! Proves the contract below engines and wire APIs with a toy of each, on a real cluster in this process.

mod cluster;
mod toy_api;
pub mod toy_engine;
