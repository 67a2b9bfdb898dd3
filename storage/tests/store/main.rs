//! Tests of the store on real disks. `points.rs` is a program of its own, since fail points belong to the whole process.

#[path = "../common/mod.rs"]
mod common;
mod copies;
mod durability;
mod reader;
mod reclaim;
mod recover;
mod scale;
mod snapshots;
mod suite;
