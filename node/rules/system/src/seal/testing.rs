//! Shared by the seal's tests: one cluster, its time and its keys.

use conclave_kernel::crypto::ClusterId;
use conclave_kernel::testing::START_MS as NOW_MS;

use crate::seal::{Initialized, NewSlot, Parameters, Slot, StaticKey, initialize};

pub(super) const CLUSTER: ClusterId = [0xc1; 16];

pub(super) fn static_key(byte: u8) -> StaticKey {
    StaticKey::new("key-1", &[byte; 32]).unwrap()
}

pub(super) fn kms_slot(name: &str) -> NewSlot {
    let slot =
        Slot { name: name.to_owned(), kind: "transit".to_owned(), ciphertext: vec![1], ..Slot::default() };
    NewSlot { slot, key: [5; 32].into() }
}

pub(super) fn shamir(shares: u8, threshold: u8) -> Initialized {
    let parameters = Parameters { shares, threshold, slots: Vec::new() };
    initialize(&parameters, CLUSTER, NOW_MS, &mut conclave_kernel::crypto::testing::seeded(7)).unwrap()
}
