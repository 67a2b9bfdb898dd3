//! What chaos and the benchmarks share to test availability: [`syncs`] that are slow or hang, a [`flood`],
//! and the modest [`client`] that must be served meanwhile. All work from outside, on any build of Conclave
//! and on OpenBao.

pub mod client;
pub mod flood;
pub mod syncs;
