//! Writes certificates, also such as no library would write.

use std::net::IpAddr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use conclave_tls::{Usage, explain, find_issuer, provider};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, PublicKeyData as _};
use rustls::SignatureScheme;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime, alg_id};

pub static KEYS: LazyLock<[KeyPair; 12]> = LazyLock::new(|| {
    std::array::from_fn(|key| {
        KeyPair::generate_for(if key == RSA_KEY { &PKCS_RSA_SHA256 } else { &PKCS_ECDSA_P256_SHA256 })
            .unwrap()
    })
});
/// All other keys are P-256.
pub const RSA_KEY: usize = 1;
/// The number of accepted values of [`Draft::encoding`].
pub const ENCODINGS: usize = 6;
pub const LEAF_KEY: usize = 11;
static SERIAL: AtomicU32 = AtomicU32::new(1 << 24);

#[derive(Clone, Debug)]
pub struct Draft {
    /// Such as `O=Shop/CN=app`. A value that begins with `~` becomes a `BMPString`.
    pub subject: String,
    pub key: usize,
    /// Extensions such as `ca 0` or `nc +dns:a.example,-ip:10.0.0.0/8`, critical after a `!`; and `expired`, `early` or `v1`.
    pub lines: Vec<String>,
    /// Selects how the algorithm of the issuer's signature is written. See [`algorithm`].
    pub encoding: usize,
}

impl Draft {
    /// `lines` has semicolons between them.
    pub fn new(subject: &str, key: usize, lines: &str) -> Self {
        Self {
            subject: subject.to_owned(),
            key,
            lines: lines.split_terminator("; ").map(str::to_owned).collect(),
            encoding: 0,
        }
    }

    pub fn signed_by(&self, issuer: &Self) -> CertificateDer<'static> {
        let has = |word| self.lines.iter().any(|line| line == word);
        let (algorithm, scheme) = algorithm(issuer.key, self.encoding);
        let from = der(0x17, if has("early") { "490101000000Z" } else { "200101000000Z" });
        let until = der(0x17, if has("expired") { "210101000000Z" } else { "491231000000Z" });
        let mut fields = vec![
            der(2, SERIAL.fetch_add(1, Ordering::Relaxed).to_be_bytes()),
            algorithm.clone(),
            directory(&issuer.subject),
            sequence([from, until]),
            directory(&self.subject),
            KEYS[self.key].subject_public_key_info(),
        ];
        if !has("v1") {
            let ids = [format!("key {}", self.key), format!("issuer {}", issuer.key)];
            fields.insert(0, der(0xa0, der(2, [2])));
            fields
                .push(der(0xa3, sequence(self.lines.iter().chain(&ids).filter_map(|line| extension(line)))));
        }
        let tbs = sequence(fields);
        let key = PrivateKeyDer::Pkcs8(KEYS[issuer.key].serialize_der().into());
        let signer = provider().key_provider.load_private_key(key).unwrap().choose_scheme(&[scheme]).unwrap();
        let signature = [vec![0], signer.sign(&tbs).unwrap()].concat();
        sequence([tbs, algorithm, der(3, signature)]).into()
    }
}

#[derive(Clone)]
pub struct Chain {
    /// The leaf comes first.
    pub shown: Vec<CertificateDer<'static>>,
    pub trusted: Vec<CertificateDer<'static>>,
    pub usage: Usage,
}

impl Chain {
    /// Each is signed by the one before it, and the first is trusted.
    pub fn of(drafts: &[Draft], usage: Usage) -> Self {
        let shown = drafts.windows(2).rev().map(|pair| pair[1].signed_by(&pair[0])).collect();
        Self { shown, trusted: vec![drafts[0].signed_by(&drafts[0])], usage }
    }

    pub fn verify(&self) -> Result<(), String> {
        let issuer =
            find_issuer(&self.shown[0], &self.shown[1..], &self.trusted, self.usage, UnixTime::now());
        issuer.map(drop).map_err(|error| explain(&rustls::Error::from(error)).unwrap())
    }
}

/// Returns an `AlgorithmIdentifier` for a signature by this key, and the scheme to sign with. An `encoding` of
/// [`ENCODINGS`] or more claims parameters of RSA-PSS that the signature does not have.
fn algorithm(key: usize, encoding: usize) -> (Vec<u8>, SignatureScheme) {
    let null = |is_present: bool| if is_present { der(5, []) } else { Vec::new() };
    let pkcs_1 = |number: u8| der(6, [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, number]);
    let sha_2 = |number: u8, has_null| {
        sequence([der(6, [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, number]), null(has_null)])
    };
    let pss = |hash: Vec<u8>, mask_hash: Vec<u8>, salt_length: u8| {
        let mask = sequence([pkcs_1(8), mask_hash]);
        sequence([pkcs_1(10), sequence([der(0xa0, hash), der(0xa1, mask), der(0xa2, der(2, [salt_length]))])])
    };

    if key != RSA_KEY {
        let identifier = sequence([alg_id::ECDSA_SHA256.to_vec(), null(encoding % 2 == 1)]);
        return (identifier, SignatureScheme::ECDSA_NISTP256_SHA256);
    }
    match encoding {
        0 | 1 => (sequence([pkcs_1(11), null(encoding == 0)]), SignatureScheme::RSA_PKCS1_SHA256),
        2 => (pss(sha_2(1, true), sha_2(1, true), 32), SignatureScheme::RSA_PSS_SHA256),
        3 => (pss(sha_2(1, false), sha_2(1, false), 32), SignatureScheme::RSA_PSS_SHA256),
        4 => (pss(sha_2(2, false), sha_2(2, true), 48), SignatureScheme::RSA_PSS_SHA384),
        5 => (pss(sha_2(3, true), sha_2(3, false), 64), SignatureScheme::RSA_PSS_SHA512),
        6 => (pss(sha_2(1, true), sha_2(2, true), 32), SignatureScheme::RSA_PSS_SHA256),
        _ => (pss(sha_2(1, true), sha_2(1, true), 20), SignatureScheme::RSA_PSS_SHA256),
    }
}

