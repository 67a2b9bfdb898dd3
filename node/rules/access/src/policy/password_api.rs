//! `sys/policies/password`: manages password policies, and generates passwords by them.

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Barrier, Context, Error, Plan, Reply, Stored, View, stored};
use conclave_proto::log::Txn;
use conclave_schema::list::Keys;
use conclave_schema::{Payload, Request, Response};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::api::decode_text;
use super::name;
use super::password::PasswordPolicy;

/// Maximum number of password policies in a cluster.
const POLICIES_MAX: usize = 1_000;

#[derive(Request, Response)]
#[api(ignored = "name entropy_source")]
pub struct PasswordPolicyText {
    /// The length and the sets of characters, in HCL.
    #[api(required)]
    policy: String,
}

#[derive(Response)]
pub struct GeneratedPassword {
    password: Zeroizing<String>,
}

#[derive(Serialize, Deserialize)]
struct Record {
    name: String,
    text: String,
}

pub fn list(ctx: &Context<'_>) -> Result<Reply<Keys>, Error> {
    let keys = names(ctx)?;
    if keys.is_empty() {
        return Err(Error::NotFound);
    }
    Ok(Reply::of(&Keys { keys }))
}

pub fn read(ctx: &Context<'_>, policy_name: &str) -> Result<Reply<PasswordPolicyText>, Error> {
    let stored = load(ctx.view, ctx.barrier, name::checked(policy_name)?)?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&PasswordPolicyText { policy: stored.value.text }))
}

pub fn write(
    ctx: &mut Context<'_>,
    policy_name: &str,
    payload: Payload<'_, PasswordPolicyText>,
) -> Result<Plan, Error> {
    let text = payload.parse()?.policy;
    if text.is_empty() {
        return Err(Error::invalid("missing policy"));
    }
    Ok(Plan {
        txn: plan_write(ctx, check_new_name(policy_name)?, decode_text(text))?,
        reply: Reply::no_content(),
    })
}

/// Deletes a password policy. It is no error if there is none of this name.
pub fn delete(ctx: &Context<'_>, policy_name: &str) -> Result<Plan, Error> {
    let Ok(policy_name) = name::checked(policy_name) else { return Ok(Reply::no_content().into()) };

    let mut txn = Txn::default();
    if let Some(stored) = load(ctx.view, ctx.barrier, policy_name)? {
        let key = key(ctx.barrier, policy_name);
        txn.require(key.clone(), stored.revision);
        txn.delete(key);
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Handles `NAME/generate`. Unlike [`generate`], it reports a missing policy as not found.
pub fn new_password(ctx: &mut Context<'_>, policy_name: &str) -> Result<Reply<GeneratedPassword>, Error> {
    if load(ctx.view, ctx.barrier, name::checked(policy_name)?)?.is_none() {
        return Err(Error::NotFound);
    }
    let password = generate(ctx, policy_name)?;
    Ok(Reply::of(&GeneratedPassword { password }))
}

/// Makes a password by the policy with this name.
pub fn generate(ctx: &mut Context<'_>, policy_name: &str) -> Result<Zeroizing<String>, Error> {
    let stored = load(ctx.view, ctx.barrier, name::checked(policy_name)?)?;
    let stored =
        stored.ok_or_else(|| Error::unknown_item(format!("there is no password policy {policy_name:?}")))?;
    parse(&stored.value.text)?.generate(ctx.rng)
}

/// Validates the name of a policy that is written. A name that ends in `/generate` could not be read back,
/// because that path generates passwords.
fn check_new_name(policy_name: &str) -> Result<&str, Error> {
    match name::checked(policy_name)? {
        taken if taken.ends_with("/generate") => {
            Err(Error::invalid("the name of a password policy must not end in /generate"))
        }
        free => Ok(free),
    }
}

pub(super) fn plan_write(ctx: &mut Context<'_>, policy_name: &str, text: String) -> Result<Txn, Error> {
    // A policy that cannot make a password is refused when it is written.
    drop(parse(&text)?.generate(ctx.rng)?);

    let before = load(ctx.view, ctx.barrier, policy_name)?;
    if before.is_none() && names(ctx)?.len() >= POLICIES_MAX {
        return Err(Error::invalid(format!("a cluster has at most {POLICIES_MAX} password policies")));
    }

    let key = key(ctx.barrier, policy_name);
    let mut txn = Txn::default();
    txn.require(key.clone(), before.map_or(0, |before| before.revision));
    stored::put(ctx, &mut txn, &key, policy_name, &Record { name: policy_name.to_owned(), text }, 0)?;
    Ok(txn)
}

fn parse(text: &str) -> Result<PasswordPolicy, Error> {
    PasswordPolicy::parse(text).map_err(|error| Error::invalid(format!("invalid password policy: {error}")))
}

fn names(ctx: &Context<'_>) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    stored::each::<Record>(ctx.view, ctx.barrier, Kind::PasswordPolicy, 0, |record| {
        names.push(record.name);
        Ok(())
    })?;
    names.sort_unstable();
    Ok(names)
}

