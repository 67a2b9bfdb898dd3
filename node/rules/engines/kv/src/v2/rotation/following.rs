//! `rotator=database`: a secret gets the username and password of a static role whenever they change.
//!
//! The static role does the rotating. The transaction that puts its new credentials into use makes the
//! secrets that follow the role fall due (`conclave_credentials::followers`). The leader then writes the next
//! version of each.
//!
//! If the role is deleted, the secret keeps the last password, and follows a new role of that name. With RSA
//! keys, the password field gets the private key.

use conclave_api::system::WebhookKey;
use conclave_credentials::followers;
use conclave_credentials::schedule::Schedule;
use conclave_kernel::backend::schema::Fields;
use conclave_kernel::backend::{Engines, NextRotation, RecordType, StaticCredentials};
use conclave_kernel::due::{self, Entry, Item};
use conclave_kernel::reference::Reference;
use conclave_kernel::time::agreed_time_text;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply, Stored, known_fields};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use conclave_schema::{Payload, Request};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::settings::{FIELD_BYTES_MAX, RotatorChoice, RotatorKind};
use super::status::{FollowedRole, RotationStatus};
use super::steps::Target;
use super::{Rotation, item, load, put, record_name, webhook};
use crate::wiped::WipedValue;

/// The engine type of a database mount.
const DATABASE: &str = "database";
/// The area in which a database mount stores its static roles.
const STATIC_ROLES: &str = "static-roles";
const USERNAME_FIELD: &str = "username";
const PASSWORD_FIELD: &str = "password";

/// The static role that a secret follows.
#[derive(Clone, Serialize, Deserialize)]
pub struct Source {
    mount_uuid: String,
    pub static_role: String,
    /// The secret's fields that get the username and the password. A private key takes the place of the
    /// password.
    username_field: String,
    password_field: String,
    /// When the role made the credentials that the secret now has, or 0 if the secret has none yet.
    #[serde(default)]
    given_ms: u64,
}

/// What a request asks a secret to follow.
#[derive(Request)]
pub struct FollowRequest {
    /// For `database`: the path of the database mount.
    pub mount: String,
    /// For `database`: the static role to follow.
    pub static_role: String,
    /// For `database`: the field that gets the role's username. Default: `username`.
    #[api(bytes_max = FIELD_BYTES_MAX)]
    username_field: String,
    /// For `database`: the field that gets the role's password. Default: `password`.
    #[api(bytes_max = FIELD_BYTES_MAX)]
    password_field: String,
}

impl FollowRequest {
    /// Makes a request with the default field names.
    pub fn new(mount: &str, static_role: &str) -> Self {
        let mount = mount.trim_end_matches('/').to_owned();
        let static_role = static_role.to_owned();
        Self {
            mount,
            static_role,
            username_field: USERNAME_FIELD.to_owned(),
            password_field: PASSWORD_FIELD.to_owned(),
        }
    }

    /// Parses and validates a request. Returns `None` if it asks for another rotator.
    fn from_payload(payload: Payload<'_, Self>) -> Result<Option<Self>, Error> {
        if RotatorChoice::parse(payload.json())?
            .rotator
            .is_none_or(|rotator| rotator != RotatorKind::Database)
        {
            return Ok(None);
        }

        let given = payload.parse()?;
        if given.mount.is_empty() {
            return Err(Error::invalid("mount is missing: the path of the database mount"));
        }
        if given.static_role.is_empty() {
            return Err(Error::invalid("static_role is missing: the name of a static role of that mount"));
        }

        let mut role = Self::new(&given.mount, &given.static_role);
        if !given.username_field.is_empty() {
            role.username_field = given.username_field;
        }
        if !given.password_field.is_empty() {
            role.password_field = given.password_field;
        }
        if role.username_field == role.password_field {
            return Err(Error::invalid("username_field and password_field must differ"));
        }
        Ok(Some(role))
    }
}

/// Returns the API path of the static role's credentials. A caller who makes a secret follow the role must be allowed
/// to read this path.
///
/// # Errors
/// [`Error::Invalid`] if the request does not say which role to follow.
pub fn source_path(body: &Map<String, Value>) -> Result<Option<String>, Error> {
    let role = FollowRequest::from_payload(Payload::new(body))?;
    Ok(role.map(|FollowRequest { mount, static_role, .. }| format!("{mount}/static-creds/{static_role}")))
}

