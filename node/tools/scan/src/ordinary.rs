//! Tells secret values from the settings that are stored beside them, such as hosts and log levels, which code may well repeat.

use crate::index::NEEDLE_BYTES_MIN;

/// A field whose name ends in one of these words is a setting.
const SETTINGS: &str = "algorithm arn audience bucket database dir domain email env environment file host hostname \
    issuer level name path port region scope scopes timezone type user username version";
/// A field whose name contains one of these parts is meant to be secret. `value` is listed because the
/// clouds' APIs store a text under that name.
const SECRETS: [&str; 10] =
    ["pass", "pw", "secret", "token", "key", "credential", "salt", "pepper", "seed", "value"];
/// A value that consists of these words is a placeholder.
const COMMON: &str = "a admin api change changeit changeme db default dev development dummy example fake here in \
    insecure key local localhost me my mysecretpassword mysql not pass password placeholder postgres prod production \
    qwerty redis replace root sample secret set staging test testing this token unused user value your";
/// A shorter word or number may occur in any text by chance.
const WORD_BYTES_MIN: usize = 14;
/// A text with letters and digits that is at least this long is unlikely to be a name.
const PHRASE_BYTES_MIN: usize = 20;
/// Shorter values are not masked. Their mask would also replace parts of other text, from which a reader could
/// guess the value.
pub const MASKED_BYTES_MIN: usize = 6;
/// A value of at least this length is not short.
const LONG_BYTES_MIN: usize = 16;

/// Whether `text` is so ordinary that finding it in a file would mean nothing. `text` is one line, and `name`
/// is the name of its field.
pub fn is_ordinary(name: &str, text: &str) -> bool {
    let is_template = [("${", '}'), ("{{", '}'), ("<", '>')]
        .iter()
        .any(|(open, close)| text.starts_with(open) && text.ends_with(*close));
    let is_public_key = ["ssh-rsa ", "ssh-ed25519 ", "ecdsa-sha2-"].iter().any(|kind| text.starts_with(kind));
    if !is_varied(text.as_bytes()) || is_template || is_public_key || is_placeholder(text) || is_setting(name)
    {
        return true;
    }

    if words(text).any(is_random) {
        return false;
    }
    // A URL or a path without a random word is a setting.
    if text.contains("://") || text.starts_with('/') {
        return true;
    }

    // In a field that is meant to be secret, only a short word, number or name is ordinary.
    let has = |class: fn(&u8) -> bool| text.as_bytes().iter().any(class);
    let name = name.to_ascii_lowercase();
    if is_meant_secret(&name) {
        let is_word = text.bytes().all(|byte| byte.is_ascii_alphabetic());
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || b".:-".contains(&byte));
        let is_name =
            name == "value" && !has(|byte| !matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'));
        return text.len() < WORD_BYTES_MIN && (is_word || is_number || is_name);
    }

    // In any other field, the text must look like a password.
    let is_mixed = has(u8::is_ascii_alphabetic) && has(u8::is_ascii_digit) && !text.contains(' ');
    let is_phrase = text.len() >= PHRASE_BYTES_MIN && !text.contains(['.', '/', ':', ',']);
    !(is_mixed && (is_phrase || text.contains(['!', '#', '$', '%', '^', '&', '*'])))
}

/// Whether `text` is left visible when output is masked. This is true for fewer texts than [`is_ordinary`] is,
/// because a needless mask does little harm, whereas a needless find stops a commit.
pub fn is_short_and_ordinary(name: &str, text: &str) -> bool {
    if text.len() < MASKED_BYTES_MIN {
        return true;
    }
    if text.len() >= LONG_BYTES_MIN {
        return false;
    }
    if is_placeholder(text) || is_setting(name) {
        return true;
    }

    let is_words = text.bytes().all(|byte| byte.is_ascii_alphabetic() || b"-_./ ".contains(&byte));
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || b".:-".contains(&byte));
    !is_meant_secret(name) && (is_words || is_number)
}

/// Whether nobody can guess `text`, even with many tries. A URL or a list of settings does not count, because its random
/// words may be a host or an ID that others know.
pub fn is_unguessable(text: &str) -> bool {
    let is_one_token = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_+/=.\r\n".contains(&byte));
    is_one_token && words(text).filter(|word| is_random(word)).map(str::len).sum::<usize>() >= LONG_BYTES_MIN
}

pub fn is_meant_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRETS.iter().any(|part| name.contains(part))
}

/// Whether `bytes` is long enough to be a needle, and has at least four different bytes.
pub fn is_varied(bytes: &[u8]) -> bool {
    let mut seen = [false; 256];
    let mut distinct = bytes.iter().filter(|byte| !std::mem::replace(&mut seen[usize::from(**byte)], true));
    bytes.len() >= NEEDLE_BYTES_MIN && distinct.nth(3).is_some()
}

fn words(text: &str) -> impl DoubleEndedIterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric()).filter(|word| !word.is_empty())
}

fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed.eq_ignore_ascii_case(word))
}

/// Whether a field's name says that its value is a setting or is public.
pub fn is_setting(name: &str) -> bool {
    let has_word = |list: &str| words(name).any(|word| is_in(list, word));
    if has_word("secret password pass private") {
        return false;
    }

    let last = words(name).next_back().unwrap_or_default();
    let ends_like_setting = is_in(SETTINGS, last) || is_in("id", last);
    (ends_like_setting && !has_word("token key webhook")) || has_word("public publishable")
}

/// Whether `text` consists of common words, each followed by nothing or by the start of `1234567890`.
fn is_placeholder(text: &str) -> bool {
    let is_common = |word: &str| {
        let (letters, digits) =
            word.split_at(word.trim_end_matches(|character: char| character.is_ascii_digit()).len());
        (letters.is_empty() || is_in(COMMON, letters)) && "1234567890".starts_with(digits)
    };
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_ .!".contains(&byte))
        && words(text).all(is_common)
}

/// Whether a word is very long, or changes between letters and digits, or to capitals, more often than names do.
fn is_random(word: &str) -> bool {
    let changes = word.as_bytes().windows(2).filter(|pair| {
        pair[0].is_ascii_digit() != pair[1].is_ascii_digit()
            || (pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase())
    });
    word.is_ascii()
        && (word.len() >= PHRASE_BYTES_MIN || (word.len() >= NEEDLE_BYTES_MIN && changes.count() >= 3))
}
