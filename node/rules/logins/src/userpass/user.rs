//! Users: their passwords and the settings of their tokens.

use std::collections::BTreeSet;

use conclave_access::mfa::enrolment;
use conclave_access::old_names::{OldCidrs, OldNames, OldTtls};
use conclave_access::params::{TokenParams, TokenRequest, TokenSettings};
use conclave_kernel::backend::schema::{Field, ignored, texts};
use conclave_kernel::credential::Maker;
use conclave_kernel::crypto::Kind;
use conclave_kernel::password_hash::{PasswordDone, PasswordWork, StoredHash};
use conclave_kernel::shell::quoted;
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, Request, restore};
use conclave_proto::log::Txn;
use conclave_schema::payload::FieldGroup;
use conclave_schema::{Payload, Request};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::lockout::failures;
use crate::named::{self, Named, Shown};
use crate::setting::required;

const PASSWORD_CHARS_MIN: usize = 12;

/// The body of a write to a user.
type UserBody = (PasswordRequest, TokenRequest, OldTtls, OldCidrs);

#[derive(Request)]
#[api(ignored = "username")]
pub struct PasswordRequest {
    /// The new password.
    password: Option<Zeroizing<String>>,
    /// A bcrypt hash, in place of `password`.
    password_hash: Option<Zeroizing<String>>,
}

#[derive(Request)]
pub struct ChangePasswordRequest {
    /// The caller's current password.
    #[api(required)]
    current_password: Option<Zeroizing<String>>,
    /// The new password.
    #[api(required)]
    password: Option<Zeroizing<String>>,
}

/// The fields of `users/NAME/policies`. They are parsed as in a write of the whole user.
pub struct PolicyFields;

impl FieldGroup for PolicyFields {
    const FIELDS: &'static [Field] = &[
        texts("token_policies", "Policies of the user's tokens."),
        texts("policies", "Older name of `token_policies`."),
        ignored("username"),
    ];
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct User {
    version: u32,
    pub hash: StoredHash,
    /// The caller who has set the password.
    #[serde(default, skip_serializing_if = "Maker::is_unknown")]
    pub maker: Maker,
    /// Creation time in Unix milliseconds, which distinguishes this user from an earlier one with the same
    /// name. 0 if an earlier release created the user.
    #[serde(default)]
    pub created_ms: u64,
    /// Whether the user has chosen a password through an invitation or a reset link. Their later passwords must
    /// then have the minimum length that applied there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_invited: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked: Option<Revoked>,
    pub params: TokenParams,
    /// The deprecated field names that a client used; responses have them too.
    #[serde(default)]
    old_names: OldNames,
}

/// A user's revoked password and second factors. An attacker may know them, so a reset link must not set them
/// again.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Revoked {
    pub password: Option<StoredHash>,
    /// Keyed hashes of the TOTP secrets.
    pub totp_fingerprints: BTreeSet<String>,
}

impl Named for User {
    const KIND: Kind = Kind::UserpassUser;
    const VERSION: u32 = 1;

    fn version(&self) -> u32 {
        self.version
    }
}

impl Shown for User {
    type Response = TokenSettings;

    fn show(&self) -> TokenSettings {
        self.old_names.show(&self.params)
    }
}

impl User {
    pub fn new(hash: StoredHash, created_ms: u64) -> Self {
        Self {
            version: Self::VERSION,
            hash,
            maker: Maker::default(),
            created_ms,
            is_invited: false,
            revoked: None,
            params: TokenParams::default(),
            old_names: OldNames::default(),
        }
    }

    /// Sets the fields that `body` has, also under their deprecated names.
    fn apply(&mut self, body: &Map<String, Value>) -> Result<(), Error> {
        self.old_names.apply(&mut self.params, body, &["policies", "bound_cidrs", "ttl", "max_ttl"])
    }
}

/// Returns the hash for a user without a password. Its salt and digest are all zeros, so no password matches.
pub fn unusable_hash() -> StoredHash {
    StoredHash::Bcrypt(format!("$2b$10${}", ".".repeat(53)))
}

/// Checks that a password has the minimum length for invited users.
pub fn check_length(password: &str) -> Result<(), Error> {
    if password.chars().count() < PASSWORD_CHARS_MIN {
        return Err(Error::invalid(format!(
            "the password must have at least {PASSWORD_CHARS_MIN} characters"
        )));
    }
    Ok(())
}

