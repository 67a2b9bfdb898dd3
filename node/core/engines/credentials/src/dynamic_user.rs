//! Users that are made in another system for one caller and a short time: what the engines share that make them.
//!
//! The engine records the user as a lease (`conclave_kernel::lease::secret`) and has them made by [`NewUser::made_by`]. [`hand_out`] answers with
//! the result. What they log in with is stored only as a keyed hash, by which a leaked one finds its lease.

use std::sync::Arc;

use conclave_kernel::external_change::{ChangeResult, ExternalChange, ExternalSystem};
use conclave_kernel::lease::foreign::ForeignLease;
use conclave_kernel::lease::secret::{self, SecretLease, State};
use conclave_kernel::plan::ReplyLease;
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, Request, stored};
use conclave_proto::log::Txn;
use conclave_proto::wire::MAY_HAVE_TAKEN_EFFECT;
use conclave_schema::input::bounded;
use conclave_schema::{Response, lenient};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zeroize::Zeroizing;

use crate::memo;

const FOREIGN_NAME_BYTES_MAX: usize = 512;

#[derive(Response)]
pub struct DynamicUser {
    username: String,
    #[api(flatten)]
    secrets: Secrets,
}

/// What a user logs in with: a password, an RSA key, or a certificate with its key.
#[derive(Default, Serialize, Deserialize, Response)]
pub struct Secrets {
    #[api(omit_empty)]
    pub password: Option<Zeroizing<String>>,
    #[api(omit_empty)]
    pub rsa_private_key: Option<Zeroizing<String>>,
    #[api(omit_empty)]
    pub client_certificate: Option<Zeroizing<String>>,
    #[api(omit_empty)]
    pub private_key: Option<Zeroizing<String>>,
    #[api(omit_empty)]
    pub private_key_type: Option<Zeroizing<String>>,
}

/// A user who is being made: what the decision about the result needs to know.
#[derive(Serialize, Deserialize)]
pub struct NewUser {
    /// The id of the lease.
    pub lease: String,
    pub username: String,
    pub given: Secrets,
}

impl NewUser {
    pub fn with_password(lease: String, username: String, password: Zeroizing<String>) -> Self {
        Self { lease, username, given: Secrets { password: Some(password), ..Secrets::default() } }
    }

    pub fn made_by(self, system: Arc<ExternalSystem>, statements: Vec<Zeroizing<String>>) -> ExternalChange {
        let memo = memo::encode(&self);
        let Secrets { password, rsa_private_key, client_certificate, private_key, private_key_type } =
            self.given;
        let secrets = [password, rsa_private_key, client_certificate, private_key, private_key_type];
        ExternalChange {
            statements,
            memo,
            secrets: secrets.into_iter().flatten().collect(),
            ..ExternalChange::login(system)
        }
    }
}

/// What the engine has kept with a lease.
pub fn lease_data<T: DeserializeOwned>(lease: &SecretLease) -> Result<T, Error> {
    T::deserialize(&lease.data).map_err(|_| stored::unknown())
}

/// A lifetime within the limits of the role and of the mount. A limit of 0 is none.
pub fn capped_ttl_s(wanted_s: u64, role_max_s: u64, mount: &Mount) -> u64 {
    let limits = [role_max_s, mount.effective_max_lease_s()];
    limits.into_iter().filter(|limit| *limit > 0).fold(wanted_s, u64::min)
}

/// Answers with the user, if they were made; else has whatever was made revoked. `system`: what error messages call it.
pub fn hand_out(
    ctx: &mut Context<'_>,
    request: &Request<'_>,
    changed: &ChangeResult,
    system: &str,
) -> Result<PlanOutcome, Error> {
    let new: NewUser = memo::decode(changed)?;
    if let Err(message) = &changed.result {
        let mut txn = Txn::default();
        // A revocation now could overtake a creation that goes on: the intent falls due when that is over.
        if !changed.is_unanswered {
            secret::abandon(ctx, &mut txn, &new.lease)?;
        }
        let message = format!("the {system} did not create the user: {message}");
        return Ok(PlanOutcome::Denied(txn, upstream_error(changed, message)));
    }
    let user = DynamicUser { username: new.username, secrets: new.given };
    let Secrets { password, rsa_private_key, private_key, .. } = &user.secrets;
    let secret = [password, rsa_private_key, private_key].into_iter().find_map(Option::as_ref);
    answer(ctx, request, &new.lease, secret.map_or("", |secret| secret.as_str()), None, |_| Reply::of(&user))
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
    let name = lenient::text(foreign.internal, "username")?.unwrap_or_default();
    let name = bounded(name, "username", FOREIGN_NAME_BYTES_MAX)?;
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
