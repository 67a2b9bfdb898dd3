//! The storage of a Vault or OpenBao, and its key shares. The first byte says which layer gets the input: the others are made
//! around it, since no mutation passes a checksum or a cipher.

use std::io::Read as _;

use conclave_vault_storage::Shares;
use conclave_vault_storage::testing::{ROOT_KEY, encrypted, gzip, members, open, state, storage, tar};

use crate::canary;

/// The size at which a compressed value is skipped, because it may cost more memory than a target is allowed.
/// A unit test covers the real limit.
const DECOMPRESSED_BYTES_MAX: u64 = 16 * 1024;

/// Asserts that a snapshot that opens has no entry that fails later, and that each entry is counted and
/// found.
fn check(snapshot: &[u8]) {
    let store = match open(snapshot, "") {
        Ok(store) => store,
        Err(error) => return canary::assert_absent(&error.0),
    };
    assert_eq!(store.keys("").count() as u64, store.count());
    for (entry, position) in store.scan("").zip(0..) {
        let entry = entry.expect("it was verified");
        assert_eq!(store.position(&entry.key), Ok(Some(position)));
    }
}

pub fn archive(input: &[u8]) {
    let Some((layer, bytes)) = input.split_first() else { return };
    // An error may name a storage key.
    if String::from_utf8_lossy(bytes).contains(canary::CANARY) {
        return;
    }
    match layer % 3 {
        0 => check(bytes),
        1 => check(&gzip(bytes, 0)),
        _ => check(&gzip(&tar(&members([&state(storage(&[])), bytes].concat())), 0)),
    }
}

pub fn entry(input: &[u8]) {
    let Some((kind, value)) = input.split_first() else { return };
    let value =
        str::from_utf8(value).map_or_else(|_| value.to_vec(), |text| canary::planted(text).into_bytes());
    let mut unpacked =
        flate2::read::GzDecoder::new(value.get(1..).unwrap_or_default()).take(DECOMPRESSED_BYTES_MAX);
    if std::io::copy(&mut unpacked, &mut std::io::sink()).is_ok_and(|bytes| bytes == DECOMPRESSED_BYTES_MAX) {
        return;
    }

    let encrypted_keys = ["core/mounts", "logical/i/packer/buckets/1", "core/namespaces/n"];
    let other_keys = ["core/seal-config", "core/hsm/barrier-unseal-keys", "logical/u/a"];
    let mut all = storage(&[]);
    match usize::from(kind % 7) {
        at @ 0..3 => {
            all = storage(&[(encrypted_keys[at], &value), ("namespaces/n/core/namespaces/n", &value)])
        }
        at @ 3..6 => all.extend([(other_keys[at - 3].to_owned(), value)]),
        _ => all.extend(encrypted(&ROOT_KEY, &[("core/keyring", &value)])),
    }
    check(&gzip(&tar(&members(state(all))), 0));
}

pub fn shares(input: &[u8]) {
    let Some((&threshold, text)) = input.split_first() else { return };
    let mut shares = Shares::new(threshold);
    for line in text.split(|byte| *byte == b'\n') {
        let before = shares.count();
        assert_eq!(shares.add(line).is_ok(), shares.count() > before);
    }
    assert_eq!(shares.key().is_some(), shares.count() == usize::from(threshold.max(1)));
}