/// The new password in a request.
enum PasswordInput {
    Absent,
    Hash(StoredHash),
    /// The password must be hashed first.
    NeedsHashing(PasswordWork),
}

/// Parses the new password or password hash in a request. The password of an invited user must have the
/// minimum length.
fn parse_password(
    request: &Request<'_>,
    payload: Payload<'_, PasswordRequest>,
    is_invited: bool,
) -> Result<PasswordInput, Error> {
    let given = payload.parse()?;
    let password = given.password.filter(|password| !password.is_empty());
    if is_invited && let Some(password) = &password {
        check_length(password)?;
    }

    match (password, given.password_hash.filter(|hash| !hash.is_empty())) {
        (Some(_), Some(_)) => Err(Error::invalid("only one of password or password_hash may be provided")),
        (None, Some(hash)) => StoredHash::bcrypt(&hash).map(PasswordInput::Hash),
        (Some(password), None) => Ok(match request.password() {
            Some(PasswordDone::Hashed(hash)) => PasswordInput::Hash(hash.clone()),
            _ => PasswordInput::NeedsHashing(PasswordWork::hash(password)),
        }),
        (None, None) => Ok(PasswordInput::Absent),
    }
}

fn no_password() -> Error {
    Error::invalid("must provide either password or password_hash")
}

fn no_user() -> Error {
    Error::unknown_item("username does not exist")
}

/// Creates or updates a user. A new password resets the count of wrong ones.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, UserBody>,
) -> Result<PlanOutcome, Error> {
    let name = &named::name_in_path(request)?;
    let found = named::load::<User>(ctx, mount.uuid(), name)?;
    let (password, token_settings, ..) = payload.split();
    let given =
        parse_password(request, password, found.as_ref().is_some_and(|found| found.value.is_invited))?;
    let mut user = match (&found, &given) {
        (Some(found), _) => found.value.clone(),
        (None, PasswordInput::Absent) => return Err(no_password()),
        (None, PasswordInput::Hash(hash)) => User::new(hash.clone(), ctx.now_ms),
        // Validate the token settings first, so that no password is hashed for an invalid request.
        (None, PasswordInput::NeedsHashing(work)) => {
            TokenParams::default().apply(token_settings.parse()?)?;
            return Ok(PlanOutcome::needs(work.clone()));
        }
    };

    user.apply(payload.json())?;
    let has_new_password = match given {
        PasswordInput::NeedsHashing(work) => return Ok(PlanOutcome::needs(work)),
        PasswordInput::Hash(hash) => {
            user.hash = hash;
            user.maker = request.requester.maker();
            true
        }
        PasswordInput::Absent => false,
    };

    let is_replaced = found.as_ref().is_some_and(|found| found.value.hash != user.hash);
    let mut txn = named::put(ctx, mount, name, found.map_or(0, |found| found.revision), &user)?;
    if has_new_password {
        txn.delete(failures::key(ctx.barrier, mount.uuid(), name));
    }

    let mut plan = Plan { txn, reply: named::write_reply(user.params.warnings(mount)) };
    if is_replaced {
        plan.reply.warnings.push(tokens_stay_valid_warning(mount, name));
    }
    Ok(plan.into())
}

/// Changes a user's password, and resets the count of wrong ones.
pub fn write_password(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, PasswordRequest>,
) -> Result<PlanOutcome, Error> {
    let name = &named::name_in_path(request)?;
    let found = named::load::<User>(ctx, mount.uuid(), name)?.ok_or_else(no_user)?;
    let hash = match parse_password(request, payload, found.value.is_invited)? {
        PasswordInput::Absent => return Err(no_password()),
        PasswordInput::NeedsHashing(work) => return Ok(PlanOutcome::needs(work)),
        PasswordInput::Hash(hash) => hash,
    };

    let user = User { hash, maker: request.requester.maker(), ..found.value };
    let mut txn = named::put(ctx, mount, name, found.revision, &user)?;
    txn.delete(failures::key(ctx.barrier, mount.uuid(), name));
    let reply = Reply { warnings: vec![tokens_stay_valid_warning(mount, name)], ..Reply::no_content() };
    Ok(Plan { txn, reply }.into())
}