/// Makes an existing secret follow a static role, and gives it the role's present credentials. Returns `None`
/// if the request asks for another rotator.
///
/// # Errors
/// [`Error::Invalid`] if there is no such role, or the secret has another rotator.
pub fn write(
    ctx: &mut Context<'_>,
    engines: Engines,
    (mount, path): (&Mount, &SecretPath),
    payload: Payload<'_, FollowRequest>,
) -> Result<Option<Plan<WebhookKey>>, Error> {
    let name = record_name(path);
    let found = load(ctx, mount.uuid(), &name)?;
    let follows = found.as_ref().map(|found| found.value.follows.is_some());
    let Some(role) = FollowRequest::from_payload(payload)? else {
        if follows == Some(true) {
            return Err(Error::invalid(
                "this secret follows a static role: give rotator=database with mount and static_role, or delete rotation/PATH first",
            ));
        }
        return Ok(None);
    };
    if follows == Some(false) {
        return Err(Error::invalid("this secret has another rotator: delete rotation/PATH first"));
    }

    let revision = found.as_ref().map_or(0, |found| found.revision);
    let mut rotation = found.map_or_else(Rotation::never, |found| found.value);
    // The rotator that AWS's API named may no longer be what the secret follows.
    rotation.aws = None;

    let mut txn = mount.guarded_txn(ctx);
    rotation.bind(ctx, engines, &mut txn, &Target::new(mount, &name), role)?;
    put(ctx, &mut txn, mount.uuid(), &name, Stored { revision, expires_at_ms: 0, value: rotation })?;

    let mut reply = Reply::no_content();
    let known = Fields(&[RotatorChoice::FIELDS, FollowRequest::FIELDS]);
    known_fields::limit_to(&mut reply, payload.json(), known.names().collect());
    reply.show_warnings();
    Ok(Some(Plan { txn, reply }))
}

/// Updates a secret whose static role has new credentials, or retries an update that failed.
pub fn fall_due(
    ctx: &mut Context<'_>,
    engines: Engines,
    entry: &Entry,
    target: &Target<'_>,
    mut found: Stored<Rotation>,
) -> Result<due::Step, Error> {
    let mut txn = target.mount.guarded_txn(ctx);
    let rotation = &mut found.value;
    // `put` removes only the entry of due work whose time the record stores. An entry that the static role has added
    // must be deleted here.
    if entry.due_ms != rotation.due_ms {
        txn.delete(entry.key.clone());
    }

    match rotation.follow(ctx, engines, &mut txn, target) {
        Ok(()) => rotation.mark_up_to_date(),
        Err(error @ (Error::Corrupt(_) | Error::View(_))) => return Err(error),
        Err(error) => rotation.begins_ms = ctx.now_ms + rotation.note_failure(ctx.now_ms, error.to_string()),
    }
    put(ctx, &mut txn, target.mount.uuid(), target.name, found)?;
    Ok(due::Step::Commit(txn))
}

impl Source {
    /// Returns the role as a dependency of the rotation, or its mount if that mount is gone.
    pub fn reference(&self, ctx: &Context<'_>, table: &MountTable) -> Result<Reference, Error> {
        let Ok(mount) = self.mount(table) else { return Ok(Reference::Mount(self.mount_uuid.clone())) };
        let key = RecordType::foreign_key(ctx.barrier, mount.uuid(), [STATIC_ROLES, &self.static_role]);
        let path = format!("{}static-roles/{}", mount.path(), self.static_role);
        Ok(Reference::object("static role", path, ctx.view.stamp(&key)?.is_some()))
    }

    /// Returns the API path of the role's credentials, or `None` if its mount is gone.
    pub fn credentials_path(&self, table: &MountTable) -> Option<String> {
        self.mount(table).ok().map(|mount| format!("{}static-creds/{}", mount.path(), self.static_role))
    }

    /// Makes the rotation `follower` fall due whenever the role's credentials change.
    pub fn add_follower(&self, ctx: &mut Context<'_>, txn: &mut Txn, follower: &Item) -> Result<(), Error> {
        followers::add(ctx, txn, &self.mount_uuid, &self.static_role, follower)
    }

    pub fn writes_key(&self, key: &str) -> bool {
        self.username_field == key || self.password_field == key
    }

