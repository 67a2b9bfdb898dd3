//! Inputs that are made here. Those of real servers are in `node/tests/wire/`.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use prost::Message as _;
use serde_json::json;

use crate::barrier::KEYRING;
use crate::snapshot::{META, SEALED_SUMS, STATE};
use crate::testing::{
    Entries, KEY, ROOT_KEY, encrypt, encrypted, gzip, keys, members, open, shares, state, storage, tar,
};
use crate::{Blob, Bytes, Error, Seal, Sealed, ShareError, Shares, Store, seal};

fn snapshot(storage: Entries) -> Vec<u8> {
    gzip(&tar(&members(state(storage))), 1)
}

fn with(mut entries: Entries, key: &str, value: &[u8]) -> Entries {
    entries.insert(key.to_owned(), value.to_vec());
    entries
}

fn without(mut entries: Entries, key: &str) -> Entries {
    entries.remove(key).unwrap();
    entries
}

#[track_caller]
fn assert_refused(opened: Result<Store, Error>, words: &str) {
    let error = opened.err().unwrap().0;
    assert!(error.contains(words), "{error}");
}

fn folder(storage: Entries) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for (key, value) in storage {
        let (folder, name) = key.trim_end_matches('/').rsplit_once('/').unwrap();
        let folder = root.path().join(folder);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(format!("_{name}")), json!({ "Value": STANDARD.encode(value) }).to_string())
            .unwrap();
    }
    root
}

fn open_folder(path: &Path) -> Result<Store, Error> {
    Sealed::read(path, &drop)?.open("", &mut |_| Ok(shares()), &drop)
}

#[test]
fn entries_are_found_through_several_levels_of_index() {
    let names: Vec<String> =
        (0..300).map(|n| format!("k/{:02}/{n:03}{}", n / 10, "x".repeat(n * 31))).collect();
    let entries: Vec<(&str, &[u8])> =
        names.iter().map(|name| (name.as_str(), &name.as_bytes()[..8])).collect();
    let store = Store::from_entries(&entries).unwrap();
    assert_eq!(store.keys("").collect::<Result<Vec<_>, _>>().unwrap(), names);
    for ((key, value), position) in entries.into_iter().zip(0..) {
        assert_eq!(*store.get(key).unwrap().unwrap(), value);
        assert_eq!((store.position(key), store.position(&format!("{key}!"))), (Ok(Some(position)), Ok(None)));
    }
    assert_eq!(
        (store.list("k/").unwrap().len(), store.scan("k/07/").count(), store.scan("z").count()),
        (30, 10, 0)
    );
    assert_eq!(Store::from_entries(&[]).unwrap().keys("").count(), 0);
}

#[test]
fn file_storage_has_the_order_of_its_keys_and_keys_that_no_file_name_shows() {
    let names = ["k/a", "k/a-b", "k/a/b", "k/a0", "k/_c/_d", "k/e.temp", "k/f/", "k/g//h"];
    let root = folder(storage(&names.map(|name| (name, name.as_bytes()))));
    fs::write(root.path().join(".DS_Store"), "").unwrap();
    let store = open_folder(root.path()).unwrap();
    assert_eq!(store.list("k/").unwrap(), ["_c/", "a", "a-b", "a/", "a0", "e.temp", "f", "g/"]);
    assert_eq!((&store.get("k/f/").unwrap().unwrap()[..], store.origin().index), (&b"k/f/"[..], None));
    let file = root.path().join("k/_a");
    fs::copy(root.path().join("k/_a0"), &file).unwrap();
    assert_refused(open_folder(root.path()), "k/a cannot be decrypted");
    for (length, words) in [(20, "cut short"), (0, "cut short"), (1 << 30, "larger than")] {
        fs::File::options().write(true).open(&file).unwrap().set_len(length).unwrap();
        assert_refused(open_folder(root.path()), words);
    }
    assert_refused(open_folder(&root.path().join("k")), "no core/_keyring");
}