/// Returns the warning that a user's tokens and second factor outlive a change of password. The warning does
/// not change the status 204, so only clients that ask for all warnings get it.
fn tokens_stay_valid_warning(mount: &Mount, name: &str) -> String {
    format!(
        "The tokens and any second factor of {name} stay valid. If the password was lost or stolen, revoke them and let \
         {name} choose a new one: conclave auth reset {}",
        quoted(&format!("{}{name}", mount.own_path()))
    )
}

/// Changes the password of the user whose login created the caller's token. The current password is needed
/// too, so that a stolen token cannot be turned into a permanent login. Wrong passwords count towards the
/// lockout.
pub fn change_own_password(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, ChangePasswordRequest>,
) -> Result<PlanOutcome, Error> {
    let name = own_name(mount, request)?;
    let given = payload.parse()?;
    let current = required(given.current_password, "current_password")?;
    let new = required(given.password, "password")?;

    let failure_count = failures::load_unless_locked(ctx, mount, name)?;

    let found = named::load::<User>(ctx, mount.uuid(), name)?.ok_or_else(no_user)?;
    // Release 0.4 did not set `is_invited`, but all users whom it invited have a second factor.
    if found.value.is_invited || enrolment::is_required_of(ctx, mount, name)? {
        check_length(&new)?;
    }

    // One effect checks the current password and hashes the new one. Its result counts only if the stored
    // hash is still the one that was checked.
    let hash = match request.password() {
        Some(PasswordDone::Changed { from, new }) if *from == found.value.hash => new.clone(),
        _ => return Ok(PlanOutcome::needs(PasswordWork::change(current, found.value.hash, new))),
    };
    // The effect returns no new hash if the current password is wrong.
    let Some(hash) = hash else {
        let mut txn = mount.guarded_txn(ctx);
        failures::add(ctx, mount, name, &failure_count, &mut txn)?;
        return Ok(PlanOutcome::Denied(txn, Error::invalid("the current password is wrong")));
    };

    // Only the maker's chain of credentials is replaced, and its entities stay. Otherwise somebody who created a
    // user for their own use could hide that by changing its password.
    let maker = Maker { chain: request.requester.maker().chain, ..found.value.maker.clone() };
    let mut txn = named::put(ctx, mount, name, found.revision, &User { hash, maker, ..found.value })?;
    failures::reset(ctx, mount, name, &failure_count, &mut txn);
    Ok(Plan { txn, reply: Reply::no_content() }.into())
}

/// Returns the name of the user whose login at this mount created the caller's token.
pub fn own_name<'a>(mount: &Mount, request: &Request<'a>) -> Result<&'a str, Error> {
    match request.requester.login {
        Some((mount_uuid, name)) if mount_uuid == mount.uuid() => Ok(name),
        _ => Err(Error::invalid("this needs the token of a login at this mount: log in first")),
    }
}

/// Changes a user's policies.
pub fn write_policies(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, PolicyFields>,
) -> Result<Plan, Error> {
    let name = &named::name_in_path(request)?;
    let found = named::load::<User>(ctx, mount.uuid(), name)?.ok_or_else(no_user)?;

    // Leave out all other fields, because the right to write this path must not change other settings.
    let is_policy_field = |field: &str| matches!(field, "policies" | "token_policies");
    let policy_fields = payload.json().iter().filter(|(field, _)| is_policy_field(field));
    let mut user = found.value;
    user.apply(&policy_fields.map(|(field, value)| (field.clone(), value.clone())).collect())?;

    let txn = named::put(ctx, mount, name, found.revision, &user)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Deletes a user, and the count of wrong passwords. It is no error if there is no such user.
pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let name = &named::name_in_path(request)?;
    let Some(found) = named::load::<User>(ctx, mount.uuid(), name)? else {
        // If a restore removed this user, undoing that restore must not bring the user back.
        let mut txn = Txn::default();
        restore::end_rolled_back(ctx.view, &mut txn, &named::key::<User>(ctx, mount.uuid(), name))?;
        return Ok(Plan { txn, reply: Reply::no_content() });
    };

    let mut txn = named::remove::<User>(ctx, mount, name, found.revision)?;
    txn.delete(failures::key(ctx.barrier, mount.uuid(), name));
    Ok(Plan { txn, reply: Reply::no_content() })
}