    fn mount<'t>(&self, table: &'t MountTable) -> Result<&'t Mount, Error> {
        table.iter().find(|mount| mount.uuid() == self.mount_uuid).ok_or_else(|| {
            Error::invalid(
                "the database mount was disabled: have the secret follow another, or delete rotation/PATH",
            )
        })
    }

    /// Returns the transaction that changes when the static role is rotated.
    pub fn plan_role(
        &self,
        ctx: &mut Context<'_>,
        engines: Engines,
        schedule: Option<&Schedule>,
        next: NextRotation,
    ) -> Result<Txn, Error> {
        let table = MountTable::load(ctx.view, ctx.barrier)?;
        let mount = self.mount(&table)?;
        let schedule = schedule.map(|schedule| json!(schedule));
        engines.of(mount)?.plan_static_role(ctx, mount, &self.static_role, schedule.as_ref(), next)
    }

    /// Returns the role's present credentials, and the path of its mount.
    pub fn credentials(
        &self,
        ctx: &Context<'_>,
        engines: Engines,
    ) -> Result<(StaticCredentials, String), Error> {
        let table = MountTable::load(ctx.view, ctx.barrier)?;
        let mount = self.mount(&table)?;
        Ok((engines.of(mount)?.static_credentials(ctx, mount, &self.static_role)?, mount.path().to_owned()))
    }

    /// Returns the part of a secret's rotation status that comes from its role.
    pub fn status(&self, ctx: &Context<'_>, engines: Engines) -> Result<RotationStatus, Error> {
        let mut status =
            RotationStatus { rotator: RotatorKind::Database.to_string(), ..RotationStatus::default() };
        let mount = match self.credentials(ctx, engines) {
            Ok((credentials, mount)) => {
                status.next_rotation = Some(agreed_time_text(ctx, credentials.next_ms));
                mount
            }
            Err(error @ (Error::Corrupt(_) | Error::View(_))) => return Err(error),
            Err(error) => {
                status.failure = Some(error.to_string());
                String::new()
            }
        };

        status.followed = Some(FollowedRole {
            mount,
            static_role: self.static_role.clone(),
            username_field: self.username_field.clone(),
            password_field: self.password_field.clone(),
        });
        Ok(status)
    }
}

impl Rotation {
    /// Makes the secret follow a role, and gives it the role's present credentials.
    pub fn bind(
        &mut self,
        ctx: &mut Context<'_>,
        engines: Engines,
        txn: &mut Txn,
        target: &Target<'_>,
        FollowRequest { mount, static_role, username_field, password_field }: FollowRequest,
    ) -> Result<(), Error> {
        let table = MountTable::load(ctx.view, ctx.barrier)?;
        let database = table.find(&mount).filter(|mount| mount.engine_type() == DATABASE);
        let database =
            database.ok_or_else(|| Error::invalid("mount must be the path of a database mount"))?;

        let mount_uuid = database.uuid().to_owned();
        let source = Source { mount_uuid, static_role, username_field, password_field, given_ms: 0 };
        source.add_follower(ctx, txn, &item(target.mount.uuid(), target.name))?;
        self.follows = Some(source);
        self.take_token();
        self.follow(ctx, engines, txn, target)?;
        self.mark_up_to_date();
        Ok(())
    }

    /// Records that the secret has its role's credentials, so that nothing is due until they change.
    fn mark_up_to_date(&mut self) {
        self.recover();
        self.begins_ms = u64::MAX;
    }

    /// Writes the role's present credentials as the secret's next version, unless the secret was already
    /// given them. All other fields stay.
    fn follow(
        &mut self,
        ctx: &mut Context<'_>,
        engines: Engines,
        txn: &mut Txn,
        target: &Target<'_>,
    ) -> Result<(), Error> {
        let Some(source) = &mut self.follows else { return Ok(()) };
        if target.path.is_none() {
            return Ok(());
        }

        let (credentials, _) = source.credentials(ctx, engines)?;
        // The credentials must still be in use when the version is written.
        txn.require(credentials.key, credentials.revision);
        if credentials.made_ms == source.given_ms {
            return Ok(());
        }

        let present = target.present(ctx)?;
        let present = present.ok_or_else(|| {
            Error::invalid("the secret's current version is deleted: write a new one, or undelete it")
        })?;
        let given = WipedValue(json!({
            source.username_field.as_str(): credentials.username,
            source.password_field.as_str(): credentials.password.as_str(),
        }));
        if has_fields(&WipedValue::parse(&present.value.json)?.0, &given.0) {
            source.given_ms = credentials.made_ms;
            return Ok(());
        }

        let fields = webhook::apply_patch(&present.value.json, &given.0).map_err(Error::invalid)?;
        let value = present.next(&fields, self.aws.is_some()).map_err(Error::invalid)?;
        source.given_ms = credentials.made_ms;
        let version = target.put_version(ctx, txn, &value, self.take_token())?;
        self.note(ctx.now_ms, Some(version), None);
        Ok(())
    }
}

/// Whether the secret already has the given fields with the same values.
fn has_fields(secret: &Value, given: &Value) -> bool {
    given.as_object().is_some_and(|given| given.iter().all(|(name, value)| secret.get(name) == Some(value)))
}