#[test]
fn a_snapshot_that_is_cut_or_altered_anywhere_is_refused() {
    let good = snapshot(storage(&[("k/a", b"1")]));
    let store = open(&good, "").unwrap();
    assert_eq!(
        (store.count(), store.origin().index, store.origin().cluster_id.as_str()),
        (7, Some(7), "cluster")
    );
    for length in (0..good.len()).rev().step_by(7) {
        assert_refused(open(&good[..length], ""), "snapshot");
    }
    let whole = members(state(storage(&[("k/a", b"1")])));
    let less = members(state(storage(&[])));
    for (members, words) in [
        (with(whole.clone(), STATE, &less[STATE]), "its checksums do not match"),
        (with(whole.clone(), META, br#"{"Index": 8}"#), "its checksums do not match"),
        (with(less.clone(), SEALED_SUMS, &whole[SEALED_SUMS]), "sealed checksums do not match"),
        (with(less.clone(), SEALED_SUMS, b""), "sealed checksums"),
        (without(less.clone(), SEALED_SUMS), "has no SHA256SUMS.sealed"),
        (with(less.clone(), "other", b""), "not a Raft snapshot"),
        (members(less[STATE].repeat(2)), "out of order"),
        (members(vec![0xff; 20]), "larger than"),
        (with(less.clone(), META, &vec![b' '; 2 << 20]), "far more"),
        (members(state(with(storage(&[]), "wal/a", &vec![0; 4 << 20]))), "far more"),
    ] {
        assert_refused(open(&gzip(&tar(&members), 6), ""), words);
    }
    for key in storage(&[]).keys().filter(|key| *key != seal::ROOT_KEY) {
        assert_refused(open(&snapshot(without(storage(&[]), key)), ""), &format!("{key} is missing"));
    }
}

#[test]
fn an_entry_in_clear_is_damage_only_among_the_data_of_mounts() {
    let with_clear = |key: &str| open(&snapshot(with(storage(&[]), key, b"{}")), "");
    for key in ["sys/uiconfig_plaintext", "autopilot/non-voters", "core/lock", "of-a-later-release/a"] {
        assert!(with_clear(key).unwrap().get(key).unwrap().unwrap().is_empty(), "{key}");
    }
    for key in ["sys/policy/a", "sys/uiconfig", "logical/a/b", "auth/a/b"] {
        assert_refused(with_clear(key), "cannot be decrypted");
    }
}

#[test]
fn a_fault_of_a_compressed_entry_shows_at_the_opening() {
    let snappy = |bytes: &[u8]| {
        let mut encoder = snap::write::FrameEncoder::new(b"S".to_vec());
        encoder.write_all(bytes).unwrap();
        encoder.into_inner().unwrap()
    };
    let key = "logical/i/packer/buckets/1";
    let opened = |value: &[u8]| open(&snapshot(storage(&[(key, value), ("k/raw", b"Gx")])), "");
    for value in [snappy(b"[1]"), [b"G".to_vec(), gzip(b"[1]", 1)].concat()] {
        assert_eq!(opened(&value).unwrap().json(key), Ok(Some(json!([1]))));
        assert_refused(opened(&value[..value.len() - 1]), "cannot be decompressed");
    }
    assert_refused(opened(&[b"S".to_vec(), snappy(&vec![0; 1 << 20])[1..].repeat(33)].concat()), "too large");
}

#[test]
fn seal_wrapping_is_refused_unless_it_is_an_empty_shell() {
    let wrapped = |is_wrapped, several: bool| {
        let blob = Blob { ciphertext: storage(&[])[KEYRING].clone(), is_wrapped, ..Blob::default() };
        let in_list =
            [b"multiwrapvalue:1\0\0\0\0\x12".to_vec(), blob.encode_length_delimited_to_vec()].concat();
        let value = [if several { in_list } else { blob.encode_to_vec() }, b"s".to_vec()].concat();
        open(&snapshot(with(storage(&[]), KEYRING, &value)), "")
    };
    for several in [false, true] {
        assert_refused(wrapped(true, several), "seal wrapping of Vault Enterprise");
        assert!(wrapped(false, several).is_ok());
    }
}

#[test]
fn the_oldest_shares_are_the_root_key_and_the_oldest_entries_are_not_bound_to_their_keys() {
    let first_version = [vec![0, 0, 0, 1, 1], encrypt(&KEY, "", b"1")].concat();
    let root = folder(with(without(storage(&[]), seal::ROOT_KEY), "k/a", &first_version));
    assert_refused(open_folder(root.path()), "key shares do not open it");
    let sealed = Sealed::read(root.path(), &drop).unwrap();
    let store = sealed.open("", &mut |_| Ok(Seal::Shares(Bytes::new(ROOT_KEY.to_vec()))), &drop).unwrap();
    assert_eq!(store.json("k/a"), Ok(Some(json!(1))));
}

#[test]
fn a_store_shows_one_namespace_and_counts_the_others() {
    let mut all = storage(&[
        ("core/namespaces/A", br#"{"id": "a", "uuid": "A", "path": "a/"}"#),
        ("namespaces/A/core/seal-config", br#"{"type": "shamir", "secret_threshold": 1}"#),
        ("sys/k", b"1"),
    ]);
    let own: [(&str, &[u8]); 4] = [
        ("namespaces/A/core/namespaces/B", br#"{"id": "b", "uuid": "B", "path": "a/b/"}"#),
        ("namespaces/B/core/auth/t", br#"{"path":"token/","type":"ns_token","uuid":"t","namespace_id":"b"}"#),
        (
            "namespaces/B/core/mounts/s",
            br#"{"path":"sys/","type":"ns_system","uuid":"s","namespace_id":"b"}"#,
        ),
        ("namespaces/B/sys/k", b"2"),
    ];
    all.extend(keys("namespaces/A/", &[4; 32]).into_iter().chain(encrypted(&[4; 32], &own)));
    let (total, all) = (all.len() as u64, snapshot(all));
    for (name, value, others) in [("root", 1, ["a/", "namespaces/B/"]), ("/a/b", 2, ["", "a/"])] {
        let store = open(&all, name).unwrap();
        assert_eq!(
            store.other_namespaces().iter().map(|other| other.path.as_str()).collect::<Vec<_>>(),
            others
        );
        assert_eq!((store.total(), store.keys("").count() as u64), (total, store.count()));
        assert_eq!(
            (store.json("sys/k"), store.position("sys/k")),
            (Ok(Some(json!(value))), Ok(Some(store.count() - 1)))
        );
        assert_eq!(
            (store.root().json("sys/k"), store.json("namespaces/B/sys/k")),
            (Ok(Some(json!(1))), Ok(None))
        );
    }
    assert_eq!(open(&all, "a/b").unwrap().ancestors()[0].namespace().id, "a");
    assert_refused(open(&all, "c"), "choose one of root, a/. 1 more");
}

#[test]
fn shares_are_taken_as_people_paste_them() {
    // On the line 0xfb + 0x57 x. FIPS 197 has its products with 0x83 and 0x13 as examples.
    let [one, two] =
        [(0xc1u8, 0x83u8), (0xfe, 0x13)].map(|(product, x)| [vec![0xfb ^ product; 32], vec![x]].concat());
    for line in [
        format!("Unseal Key 1: {}\r\n", STANDARD.encode(&one)),
        format!("\u{feff}KEY='{}'", hex::encode_upper(&one)),
        format!("  \"{}\",", URL_SAFE_NO_PAD.encode(&one)),
    ] {
        let mut shares = Shares::new(2);
        assert_eq!((shares.add(line.as_bytes()), shares.key()), (Ok(()), None));
        assert_eq!(shares.add(hex::encode(&one).as_bytes()), Err(ShareError::Repeated));
        assert_eq!(shares.add(hex::encode(&two[1..]).as_bytes()), Err(ShareError::Malformed));
        shares.add(hex::encode(&two).as_bytes()).unwrap();
        assert_eq!(*shares.key().unwrap(), [0xfb; 32]);
    }
    let mut sole = Shares::new(1);
    sole.add(STANDARD.encode([0xfb; 32]).as_bytes()).unwrap();
    assert_eq!(*sole.key().unwrap(), [0xfb; 32]);
}
