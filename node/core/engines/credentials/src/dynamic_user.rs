//! Users that are made in another system for one caller and a short time: what the engines share that make them.
//!
//! The engine records the user as a lease (`conclave_kernel::lease::secret`) and has them made by [`NewUser::made_by`]. [`hand_out`] answers with
//! the result. What they log in with is stored only as a keyed hash, by which a leaked one finds its lease.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_kernel::external_change::{ChangeResult, ExternalChange, ExternalSystem};
use conclave_kernel::lease::foreign::ForeignLease;
use conclave_kernel::lease::secret::{self, State};
use conclave_kernel::plan::ReplyLease;
use conclave_kernel::{Context, Error, Plan, PlanOutcome, Reply, Request, fields, stored};
use conclave_proto::log::Txn;
use conclave_proto::wire::MAY_HAVE_TAKEN_EFFECT;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

const FOREIGN_NAME_BYTES_MAX: usize = 512;

/// A user who is being made: what the decision about the result needs to know.
#[derive(Serialize, Deserialize)]
pub struct NewUser {
    /// The id of the lease.
    pub lease: String,
    pub username: String,
    /// What the caller is given beside the name: a password, or a key.
    pub given: BTreeMap<String, Zeroizing<String>>,
}

impl NewUser {
    pub fn with_password(lease: String, username: String, password: Zeroizing<String>) -> Self {
        Self { lease, username, given: BTreeMap::from([("password".to_owned(), password)]) }
    }

    pub fn made_by(self, system: Arc<ExternalSystem>, statements: Vec<Zeroizing<String>>) -> ExternalChange {
        let memo = serde_json::to_vec(&self).expect("texts always become JSON");
        ExternalChange {
            statements,
            memo: Zeroizing::new(memo),
            secrets: self.given.into_values().collect(),
            ..ExternalChange::login(system)
        }
    }
}

/// Answers with the user, if they were made; else has whatever was made revoked. `system`: what error messages call it.
pub fn hand_out(
    ctx: &mut Context<'_>,
    request: &Request<'_>,
    changed: &ChangeResult,
    system: &str,
) -> Result<PlanOutcome, Error> {
    let new: NewUser = serde_json::from_slice(&changed.memo).map_err(|_| stored::unknown())?;
    if let Err(message) = &changed.result {
        let mut txn = Txn::default();
        // A revocation now could overtake a creation that goes on: the intent falls due when that is over.
        if !changed.is_unanswered {
            secret::abandon(ctx, &mut txn, &new.lease)?;
        }
        let message = format!("the {system} did not create the user: {message}");
        return Ok(PlanOutcome::Denied(txn, upstream_error(changed, message)));
    }
    let mut data = Map::from_iter([("username".to_owned(), json!(new.username))]);
    data.extend(new.given.iter().map(|(field, text)| (field.clone(), json!(text.as_str()))));
    let secret =
        ["password", "rsa_private_key", "private_key"].into_iter().find_map(|field| new.given.get(field));
    answer(ctx, request, &new.lease, secret.map_or("", |secret| secret.as_str()), None, |_| {
        Reply::json(&data)
    })
}

/// Activates the lease and answers, unless it has ended meanwhile. `ends_ms`: when the secret expires by itself, if it does.
pub fn answer(
    ctx: &mut Context<'_>,
    request: &Request<'_>,
    lease: &str,
    handed_out: &str,
    ends_ms: Option<u64>,
    reply: impl FnOnce(&ReplyLease) -> Reply,
) -> Result<PlanOutcome, Error> {
    let mut txn = Txn::default();
    match secret::activate_until(ctx, &mut txn, &request.requester, lease, ends_ms, handed_out) {
        Ok(lease) => Ok(Plan { txn, reply: Reply { lease: lease.clone(), ..reply(&lease) } }.into()),
        Err(Error::Denied) => {
            let mut txn = Txn::default();
            secret::abandon(ctx, &mut txn, lease)?;
            Ok(PlanOutcome::Denied(txn, Error::Denied))
        }
        Err(error) => Err(error),
    }
}

/// Refuses a request whose secret was not made, at a system that tells how far it got. `made`: the lease's data for what has to be
/// revoked; `None`: nothing has. So no revocation waits for a right that the creation lacked, or deletes what had the name before.
pub fn give_up(
    ctx: &mut Context<'_>,
    changed: &ChangeResult,
    lease: &str,
    made: Option<Value>,
    message: String,
) -> Result<PlanOutcome, Error> {
    let mut txn = Txn::default();
    // A revocation now could overtake a creation that goes on: the intent falls due when that is over.
    let found = secret::find(ctx.view, ctx.barrier, lease)?.filter(|_| !changed.is_unanswered);
    match (found, made) {
        (None, _) => {}
        (Some(found), None) => secret::forget(ctx, &mut txn, &found),
        (Some(mut found), Some(data)) => {
            (found.lease.data, found.lease.state) = (data, State::Ending);
            let now_ms = ctx.now_ms;
            secret::change_due(ctx, &mut txn, &mut found, now_ms)?;
        }
    }
    // Clients repeat a request after an upstream error, and each would create and delete another user.
    let error = if changed.is_refused { Error::invalid(message) } else { upstream_error(changed, message) };
    Ok(PlanOutcome::Denied(txn, error))
}

fn upstream_error(changed: &ChangeResult, message: String) -> Error {
    if changed.is_unanswered {
        return Error::Upstream(format!(
            "{message}. {MAY_HAVE_TAKEN_EFFECT}, and is then revoked automatically"
        ));
    }
    Error::Upstream(message)
}

/// The user of another server's lease.
pub fn foreign_name(foreign: &ForeignLease<'_>) -> Result<String, Error> {
    let name = fields::bounded_text(foreign.internal, "username", FOREIGN_NAME_BYTES_MAX)?;
    // In a URL, dots alone mean another path.
    if name.trim_matches('.').is_empty() || name.contains(char::is_control) {
        return Err(Error::invalid("it names no user that could be revoked: revoke it on the old server"));
    }
    Ok(name)
}

/// What the client of another server's lease was given. Vault forgets it at the first renewal.
pub fn foreign_secret(foreign: &ForeignLease<'_>, field: &str) -> Zeroizing<String> {
    foreign.data.get(field).and_then(Value::as_str).unwrap_or_default().to_owned().into()
}
