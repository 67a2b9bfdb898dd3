//! Checks codes against enforcements. The transaction of a login also marks an accepted code as
//! used and counts a wrong one. So a code is accepted once and every guess counts, even if clients
//! try codes at several nodes at the same time.
//!
//! A secret's record has the time step of the last accepted code. If two steps have the same code, it counts
//! as the later step. Wrong guesses are counted below the secret, so no other way of sending a code starts a
//! new count.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::backend::mfa_codes::{Codes, passcode};
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Barrier, Context, Error, ErrorCode, Message, stored};
use conclave_keys::totp::Verdict;
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::secret;
use super::table::{Enforcement, Method, Table};

const MS_PER_S: u64 = 1_000;

/// The number of an entity's recent wrong codes. The count starts again when the record expires.
#[derive(Serialize, Deserialize)]
struct Attempts {
    count: u64,
}

pub fn key(barrier: &Barrier, method: &str, entity: &str) -> Vec<u8> {
    barrier.key(Kind::TotpAttempts, [method, entity])
}

/// The prefix of the keys of a method's counts of wrong codes.
pub fn prefix(barrier: &Barrier, method: &str) -> Vec<u8> {
    barrier.key(Kind::TotpAttempts, [method])
}

/// Checks `codes` against all of the `demanded` enforcements. Adds the marks of used codes and the
/// counts of wrong ones to `txn`, which must be committed whatever the result is. The inner error
/// says which enforcement is not satisfied, and why.
pub fn codes(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    table: &Table,
    demanded: &[&Enforcement],
    entity: &str,
    codes: &Codes,
) -> Result<Result<(), Message>, Error> {
    // Check each method once: its code counts for all enforcements that name the method.
    let ids: BTreeSet<&String> = demanded.iter().flat_map(|enforcement| &enforcement.method_ids).collect();
    let mut verdicts = BTreeMap::new();
    for id in ids {
        let Some(method) = table.methods.get(id) else { continue };
        let Some(sent) = codes.of_method(id, &method.name) else { continue };
        let verdict = match passcode(sent) {
            Ok(code) => check_code(ctx, txn, method, entity, code)?,
            Err(message) => Err(Message::coded(ErrorCode::WrongPasscode, message)),
        };
        verdicts.insert(id, verdict);
    }

    // Each enforcement needs a right code for one of its methods.
    for enforcement in demanded {
        let tried = || enforcement.method_ids.iter().filter_map(|id| verdicts.get(id));
        if tried().any(Result::is_ok) {
            continue;
        }
        let mut messages: Vec<Message> = tried().filter_map(|verdict| verdict.clone().err()).collect();
        let methods = enforcement.method_ids.join(" ");
        messages.push(Message::new(format!("login MFA validation failed for methodID: [{methods}]")));
        let unsatisfied =
            Message::new(format!("failed to satisfy enforcement {}. error: ", enforcement.name));
        return Ok(Err(Message::join(&[unsatisfied, Message::join(&messages, "; ")], "")));
    }
    Ok(Ok(()))
}

/// Checks one code of one method.
fn check_code(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    method: &Method,
    entity: &str,
    code: &str,
) -> Result<Result<(), Message>, Error> {
    let Some(found) = secret::load(ctx, &method.id, entity)? else {
        let text = format!("MFA secret for method name {:?} not present in entity {entity:?}", method.name);
        return Ok(Err(Message::coded(ErrorCode::NoSecondFactor, text)));
    };

    let key = key(ctx.barrier, &method.id, entity);
    let period_s = found.value.scheme.period_s;
    // An expired record may still be stored, so the transaction must require its revision too.
    let revision = ctx.view.stamp(&key)?.map_or(0, |stamp| stamp.revision);
    let counted = stored::load::<Attempts>(ctx.view, ctx.barrier, &key, ctx.now_ms)?;
    let count = counted.as_ref().map_or(0, |counted| counted.value.count);
    if count >= method.attempts_max {
        let text = format!(
            "maximum TOTP validation attempts {} exceeded the allowed attempts {}. Please try again in \
             {period_s}s seconds",
            count + 1,
            method.attempts_max
        );
        return Ok(Err(Message::coded(ErrorCode::TooManyPasscodes, text)));
    }

    let verdict = match &found.value.first_passcode {
        Some(first) if first.accepts(ctx, code) => Verdict::Taken(found.value.used_step),
        _ => found.value.scheme.judge(&found.value.bytes, ctx.agreed_ms, found.value.used_step, code),
    };
    match verdict {
        Verdict::Used => {
            let text = format!("code already used; new code is available in {period_s} seconds");
            Ok(Err(Message::coded(ErrorCode::UsedPasscode, text)))
        }
        Verdict::Taken(step) => {
            secret::put_used(ctx, txn, (&method.id, entity), &found, step)?;
            // The transaction conflicts if more wrong codes were counted meanwhile: there may be
            // too many now.
            txn.require(key.clone(), revision);
            if revision > 0 {
                txn.delete(key);
            }
            Ok(Ok(()))
        }
        Verdict::Wrong => {
            txn.require(key.clone(), revision);
            let new_period_ends_ms = ctx.now_ms.saturating_add(period_s * MS_PER_S);
            let expires_at_ms = counted.map_or(new_period_ends_ms, |counted| counted.expires_at_ms);
            let path = format!("{}/{entity}", method.id);
            stored::put(ctx, txn, &key, &path, &Attempts { count: count + 1 }, expires_at_ms)?;
            Ok(Err(Message::coded(ErrorCode::WrongPasscode, "failed to validate TOTP passcode")))
        }
    }
}
