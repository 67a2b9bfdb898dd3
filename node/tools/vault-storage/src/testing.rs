//! Makes inputs for tests and fuzzing. Keys and nonces are constant, so it is not for real secrets.

use std::collections::BTreeMap;

use aws_lc_rs::aead::{Aad, Nonce};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::write::GzEncoder;
use prost::Message as _;
use serde_json::json;

use crate::barrier::{KEYRING, Keyring};
use crate::seal::{self, Blob, Seal};
use crate::sealed::Sealed;
use crate::snapshot::{META, SEALED_SUMS, STATE, SUMS, StoredEntry, sum_line};
use crate::store::Store;
use crate::{Bytes, Error};

/// The sole key share of [`storage`].
pub const SHARE: [u8; 32] = [1; 32];
pub const ROOT_KEY: [u8; 32] = [2; 32];
pub const KEY: [u8; 32] = [3; 32];

/// Values by their keys, or the files of an archive by their names.
pub type Entries = BTreeMap<String, Vec<u8>>;

impl Store {
    /// A store of just these entries, which are in clear.
    pub fn from_entries(entries: &[(&str, &[u8])]) -> Result<Self, Error> {
        let sealed = Sealed::copy(&drop, |sink| {
            encrypted(&KEY, entries).iter().try_for_each(|(key, value)| sink(key, value))?;
            Ok((jiff::Timestamp::UNIX_EPOCH, None))
        })?;
        sealed.into_store(Keyring::of_one(&KEY), "", &mut |_| Ok(shares()))
    }
}

pub fn shares() -> Seal {
    Seal::Shares(Bytes::new(SHARE.to_vec()))
}

/// Nonce, ciphertext and tag.
pub fn encrypt(key: &[u8; 32], associated: &str, value: &[u8]) -> Vec<u8> {
    let (cipher, mut text) = (seal::cipher(key).expect("the key has its length"), value.to_vec());
    let nonce = Nonce::assume_unique_for_key([0; 12]);
    cipher.seal_in_place_append_tag(nonce, Aad::from(associated), &mut text).expect("the value is short");
    [&[0; 12][..], &text].concat()
}

/// As the barrier stores them.
pub fn encrypted(key: &[u8; 32], entries: &[(&str, &[u8])]) -> Entries {
    let stored = |path, value| [&[0, 0, 0, 1, 2][..], &encrypt(key, path, value)].concat();
    entries.iter().map(|&(path, value)| (path.to_owned(), stored(path, value))).collect()
}

fn blob(value: &str) -> Vec<u8> {
    Blob { ciphertext: encrypt(&SHARE, "", value.as_bytes()), ..Blob::default() }.encode_to_vec()
}

/// The entries that lead from [`SHARE`] to `key`, in the namespace of `prefix`.
pub fn keys(prefix: &str, key: &[u8; 32]) -> Entries {
    let keyring = json!({ "Keys": [{ "Term": 1, "Value": STANDARD.encode(key) }] }).to_string();
    let mut all = encrypted(&ROOT_KEY, &[(&format!("{prefix}{KEYRING}"), keyring.as_bytes())]);
    all.insert(format!("{prefix}{}", seal::ROOT_KEY), blob(&json!([STANDARD.encode(ROOT_KEY)]).to_string()));
    all
}

/// The smallest storage that opens, with `entries` added or replaced.
pub fn storage(entries: &[(&str, &[u8])]) -> Entries {
    let own: [(&str, &[u8]); 3] = [
        ("core/mounts", br#"{"entries": [{"path": "sys/", "type": "system", "uuid": "s"}]}"#),
        ("core/auth", br#"{"entries": [{"path": "token/", "type": "token", "uuid": "t"}]}"#),
        ("core/cluster/local/info", br#"{"id": "cluster"}"#),
    ];
    let mut all = keys("", &KEY);
    all.insert(seal::CONFIG.to_owned(), br#"{"type": "shamir", "secret_threshold": 1}"#.to_vec());
    all.extend(encrypted(&KEY, &own).into_iter().chain(encrypted(&KEY, entries)));
    all
}

/// The content of `state.bin`.
pub fn state(storage: Entries) -> Vec<u8> {
    storage
        .into_iter()
        .flat_map(|(key, value)| StoredEntry { key, value }.encode_length_delimited_to_vec())
        .collect()
}

/// The files of its snapshot.
pub fn members(state: Vec<u8>) -> Entries {
    let mut all = Entries::from([(META.to_owned(), br#"{"Index": 7}"#.to_vec()), (STATE.to_owned(), state)]);
    let [meta, state] = [META, STATE].map(|name| sum_line(digest(&SHA256, &all[name]).as_ref(), name));
    all.insert(SUMS.to_owned(), format!("{meta}\n{state}\n").into_bytes());
    all.insert(SEALED_SUMS.to_owned(), blob(&format!("{state}\n{meta}\n")));
    all
}

pub fn tar(members: &Entries) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, content) in members {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, name, &content[..]).expect("memory takes it");
    }
    archive.into_inner().expect("memory takes it")
}

pub fn gzip(bytes: &[u8], level: u32) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::new(level));
    std::io::Write::write_all(&mut encoder, bytes).and_then(|()| encoder.finish()).expect("memory takes it")
}

/// Opens a snapshot with [`SHARE`].
pub fn open(mut snapshot: &[u8], namespace: &str) -> Result<Store, Error> {
    Sealed::read_snapshot(&mut snapshot, &drop)?.open(namespace, &mut |_| Ok(shares()), &drop)
}
