//! `ldap`: logins with a name and a password that a directory knows, such as OpenLDAP or Active Directory.
//!
//! `access who` knows the groups of an imported user only after their first login or renewal here.

mod config;
mod config_request;
mod directory;
mod filter;
mod login;
mod names;
#[cfg(test)]
pub mod tests;
mod user;

use conclave_access::method::{LoginMethod, RenewalTerms, VisitSubject};
use conclave_access::token::{LoginOrigin, Method, TokenEntry};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::endpoint::{on, with_payload};
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::backend::{Class, Endpoint, RecordType};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::crypto::Kind;
use conclave_kernel::external_call::{ExternalResponses, Halt};
use conclave_kernel::object::{self, ObjectType};
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_proto::log::Txn;
use conclave_schema::{Payload, Request, Response, lenient};
use serde_json::{Map, Value};

use self::config::Config;
use crate::mapping::{self, Group, MAPPINGS, Mapping, User};
use crate::named::{self, CONFIG};
use crate::{objects, platform};

pub struct Ldap;

const USERS: &str = "users";
const GROUPS: &str = "groups";

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        "login/{name}",
        "Log in with a name and a password of the directory.",
        &[with_payload(Write, &login::login)],
    )
    .allow_unknown_fields()
    .open(),
    Endpoint::new(
        CONFIG,
        "Read or change the directory, its searches, and the settings of all tokens.",
        &[on(Read, &config::read), with_payload(Write, &config::write)],
    ),
    Endpoint::new(GROUPS, "List the groups that have policies.", &[on(List, &Group::list)])
        .parameters(&[PAGE]),
    Endpoint::new(
        "groups/{path}",
        "Read, replace or delete the policies of a group.",
        &[on(Read, &read::<true>), with_payload(Write, &write_group), on(Delete, &delete::<true>)],
    ),
    Endpoint::new(USERS, "List the users that have policies or groups here.", &[on(List, &User::list)])
        .parameters(&[PAGE]),
    Endpoint::new(
        "users/{path}",
        "Read, replace or delete the policies and further groups of a user.",
        &[on(Read, &read::<false>), with_payload(Write, &write_user), on(Delete, &delete::<false>)],
    ),
];

#[derive(Request)]
#[api(ignored = "name")]
struct PoliciesRequest {
    /// Policies that are added to the tokens.
    #[api(drop_blanks)]
    policies: Vec<String>,
}

#[derive(Request)]
struct GroupsRequest {
    /// Groups of the user, beside those in the directory.
    #[api(drop_blanks)]
    groups: Vec<String>,
}

#[derive(Response)]
struct MappingResponse {
    policies: Vec<String>,
    /// The user's groups beside those in the directory, separated by commas. Only users have this field.
    #[api(omit_empty)]
    groups: Option<String>,
}

/// Returns the name of the user or group in the path, in its stored spelling.
fn name_in_path(ctx: &Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<String, Error> {
    let (config, _) = config::load(ctx, mount.uuid())?;
    Ok(config.rules().stored_name(request.param("path").trim_end_matches('/')))
}

fn read<const IS_GROUP: bool>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<MappingResponse>, Error> {
    Mapping::<IS_GROUP>::read(ctx, mount, &name_in_path(ctx, mount, request)?, show)
}

fn delete<const IS_GROUP: bool>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    named::delete::<Mapping<IS_GROUP>>(ctx, mount, &name_in_path(ctx, mount, request)?)
}

fn write_group(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, PoliciesRequest>,
) -> Result<Plan, Error> {
    let policies = payload.parse()?.policies;
    Group::new(name_in_path(ctx, mount, request)?, &policies)?.write(ctx, mount)
}

fn write_user(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, (PoliciesRequest, GroupsRequest)>,
) -> Result<Plan, Error> {
    let (policy_fields, group_fields) = payload.split();
    let policies = policy_fields.parse()?.policies;
    let mut user = User::new(name_in_path(ctx, mount, request)?, &policies)?;

    let (config, _) = config::load(ctx, mount.uuid())?;
    let groups = group_fields.parse()?.groups;
    platform::check_bindings(&groups, GROUPS)?;
    user.groups = groups.iter().map(|name| config.rules().stored_name(name)).collect();
    user.groups.sort_unstable();
    user.groups.dedup();

    user.write(ctx, mount)
}

fn show<const IS_GROUP: bool>(mapping: &Mapping<IS_GROUP>) -> MappingResponse {
    MappingResponse {
        policies: mapping.policies.clone(),
        groups: (!IS_GROUP).then(|| mapping.groups.join(",")),
    }
}

const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(
        Kind::LdapConfig,
        objects::SETTINGS,
        Class::Configuration(&config::OBJECT, config::MERGE),
    )
    .with_references(|_, table, source| {
        Ok(mapping::policies_at(CONFIG, &source.parse::<Config>()?.params.policies, table, source))
    })
    .with_ignored_ca(|source| {
        Ok(source.parse::<Config>()?.ignored_ca().map(|ignored| (CONFIG.to_owned(), ignored)))
    }),
    RecordType::new(Kind::MappedUser, MAPPINGS, Class::Configuration(&USER, Merge::Backup))
        .with_references(|_, table, source| mapping::references(USERS, table, source)),
    RecordType::new(Kind::MappedGroup, MAPPINGS, Class::Configuration(&GROUP, Merge::Backup))
        .with_references(|_, table, source| mapping::references(GROUPS, table, source)),
];

const USER: ObjectType = ObjectType {
    patterns: &["users/{path}"],
    read: |_, source| User::object(source, USERS, show),
    put_back: object::put_unchanged,
};

const GROUP: ObjectType = ObjectType {
    patterns: &["groups/{path}"],
    read: |_, source| Group::object(source, GROUPS, show),
    put_back: object::put_unchanged,
};

impl LoginMethod for Ldap {
    fn kind(&self) -> Method {
        Method::Ldap
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn record_types(&self) -> &'static [RecordType] {
        RECORD_TYPES
    }

    fn credential_types(&self) -> &'static [CredentialType] {
        &[]
    }

    fn subject_folder(&self) -> &'static str {
        USERS
    }

    fn group_folder(&self) -> Option<&'static str> {
        Some(GROUPS)
    }

    fn each_subject(&self, ctx: &Context<'_>, mount: &Mount, visit: VisitSubject<'_>) -> Result<(), Error> {
        let (config, _) = config::load(ctx, mount.uuid())?;
        config.rules().each_subject(ctx, mount, visit)
    }

    fn renewal_terms(
        &self,
        ctx: &Context<'_>,
        origin: &LoginOrigin,
        _: &TokenEntry,
    ) -> Result<RenewalTerms, Error> {
        mapping::renewal_terms(ctx, origin, |config: Config| config.params)
    }

    fn groups_at_renewal(
        &self,
        ctx: &Context<'_>,
        txn: &mut Txn,
        origin: &LoginOrigin,
        entry: &TokenEntry,
        responses: &ExternalResponses,
    ) -> Result<Option<Vec<String>>, Halt> {
        login::renew(ctx, txn, origin, entry, responses).map(Some)
    }

    fn adopt_token(
        &self,
        ctx: &Context<'_>,
        internal: &Map<String, Value>,
        origin: &mut LoginOrigin,
        entry: &mut TokenEntry,
    ) -> Result<(), Error> {
        // Renewals need the user's password only if the mount has no account of its own in the directory.
        let (config, _) = mapping::load_config::<Config>(ctx, &origin.mount_uuid)?;
        if !config.has_account() {
            entry.login_secret = lenient::text(internal, "password")?.unwrap_or_default();
        }
        Ok(())
    }
}
