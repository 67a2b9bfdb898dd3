//! The requests and responses of static roles.

use std::collections::BTreeMap;

use conclave_api::database::LastRotation;
use conclave_api::rotation::{RotationSchedule, ScheduleRequest};
use conclave_credentials::dynamic_user::Secrets;
use conclave_schema::{Choice, Deferred, OneOf, Request, Response};
use zeroize::Zeroizing;

use crate::credential::CredentialSettings;
use crate::statement::statements;

/// The values of `credential_type` that a static role can have.
#[derive(Clone, Copy, Choice)]
pub enum StaticCredentialKind {
    Password,
    RsaPrivateKey,
}

#[derive(Request)]
#[api(ignored = "name self_managed_password rotation_policy disable_automated_rotation")]
pub struct StaticRoleRequest {
    /// The name of the connection. Required for a new role, and cannot be changed.
    pub db_name: Option<String>,
    /// The user in the database. Required for a new role, and cannot be changed.
    pub username: Option<String>,
    /// A second user who takes turns with the first, so that the earlier password stays valid for a grace period.
    pub alternate_username: Option<String>,
    /// Whether a new role keeps the user's present password, instead of rotating it at once. Default: the connection's setting.
    pub skip_import_rotation: Deferred<Option<bool>>,
    /// The user's present password, for use with `skip_import_rotation`.
    pub password: Deferred<Zeroizing<String>>,
    /// Statements that set the password. Default: the built-in ones.
    #[api(with = statements)]
    pub rotation_statements: Option<Vec<String>>,
    /// What is rotated. Default: `password`.
    pub credential_type: OneOf<StaticCredentialKind>,
    /// Settings of the credential: `password_policy` for passwords, `key_bits` for keys.
    pub credential_config: Option<BTreeMap<String, String>>,
    /// Whether to log in as the user to check that the password works. Default: true.
    pub verify_password: Option<bool>,
    /// Time between two checks of the password, at least 5s. Default: 5m.
    #[api(duration)]
    pub verification_period: Option<u64>,
    #[api(flatten)]
    pub schedule: ScheduleRequest,
}

/// The settings of a static role, without the state of its rotation.
#[derive(Response)]
pub struct Settings {
    pub db_name: String,
    pub username: String,
    #[api(omit_empty)]
    pub alternate_username: String,
    /// How long the previous user can log in after a rotation, in seconds. Only with `alternate_username`.
    #[api(omit_empty)]
    pub grace_period: Option<u64>,
    pub rotation_statements: Vec<String>,
    #[api(flatten)]
    pub schedule: RotationSchedule,
    #[api(flatten)]
    pub credential: CredentialSettings,
    /// Whether the password is checked by logging in. Left out if true.
    #[api(omit_empty)]
    pub verify_password: Option<bool>,
    /// The time between two checks of the password, in seconds.
    #[api(omit_empty)]
    pub verification_period: u64,
    #[api(omit_empty)]
    pub paused: bool,
    #[api(omit_empty)]
    pub skip_import_rotation: bool,
    #[api(omit_empty)]
    pub confirmed_by_consumers: bool,
}

#[derive(Response)]
pub struct StaticRoleResponse {
    #[api(flatten)]
    pub settings: Settings,
    #[api(flatten)]
    pub last_rotation: LastRotation,
    pub next_rotation: String,
    /// The times of the latest rotations, newest last.
    pub rotations: Vec<String>,
    /// The version that each consumer has.
    #[api(omit_empty)]
    pub consumers: Option<BTreeMap<String, u64>>,
    /// Why the database refuses the present password.
    #[api(omit_empty)]
    pub password_failure: Option<String>,
    /// Why the rotation fails.
    #[api(omit_empty)]
    pub failure: Option<String>,
    /// How often the rotation has failed.
    #[api(omit_empty)]
    pub failures: Option<u32>,
}

#[derive(Response)]
pub struct StaticAccount {
    pub username: String,
    #[api(flatten)]
    pub secrets: Secrets,
    /// Seconds until the next rotation.
    pub ttl: u64,
    #[api(flatten)]
    pub schedule: RotationSchedule,
    #[api(flatten)]
    pub last_rotation: LastRotation,
}
