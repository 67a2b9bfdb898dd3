//! Values and files in, finds out. `team_dev.py` has credentials that a cluster has issued.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::json;

use crate::Encoding::{Base64, Json, Plain, Url};
use crate::stream::{BLOCK_BYTES, MARGIN_BYTES};
use crate::{Encoding, FINDS_MAX, Matcher, Results, Source, search};

const VALUE: &str = "p\"7/ ?>\u{e4}\u{1f511}+x9Q";

fn results(name: &str, value: &str, versions: &[&[u8]]) -> Results {
    let mut matcher = Matcher::default();
    matcher.add(0, name, &json!(value));
    search(&matcher, &mut |feed| {
        for (number, mut content) in versions.iter().copied().enumerate() {
            feed.add(Source { name: "file".into(), commit: Some(number.to_string()) }, &mut content).unwrap();
        }
    })
}

fn finds(value: &str, file: impl AsRef<[u8]>) -> Vec<(usize, Encoding)> {
    results("password", value, &[file.as_ref()]).finds.iter().map(|find| (find.line, find.encoding)).collect()
}

fn wrapped(text: &str, width: usize, between: &str) -> String {
    text.as_bytes().chunks(width).map(|line| str::from_utf8(line).unwrap()).collect::<Vec<_>>().join(between)
}

#[test]
fn a_value_is_found_in_each_encoding_at_each_offset() {
    for offset in 0..12 {
        let before = "x".repeat(offset);
        let base64 = STANDARD.encode(format!("{}{VALUE}", &before[..offset % 3]));
        for (text, encoding) in [
            (VALUE.to_owned(), Plain),
            (r#"p\"7\/ ?\u003E\u00e4\ud83d\udd11+x9Q"#.to_owned(), Json),
            ("p%227/%20%3F%3e%C3%A4%F0%9F%94%91+x9Q".to_owned(), Url),
            ("p%227%2F+%3F%3E%C3%A4%F0%9F%94%91%2Bx9Q".to_owned(), Url),
            (URL_SAFE_NO_PAD.encode(VALUE), Base64),
            (STANDARD.encode(json!({ "a": VALUE }).to_string()), Base64),
            (wrapped(&base64, 10, "\r\n    "), Base64),
            (wrapped(&base64, 10, "\\n"), Base64),
            (base64, Base64),
        ] {
            assert_eq!(finds(VALUE, format!("a\\n%41\n\n{before}{text}")), [(3, encoding)], "{before}{text}");
        }
        assert_eq!(finds("k3J9x0Qz", format!("{before}k3J9x0Qz")), [(1, Plain)]);
        assert_eq!(finds("k3J9x0Qz", format!("{before}k3J9x0Q")), []);
        for between in ["\\\"", "\\n", "%20"] {
            assert_eq!(
                finds(VALUE, wrapped(&STANDARD.encode(before.clone() + VALUE), 10, between)),
                [(1, Base64)]
            );
        }
    }
    for mark in ["", "\u{feff}"] {
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let file: Vec<u8> = format!("{mark}# notes\r\n{VALUE}").encode_utf16().flat_map(order).collect();
            assert_eq!(finds(VALUE, file), [(2, Plain)]);
        }
    }
}

#[test]
fn a_value_is_found_as_env_prints_it() {
    for line in [
        r"export KEY='Tr0ub$3'\''xYä9'",
        r#"KEY="Tr0ub$$3'xYä9""#,
        r#"${env:KEY} = "Tr0ub`$3'xY$([char]0x00e4)9""#,
    ] {
        assert_eq!(finds("Tr0ub$3'xYä9", line), [(1, Plain)], "{line}");
    }
}

#[test]
fn the_edges_of_windows_neither_hide_nor_repeat_a_find() {
    for edge in [BLOCK_BYTES - 2 * MARGIN_BYTES, BLOCK_BYTES - MARGIN_BYTES, BLOCK_BYTES] {
        for at in [edge - VALUE.len(), edge - 5, edge] {
            let file = |fill: &str, mark| {
                format!("{}{VALUE}{mark}{}", fill.repeat(at), fill.repeat(3 * MARGIN_BYTES))
            };
            assert_eq!(finds(VALUE, file("\n", "")), [(at + 1, Plain)]);
            assert_eq!(finds(VALUE, file(" ", "")), [(1, Plain)]);
            assert_eq!(finds(VALUE, file("\n", " # conclave:allow")), []);
        }
    }
}

