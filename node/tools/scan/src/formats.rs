//! Recognises the credentials that Conclave issues by their form, without asking a cluster.
//!
//! Random bytes surround text that was decoded from Base64, so no format relies on a boundary before or after
//! the credential.

use std::sync::LazyLock;

use memchr::memmem::{self, Finder};

/// The name of a kind of credential, its prefix, and a check of the bytes after the prefix.
type Format = (&'static str, &'static str, fn(&[u8]) -> bool);

pub const SECRET_ID: &str = "secret ID";
const UUID_BYTES: usize = 36;

const FORMATS: &[Format] = &[
    ("token", "s.", has_checksum),
    ("token of Vault", "hvs.", |rest| is_random(rest, 24, b"-_")),
    // The first byte of a batch token is 1, which Base64 encodes as `A` and a letter from `Q` to `f`.
    ("batch token", "b.A", |rest| {
        matches!(rest.first(), Some(b'Q'..=b'Z' | b'a'..=b'f')) && is_random(rest, 120, b"-_")
    }),
    ("invitation", "cvi.", |rest| is_random(rest, 32, b"")),
    ("join token", "cj1.", |rest| rest.get(43) == Some(&b'.') && is_random(rest, 66, b"-_.")),
    ("secret of an OIDC client", "hvo_secret_", |rest| is_random(rest, 64, b"")),
    ("key of a webhook", "whsec_", |rest| is_random(rest, 43, b"+/")),
    ("key for an ACME account", "vault-eab-0-", |rest| is_random(rest, 43, b"-_")),
    ("access key", "AKIA", is_access_key),
    ("key file for Google's API", "\"akia", |rest| {
        rest.get(16..).is_some_and(|domain| domain.starts_with(b"@conclave.invalid\""))
    }),
    (SECRET_ID, "ecret", is_secret_id),
    (SECRET_ID, "ECRET", is_secret_id),
    (SECRET_ID, "printf %s ", is_saved_as_secret_id),
];

static FINDERS: LazyLock<Vec<Finder<'static>>> =
    LazyLock::new(|| FORMATS.iter().map(|(_, prefix, _)| Finder::new(*prefix)).collect());

/// Calls `found` with the offset and the name of each credential in `text`.
pub fn search(text: &[u8], mut found: impl FnMut(usize, &'static str)) {
    // Each credential covers at least two 8-byte words of ASCII, so only such runs are searched. They are
    // rare in binary data, and in the decoding of text that only seemed to be Base64.
    let (words, _) = text.as_chunks::<8>();
    let mut next = 0;
    let is_ascii = |word: &[u8; 8]| u64::from_ne_bytes(*word) & 0x8080_8080_8080_8080 == 0;
    while let Some(skipped) = words[next..].iter().position(is_ascii) {
        let first = next + skipped;
        next = first + words[first..].iter().take_while(|word| is_ascii(word)).count();
        if next - first < 2 {
            continue;
        }

        // A prefix may begin in the word before the run.
        let start = first.saturating_sub(1) * 8;
        for ((name, prefix, follows), finder) in FORMATS.iter().zip(&*FINDERS) {
            for at in finder.find_iter(&text[start..next * 8]) {
                if follows(&text[start + at + prefix.len()..]) {
                    found(start + at, name);
                }
            }
        }
    }
}

/// Whether `rest` begins with 43 characters, followed by the CRC-32 of the token up to there in six digits of
/// base 62.
fn has_checksum(rest: &[u8]) -> bool {
    let Some(rest) = rest.get(..49).filter(|rest| rest.iter().all(u8::is_ascii_alphanumeric)) else {
        return false;
    };

    let value = |digit: u8| match digit {
        b'a'.. => digit - b'a' + 36,
        b'A'.. => digit - b'A' + 10,
        _ => digit - b'0',
    };

    let checksum = rest[43..].iter().fold(0, |sum, digit| sum * 62 + u64::from(value(*digit)));
    checksum == u64::from(crc32fast::hash(&[&b"s."[..], &rest[..43]].concat()))
}

/// Whether `text` begins with `length` letters, digits and `symbols`. Both cases must occur, which rules out
/// placeholders such as `XXXX`.
fn is_random(text: &[u8], length: usize, symbols: &[u8]) -> bool {
    text.get(..length).is_some_and(|text| {
        text.iter().all(|byte| byte.is_ascii_alphanumeric() || symbols.contains(byte))
            && text.iter().any(u8::is_ascii_lowercase)
            && text.iter().any(u8::is_ascii_uppercase)
    })
}

/// Whether an access key's ID is closely followed by its secret. The ID alone is no secret.
fn is_access_key(rest: &[u8]) -> bool {
    let Some((id, near)) = rest[..rest.len().min(400)].split_at_checked(16) else { return false };
    let mut words = near.split(|byte| !byte.is_ascii_alphanumeric());
    id.iter().all(|byte| matches!(byte, b'A'..=b'Z' | b'2'..=b'7'))
        && words.any(|word| word.len() == 40 && is_random(word, 40, b""))
}

/// Whether `rest` completes a label such as `secret_id`, followed by a UUID. AppRole's secret IDs are UUIDs,
/// so only the label tells them from other UUIDs.
fn is_secret_id(rest: &[u8]) -> bool {
    fn next_word(text: &[u8]) -> &[u8] {
        &text[text.iter().take(32).take_while(|byte| !byte.is_ascii_alphanumeric()).count()..]
    }

    let [b'i' | b'I', b'd' | b'D', rest @ ..] = next_word(rest) else { return false };
    next_word(rest).get(..UUID_BYTES).is_some_and(is_random_uuid)
}

/// Whether `rest` completes the line by which `project service add` saves a secret ID in a file.
fn is_saved_as_secret_id(rest: &[u8]) -> bool {
    let Some((id, after)) = rest.split_at_checked(UUID_BYTES) else { return false };
    let Some(file) = after.strip_prefix(b" > ") else { return false };
    let file = file.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    is_random_uuid(id) && memmem::find(file, b"secret-id").is_some()
}

/// Whether a file holds only a UUID, and its name says that this is a secret. The files of role IDs, machine IDs
/// and the like have other names.
pub fn is_file_of_secret_id(path: &str, content: &[u8]) -> bool {
    if !is_random_uuid(content.trim_ascii()) {
        return false;
    }
    let name = path.rsplit('/').next().unwrap_or(path).to_ascii_lowercase();
    ["secret", "credential"].iter().any(|word| name.contains(word))
}

/// Whether `id` is a UUID. One whose last group repeats a single digit is taken for a placeholder.
fn is_random_uuid(id: &[u8]) -> bool {
    id.len() == UUID_BYTES
        && id.split(|byte| *byte == b'-').map(<[u8]>::len).eq([8, 4, 4, 4, 12])
        && id.iter().all(|byte| byte.is_ascii_hexdigit() || *byte == b'-')
        && id[24..].iter().any(|byte| *byte != id[24])
}
