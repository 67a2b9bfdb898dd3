//! Reading keys that gpg has made. That gpg decrypts the messages is tested on the wire (`pgp.py`).

use conclave_kernel::crypto::testing::seeded;

use super::testing::{CURVE, CURVE_FINGERPRINT, RSA};
use super::*;

const NOW_MS: u64 = 1_800_000_000_000;

fn refusal(text: &str, now_ms: u64) -> Refusal {
    Recipient::read(text, now_ms).err().expect("it is refused")
}

#[test]
fn a_key_is_the_same_however_it_was_saved() {
    let binary = BASE64.encode(decode(CURVE).unwrap());
    let in_lines: String =
        binary.as_bytes().chunks(76).map(|line| format!("{}\r\n", str::from_utf8(line).unwrap())).collect();
    let with_header = CURVE.replacen("-----\n", "-----\nComment: Ann, at https://example.com\n", 1);
    let from_windows = format!("\u{feff}My key:\r\n\r\n{}", with_header.replace('\n', " \r\n"));
    for text in [CURVE, &binary, &in_lines, &with_header, &from_windows, &BASE64.encode(CURVE)] {
        let recipient = Recipient::read(text, NOW_MS).unwrap();
        assert_eq!(recipient.fingerprint, CURVE_FINGERPRINT);
        assert!(matches!(PublicKey::read(&recipient.key).unwrap().algorithm, public_key::Algorithm::Ecdh(_)));
    }
}

#[test]
fn what_cannot_be_encrypted_to_is_refused_with_the_reason() {
    let [curve, rsa] = [CURVE, RSA].map(|text| decode(text).unwrap());
    assert!(Recipient::read(RSA, NOW_MS).is_ok());
    assert!(refusal(RSA, NOW_MS * 3).contains("expired"));
    assert_eq!(refusal(&[CURVE, RSA].concat(), NOW_MS), certificate::SEVERAL);
    assert_eq!(refusal(&BASE64.encode([&curve[..], &rsa].concat()), NOW_MS), certificate::SEVERAL);
    assert!(refusal(&"A".repeat(TEXT_BYTES_MAX + 1), NOW_MS).contains("512 KiB"));
    for text in ["keybase:ann", "AAAA", &BASE64.encode(&curve[..curve.len() - 1])] {
        assert_eq!(refusal(text, NOW_MS), DAMAGED);
    }
}

#[test]
fn a_subkey_that_the_owner_has_not_signed_gets_nothing() {
    let [curve, rsa] = [CURVE, RSA].map(|text| decode(text).unwrap());
    // A key is its primary key, a user id with a signature, and a subkey with a signature.
    let subkey_at = |bytes: &[u8]| {
        let mut reader = packet::Reader(bytes);
        (0..3).for_each(|_| assert!(reader.packet().is_some()));
        bytes.len() - reader.0.len()
    };
    let strangers = &rsa[subkey_at(&rsa)..];
    let added = Recipient::read(&BASE64.encode([&curve[..], strangers].concat()), NOW_MS).unwrap();
    assert_eq!(added.key, Recipient::read(CURVE, NOW_MS).unwrap().key);
    let replaced = BASE64.encode([&curve[..subkey_at(&curve)], strangers].concat());
    assert!(refusal(&replaced, NOW_MS).contains("no subkey for encryption"));
}

#[test]
fn no_changed_byte_makes_it_another_recipient() {
    for (text, stride) in [(CURVE, 1), (RSA, 7)] {
        let (bytes, expected) = (decode(text).unwrap(), Recipient::read(text, NOW_MS).unwrap());
        for at in (0..bytes.len()).step_by(stride) {
            let mut changed = bytes.clone();
            changed[at] ^= 1 << (at % 8);
            if let Ok(found) = certificate::recipient(&changed, NOW_MS / 1_000) {
                assert_eq!((&found.fingerprint, &found.key), (&expected.fingerprint, &expected.key), "{at}");
            }
        }
    }
}

#[test]
fn no_two_messages_are_alike() {
    let mut rng = seeded(1);
    for text in [CURVE, RSA] {
        let recipient = Recipient::read(text, NOW_MS).unwrap();
        let [one, other] = [(); 2].map(|()| recipient.encrypt(b"a share", &mut rng).unwrap());
        assert_ne!(one[one.len() - 40..], other[other.len() - 40..]);
        assert!(!one.windows(7).any(|bytes| bytes == b"a share"));
    }
}