#[test]
fn only_what_is_secret_raises_an_alarm() {
    let is_found = |row: &&str| {
        let (name, value) = row.split_once('=').unwrap();
        !results(name, value, &[value.as_bytes()]).finds.is_empty()
    };
    let ordinary = "password=x7!Qz|password=changeme|password=Password123|password=sunshine|key=dev-secret-key|\
        token=xxxxxxxxxxxxxxxxxxxxxxxx|password=12345678|a=production|a=us-east-1|value=eu-central-1|a=192.168.10.20|\
        a=https://api.example.com/v1|TOKEN_URL=https://example.com/oauth2/token|a=application/json|a=Europe/Berlin|\
        a=noreply@example.com|a=db.internal:5432|KEY_FILE=/etc/ssl/shop.key|a=2026-01-01T00:00:00Z|a=orders_development|\
        a=postgres://postgres:postgres@localhost:5432/orders|DB_HOST=db.c9x2k4m1.example.com|client_id=k3J9x0Qz77|\
        NEXT_PUBLIC_KEY=pk_k3J9x0Qz77|password=${secret/a/db#password}|a=Welcome to our shop!";
    assert_eq!(ordinary.split('|').filter(is_found).collect::<Vec<_>>(), [""; 0]);
    let secret = "a=k3J9x0Qz|a=Summer2026!|password=hunter22|DB_PASS=correct horse battery|a=sk_live_51HxAbC9dE|\
        secret_id=0e6c1b3a-7f52-4d19-9a0b-5c2e8f7d6a41|a=https://hooks.example.com/T0/a8Fk2LmQ9xZ|value=blue-canary-sings|\
        a=postgres://shop:pw@db.example.com/orders|PASSWORD_USER=k3J9x0Qz|PUBLIC_API_SECRET=k3J9x0Qz|a=blue-canary-sings-0042";
    assert_eq!(secret.split('|').filter(|row| !is_found(row)).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn a_secret_part_of_a_value_is_found_by_itself() {
    for value in [
        "postgres://shop:blue%21canary@db/orders",
        "Server=db;Password=blue!canary;Timeout=5",
        r#"{"user": "orders-service", "login": {"password": "blue!canary"}}"#,
        "user: orders-service\npassword: \"blue!canary\"\n",
        &STANDARD.encode("USER=orders-service\nTOKEN=blue!canary\n"),
    ] {
        assert_eq!(finds(value, "orders-service\nblue!canary"), [(2, Plain)], "{value}");
    }
}

#[test]
fn a_private_key_is_found_however_it_is_wrapped_and_its_certificate_is_not() {
    let pem = |label: &str, last: u8, width: usize, end: &str| {
        let body = wrapped(&STANDARD.encode((0..200).chain([last]).collect::<Vec<u8>>()), width, end);
        format!("-----BEGIN {label}-----{end}{body}{end}-----END {label}-----{end}")
    };
    let certificate = pem("CERTIFICATE", 1, 64, "\n");
    let both = certificate.clone() + &pem("PRIVATE KEY", 2, 64, "\n");
    assert_eq!(finds(&both, pem("PRIVATE KEY", 2, 70, "\r\n  ")), [(2, Base64)]);
    assert_eq!(finds(&both, pem("PRIVATE KEY", 2, 64, "\\n")), [(1, Json)]);
    assert_eq!(finds(&both, STANDARD.encode(&both)), [(1, Base64)]);
    assert_eq!(finds(&both, certificate + &pem("PRIVATE KEY", 3, 64, "\n")), []);
}

#[test]
fn finds_are_bounded_and_of_the_first_version_of_a_file() {
    let found = results("a", "k3J9x0Qz", &[b"", b"\nk3J9x0Qz", b"k3J9x0Qz"]).finds;
    assert_eq!(
        found.iter().map(|find| (find.source.commit.as_deref(), find.line)).collect::<Vec<_>>(),
        [(Some("1"), 2)]
    );
    let many = results("a", "k3J9x0Qz", &["k3J9x0Qz\n".repeat(FINDS_MAX + 1).as_bytes()]);
    assert_eq!((many.finds.len(), many.is_truncated), (FINDS_MAX, true));
}
