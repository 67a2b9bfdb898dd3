//! `GetRandomPassword`.

use conclave_kernel::{Context, Error, Plan};
use conclave_proto::log::Txn;
use serde::Serialize;
use zeroize::Zeroizing;

use super::{Input, errors};
use crate::cloud::{Request, reply};

/// The path below the mount that policies and audit records name for this operation. Nothing is stored there.
pub(super) const PATH: &str = "random-password";
const LENGTH_DEFAULT: usize = 32;
const LENGTH_MAX: u16 = 4_096;

type IsOfType = fn(&u8) -> bool;

/// The members that each exclude one type of characters, with the test for that type.
const TYPES: [(&str, IsOfType); 4] = [
    ("ExcludeLowercase", u8::is_ascii_lowercase),
    ("ExcludeUppercase", u8::is_ascii_uppercase),
    ("ExcludeNumbers", u8::is_ascii_digit),
    ("ExcludePunctuation", u8::is_ascii_punctuation),
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Password {
    random_password: Zeroizing<String>,
}

pub(super) fn random(ctx: &mut Context<'_>, request: &Request<'_>) -> Result<Plan, Error> {
    let input = Input::from_request(request)?;
    let length = input.count("PasswordLength", LENGTH_MAX)?.unwrap_or(LENGTH_DEFAULT);
    let excluded = input.text("ExcludeCharacters", 0..=LENGTH_MAX.into())?.unwrap_or_default().as_bytes();

    let mut types: Vec<Vec<u8>> = Vec::new();
    for (member, is_of_type) in TYPES {
        if !input.flag(member)?.unwrap_or(false) {
            types.push((b'!'..=b'~').filter(|byte| is_of_type(byte) && !excluded.contains(byte)).collect());
        }
    }
    types.retain(|characters| !characters.is_empty());

    let requires_each = input.flag("RequireEachIncludedType")?.unwrap_or(true);
    if requires_each && length < types.len() {
        return Err(errors::invalid_parameter("Password length is too short based on the required types."));
    }

    if input.flag("IncludeSpace")?.unwrap_or(false) && !excluded.contains(&b' ') {
        types.push(vec![b' ']);
    }
    let all = types.concat();
    if all.is_empty() {
        return Err(errors::invalid_parameter("All characters have been excluded from selection."));
    }

    let mut random_password = Zeroizing::new(String::with_capacity(length));
    for drawn in 0..length {
        let characters = if requires_each { types.get(drawn).unwrap_or(&all) } else { &all };
        // Each character is inserted at a random position, so that the required ones can be anywhere.
        random_password
            .insert(random_below(ctx, drawn + 1), characters[random_below(ctx, characters.len())].into());
    }
    Ok(reply(Txn::default(), &Password { random_password }))
}

/// Returns a random number below `bound`. The bound is so small compared with 64 bits that the modulo bias is
/// not measurable.
fn random_below(ctx: &mut Context<'_>, bound: usize) -> usize {
    usize::try_from(ctx.rng.next_u64() % bound as u64).unwrap_or_default()
}