fn extension(line: &str) -> Option<Vec<u8>> {
    let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
    let items = || rest.split_terminator(',');
    let subtrees = |(sign, tag)| {
        let all: Vec<_> = items()
            .filter_map(|item| item.strip_prefix(sign))
            .flat_map(|base| sequence([name(base)]))
            .collect();
        if all.is_empty() { all } else { der(tag, all) }
    };
    let length = items().map(|length| der(2, length.parse::<i8>().unwrap().to_be_bytes()));
    let (id, value) = match word.trim_start_matches('!') {
        "key" => (14, der(4, rest)),
        "ku" => (15, der(3, [0, items().map(key_usage).sum()])),
        "san" => (17, sequence(items().map(name))),
        "ca" => (19, sequence([der(1, [0xff])].into_iter().chain(length))),
        "no-ca" => (19, sequence([])),
        "nc" => (30, sequence([('+', 0xa0), ('-', 0xa1)].map(subtrees))),
        "policy" => (32, sequence([sequence([der(6, [0x2a, 3])])])),
        "issuer" => (35, sequence([der(0x80, rest)])),
        "demand-policy" => (36, sequence([der(0x80, [0])])),
        "inhibit-mapping" => (36, sequence([der(0x81, [0])])),
        "eku" => (37, sequence(items().map(purpose))),
        "inhibit-any" => (54, der(2, [0])),
        "unknown" => (127, der(5, [])),
        "expired" | "early" => return None,
        _ => panic!("{line}"),
    };
    let critical = if word.starts_with('!') { der(1, [0xff]) } else { Vec::new() };
    Some(sequence([der(6, [0x55, 0x1d, id]), critical, der(4, value)]))
}

fn number(word: &str, table: &[(&str, u8)]) -> u8 {
    table.iter().find(|(known, _)| *known == word).expect(word).1
}

fn key_usage(word: &str) -> u8 {
    number(word, &[("sign", 0x80), ("encipher", 0x20), ("agree", 8), ("cert", 4), ("crl", 2)])
}

fn purpose(word: &str) -> Vec<u8> {
    match word {
        "any" => der(6, [0x55, 0x1d, 37, 0]),
        _ => der(
            6,
            [0x2b, 6, 1, 5, 5, 7, 3, number(word, &[("server", 1), ("client", 2), ("code", 3), ("ocsp", 9)])],
        ),
    }
}

fn name(text: &str) -> Vec<u8> {
    match text.split_once(':').unwrap() {
        ("dir", name) => der(0xa4, directory(name)),
        ("other", name) => der(0xa0, [der(6, [0x2a, 4]), der(0xa0, der(0x0c, name))].concat()),
        ("utf8-mail", name) => {
            der(0xa0, [der(6, [0x2b, 6, 1, 5, 5, 7, 8, 9]), der(0xa0, der(0x0c, name))].concat())
        }
        ("ip", network) => {
            let mut parts = network.split('/');
            let mut bytes = match parts.next().unwrap().parse().unwrap() {
                IpAddr::V4(address) => address.octets().to_vec(),
                IpAddr::V6(address) => address.octets().to_vec(),
            };
            if let Some(bits) = parts.next() {
                let mask = !(u128::MAX >> bits.parse::<u8>().unwrap());
                bytes.extend_from_slice(&mask.to_be_bytes()[..bytes.len()]);
            }
            der(0x87, bytes)
        }
        (kind, name) => der(number(kind, &[("mail", 0x81), ("dns", 0x82), ("uri", 0x86)]), name),
    }
}

fn directory(text: &str) -> Vec<u8> {
    sequence(text.split_terminator('/').map(|part| {
        let (kind, value) = part.split_once('=').unwrap();
        let id = || der(6, [0x55, 4, number(kind, &[("CN", 3), ("O", 10), ("OU", 11)])]);
        let attribute = match (kind, value.strip_prefix('~')) {
            ("E", _) => [der(6, [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1]), der(0x16, value)],
            (_, Some(wide)) => {
                [id(), der(0x1e, wide.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>())]
            }
            (_, None) => [id(), der(0x0c, value)],
        };
        der(0x31, sequence(attribute))
    }))
}

fn sequence(parts: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    der(0x30, parts.into_iter().flatten().collect::<Vec<_>>())
}

fn der(tag: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut bytes = match u16::try_from(content.as_ref().len()).unwrap().to_be_bytes() {
        [0, low @ 0..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    bytes.extend(content.as_ref());
    bytes
}