fn load(view: &dyn View, barrier: &Barrier, policy_name: &str) -> Result<Option<Stored<Record>>, Error> {
    stored::load(view, barrier, &key(barrier, policy_name), 0)
}

fn key(barrier: &Barrier, policy_name: &str) -> Vec<u8> {
    barrier.key(Kind::PasswordPolicy, [policy_name])
}

#[cfg(test)]
mod tests {
    use conclave_kernel::crypto::testing::seeded;
    use conclave_kernel::testing::{START_MS as NOW_MS, barrier};
    use conclave_kernel::view::testing::MemoryView;
    use serde_json::{Map, Value, json};

    use super::*;

    const TEXT: &str = "length = 20\nrule \"charset\" { charset = \"abc\" min-chars = 1 }";

    enum PasswordRequest {
        List,
        Read,
        Write,
        Delete,
        Generate,
    }

    fn ask(state: &mut MemoryView, request: PasswordRequest, body: Value) -> Result<Reply, Error> {
        let (barrier, mut rng) = (barrier(), seeded(1));
        let plan = {
            let mut ctx = Context {
                view: &*state,
                barrier: &barrier,
                now_ms: NOW_MS,
                agreed_ms: NOW_MS,
                rng: &mut rng,
            };
            match request {
                PasswordRequest::List => list(&ctx)?.erase_type().into(),
                PasswordRequest::Read => read(&ctx, "mine")?.erase_type().into(),
                PasswordRequest::Write => {
                    write(&mut ctx, "mine", Payload::new(body.as_object().unwrap_or(&Map::new())))?
                }
                PasswordRequest::Delete => delete(&ctx, "mine")?,
                PasswordRequest::Generate => new_password(&mut ctx, "mine")?.erase_type().into(),
            }
        };
        state.apply(&plan.txn).unwrap();
        Ok(plan.reply)
    }

    #[test]
    fn passwords_follow_the_policy_they_are_made_by() {
        let mut state = MemoryView::default();
        ask(&mut state, PasswordRequest::Write, json!({ "policy": TEXT })).unwrap();
        let reply = ask(&mut state, PasswordRequest::Generate, Value::Null).unwrap();
        let data: Value = serde_json::from_slice(&reply.data.unwrap()).unwrap();
        let password = data["password"].as_str().unwrap();
        assert!(password.len() == 20 && password.chars().all(|sign| "abc".contains(sign)), "{password}");
        ask(&mut state, PasswordRequest::Delete, Value::Null).unwrap();
        assert_eq!(ask(&mut state, PasswordRequest::Read, Value::Null).err(), Some(Error::NotFound));
        assert_eq!(ask(&mut state, PasswordRequest::List, Value::Null).err(), Some(Error::NotFound));
    }

    #[test]
    fn what_makes_no_password_is_refused_when_it_is_written() {
        let mut state = MemoryView::default();
        for text in ["length = 20", "rule", "length = 4\nrule \"charset\" { charset = \"ab\" min-chars = 5 }"]
        {
            let refused = ask(&mut state, PasswordRequest::Write, json!({ "policy": text }));
            assert!(matches!(refused, Err(Error::Invalid(_))), "{text}");
        }
    }
}
