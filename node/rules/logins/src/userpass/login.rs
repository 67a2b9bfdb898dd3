//! A login with a username and a password.

use std::collections::BTreeMap;

use conclave_access::login::{Accepted, plan_login};
use conclave_access::method;
use conclave_access::token::{LoginOrigin, Method};
use conclave_api::auth::UserpassLogin;
use conclave_kernel::fields::body_warnings;
use conclave_kernel::password_hash::{PasswordDone, PasswordWork};
use conclave_kernel::{Context, Error, Mount, PlanOutcome, Request};
use conclave_schema::Payload;

use super::user;
use crate::lockout::failures;
use crate::named;
use crate::outcome::LoginOutcome;
use crate::setting::required;

pub fn login(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, UserpassLogin>,
) -> Result<PlanOutcome, Error> {
    authenticate(ctx, mount, request, payload)?.complete(ctx, mount, request)
}

/// Plans the login. The first call only asks the server to check the password, and the login is planned again with
/// the result. No password is hashed for a locked-out name.
///
/// # Errors
/// [`Error::Denied`]: the name is locked out, or the client's address is not allowed.
/// [`Error::Invalid`]: a field is missing.
fn authenticate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, UserpassLogin>,
) -> Result<LoginOutcome, Error> {
    let name = method::subject(request.path.strip_prefix("login/").unwrap_or_default())?;
    let password = required(payload.parse()?.password, "password")?;

    let failure_count = failures::load_unless_locked(ctx, mount, &name)?;

    // An unknown name goes through the password check too, so that it is treated like a wrong password.
    let found = named::load::<user::User>(ctx, mount.uuid(), &name)?;
    let hash = found.as_ref().map(|found| &found.value.hash);
    let matches = match request.password() {
        // The result counts only for the current hash: the password may have been changed
        // meanwhile.
        Some(PasswordDone::Verified { against, matches }) if against.as_ref() == hash => *matches,
        _ => return Ok(PlanOutcome::needs(PasswordWork::verify(password, hash.cloned())).into()),
    };

    let user = match found {
        Some(user) if matches => user,
        _ => {
            let mut txn = mount.guarded_txn(ctx);
            failures::add(ctx, mount, &name, &failure_count, &mut txn)?;
            return Ok(PlanOutcome::Denied(txn, Error::invalid("invalid username or password")).into());
        }
    };

    // The path has the stored spelling of the name, so that revoking or counting leases below it
    // covers all of the user's tokens.
    let path = format!("{}login/{name}", mount.path());
    let accepted = Accepted {
        origin: LoginOrigin {
            method: Method::Userpass,
            mount_uuid: mount.uuid().to_owned(),
            mount_accessor: mount.accessor().to_owned(),
            alias: name.clone(),
            subject: name.clone(),
            principal: String::new(),
        },
        display_name: &name,
        meta: BTreeMap::from([("username".to_owned(), name.clone())]),
        alias_meta: BTreeMap::new(),
        groups: None,
        params: &user.value.params,
        bound_cidrs: &[],
        path: &path,
        from: request.from,
        warnings: body_warnings(payload.json(), &[UserpassLogin::FIELDS]),
    };

    let mut plan = plan_login(ctx, mount, accepted)?;
    plan.token.entry.maker = user.value.maker.through("");
    plan.txn.require(named::key::<user::User>(ctx, mount.uuid(), &name), user.revision);
    failures::reset(ctx, mount, &name, &failure_count, &mut plan.txn);
    Ok(LoginOutcome::Accepted(plan))
}
