//! `github`: logins of the members of one organization at GitHub, with a personal access token.
//!
//! A team also matches the external group whose alias is its name or slug. Unlike in Vault, reading a missing
//! mapping gives 404. Another server than github.com needs HTTPS, with a CA that the system trusts.

mod api;
mod config;
mod login;
#[cfg(test)]
pub mod tests;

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
use conclave_schema::{Invalid, Payload, Request, Response, lenient};
use serde_json::{Map, Value};

use self::config::Config;
use crate::mapping::{self, Group, MAPPINGS, Mapping, User};
use crate::named::{self, CONFIG, Shown};
use crate::objects;

pub struct Github;

const USERS: &str = "map/users";
const TEAMS: &str = "map/teams";

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new("login", "Log in with a token of GitHub.", &[with_payload(Write, &login::login)])
        .allow_unknown_fields()
        .open(),
    Endpoint::new(
        CONFIG,
        "Read or change the organization, and the settings of all tokens.",
        &[on(Read, &config::read), with_payload(Write, &config::write)],
    ),
    Endpoint::new(
        TEAMS,
        "List the teams that have policies.",
        &[on(Read, &list_by_get::<true>), on(List, &Group::list)],
    )
    .parameters(&[PAGE]),
    Endpoint::new(
        "map/teams/{name}",
        "Read, replace or delete the policies of a team, by its slug.",
        &[on(Read, &read::<true>), with_payload(Write, &write::<true>), on(Delete, &delete::<true>)],
    ),
    Endpoint::new(
        USERS,
        "List the users that have policies.",
        &[on(Read, &list_by_get::<false>), on(List, &User::list)],
    )
    .parameters(&[PAGE]),
    Endpoint::new(
        "map/users/{name}",
        "Read, replace or delete the policies of a user.",
        &[on(Read, &read::<false>), with_payload(Write, &write::<false>), on(Delete, &delete::<false>)],
    ),
];

#[derive(Request)]
#[api(ignored = "key")]
struct MappingRequest {
    /// Policies, with commas between them.
    #[api(kind = Text, with = list_and_text)]
    value: (Vec<String>, String),
}

#[derive(Response)]
struct MappingResponse {
    /// The name of the team or user.
    key: String,
    /// The policies, as they were written.
    value: String,
}

/// Parses a list of policies, and also returns its text, because reads return the list as it was written.
fn list_and_text(body: &Map<String, Value>, name: &str) -> Result<(Vec<String>, String), Invalid> {
    let list = lenient::filled_texts(body, name)?.unwrap_or_default();
    let text = lenient::text(body, name)?.unwrap_or_default();
    Ok((list, text))
}

/// Returns the name of the user or team in the path, in its stored spelling.
fn name_in_path(request: &Request<'_>) -> String {
    request.param("name").to_lowercase()
}

/// Lists the users or teams in answer to a GET without `list=true`. The API's description declares no response for
/// that request.
fn list_by_get<const IS_GROUP: bool>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply, Error> {
    Mapping::<IS_GROUP>::list(ctx, mount, request).map(Reply::erase_type)
}

fn read<const IS_GROUP: bool>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<MappingResponse>, Error> {
    Mapping::<IS_GROUP>::read(ctx, mount, &name_in_path(request), show)
}

fn delete<const IS_GROUP: bool>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Plan, Error> {
    named::delete::<Mapping<IS_GROUP>>(ctx, mount, &name_in_path(request))
}

fn write<const IS_GROUP: bool>(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, MappingRequest>,
) -> Result<Plan, Error> {
    let (policies, written) = payload.parse()?.value;
    let mut mapping = Mapping::<IS_GROUP>::new(name_in_path(request), &policies)?;
    mapping.written = written;
    mapping.write(ctx, mount)
}

fn show<const IS_GROUP: bool>(mapping: &Mapping<IS_GROUP>) -> MappingResponse {
    MappingResponse { key: mapping.name.clone(), value: mapping.written.clone() }
}

const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::GithubConfig, objects::SETTINGS, Class::Configuration(&SETTINGS, Merge::Backup))
        .with_references(|_, table, source| {
            Ok(mapping::policies_at(CONFIG, &source.parse::<Config>()?.params.policies, table, source))
        }),
    RecordType::new(Kind::MappedUser, MAPPINGS, Class::Configuration(&USER, Merge::Backup))
        .with_references(|_, table, source| mapping::references(USERS, table, source)),
    RecordType::new(Kind::MappedGroup, MAPPINGS, Class::Configuration(&TEAM, Merge::Backup))
        .with_references(|_, table, source| mapping::references(TEAMS, table, source)),
];

const SETTINGS: ObjectType = ObjectType {
    patterns: &[CONFIG],
    read: |_, source| {
        let config: Config = source.parse()?;
        Ok(vec![objects::settings(CONFIG, &config, config.show())])
    },
    put_back: object::put_unchanged,
};

const USER: ObjectType = ObjectType {
    patterns: &["map/users/{name}"],
    read: |_, source| User::object(source, USERS, show),
    put_back: object::put_unchanged,
};

const TEAM: ObjectType = ObjectType {
    patterns: &["map/teams/{name}"],
    read: |_, source| Group::object(source, TEAMS, show),
    put_back: object::put_unchanged,
};

impl LoginMethod for Github {
    fn kind(&self) -> Method {
        Method::Github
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
        Some(TEAMS)
    }

    fn each_subject(&self, ctx: &Context<'_>, mount: &Mount, visit: VisitSubject<'_>) -> Result<(), Error> {
        let config = named::load::<Config>(ctx, mount.uuid(), CONFIG)?.map(|found| found.value);
        config.unwrap_or_default().rules().each_subject(ctx, mount, visit)
    }

    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        Ok(match path.trim_end_matches('/').rsplit_once('/') {
            Some((USERS, name)) => !named::exists::<User>(ctx, mount, &name.to_lowercase())?,
            Some((TEAMS, name)) => !named::exists::<Group>(ctx, mount, &name.to_lowercase())?,
            _ => false,
        })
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
        let (config, _) = mapping::load_config::<Config>(ctx, &origin.mount_uuid)?;
        let member = login::fetch_member(&config, &entry.login_secret, responses)?;
        Ok(Some(config.rules().check_renewal(ctx, txn, origin, entry, &member)?))
    }

    fn adopt_token(
        &self,
        _: &Context<'_>,
        internal: &Map<String, Value>,
        _: &mut LoginOrigin,
        entry: &mut TokenEntry,
    ) -> Result<(), Error> {
        entry.login_secret = lenient::text(internal, "token")?.unwrap_or_default();
        Ok(())
    }
}
