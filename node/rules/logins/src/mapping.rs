//! Shared code of `ldap` and `github`. An external system has the users and their groups, and the mount maps
//! their names to policies.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::identity;
use conclave_access::login::{Accepted, AcceptedLogin, plan_login, policies_of};
use conclave_access::method::{LoginSubject, RenewalTerms, VisitSubject};
use conclave_access::params::TokenParams;
use conclave_access::token::{LoginOrigin, Method, TokenEntry, TokenKind};
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{Object, Source};
use conclave_kernel::reference::Reference;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply, Request, Stored, paging};
use conclave_proto::log::{Precondition, Txn};
use conclave_schema::Encode;
use conclave_schema::list::Keys;
use serde::{Deserialize, Serialize};

use crate::named::{self, CONFIG, Named};
use crate::objects;

/// Maximum length of a name in bytes. Aliases have the same limit.
const NAME_BYTES_MAX: usize = 512;
/// The pseudo-group by which `access who` lists everybody who can log in.
const EVERYONE: &str = "(everyone)";
/// The name of both record types: the mappings of users, and those of groups.
pub const MAPPINGS: &str = "policies of external users and groups";

/// The policies that a mount gives to one user or group of the external system.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Mapping<const IS_GROUP: bool> {
    version: u32,
    /// The name is stored here because it may contain slashes, and so cannot be taken from the end of the
    /// record's path.
    pub name: String,
    pub policies: Vec<String>,
    /// For a user: further groups, in addition to those from the external system.
    pub groups: Vec<String>,
    /// The list of policies as the client wrote it, for an API that returns it in that form.
    pub written: String,
}

pub type User = Mapping<false>;
pub type Group = Mapping<true>;

impl<const IS_GROUP: bool> Named for Mapping<IS_GROUP> {
    const KIND: Kind = if IS_GROUP { Kind::MappedGroup } else { Kind::MappedUser };
    const VERSION: u32 = 1;

    fn version(&self) -> u32 {
        self.version
    }
}

impl<const IS_GROUP: bool> Mapping<IS_GROUP> {
    pub fn new(name: String, policies: &[String]) -> Result<Self, Error> {
        if !is_name(&name) {
            return Err(Error::invalid(format!(
                "a name has 1 to {NAME_BYTES_MAX} bytes, and no control characters"
            )));
        }
        let policies = conclave_access::params::policies_of(policies)?;
        Ok(Self { version: Self::VERSION, name, policies, ..Self::default() })
    }

    pub fn write(&self, ctx: &mut Context<'_>, mount: &Mount) -> Result<Plan, Error> {
        let revision = named::load::<Self>(ctx, mount.uuid(), &self.name)?.map_or(0, |found| found.revision);
        Ok(Plan { txn: named::put(ctx, mount, &self.name, revision, self)?, reply: Reply::no_content() })
    }

    pub fn read<S: Encode>(
        ctx: &Context<'_>,
        mount: &Mount,
        name: &str,
        show: fn(&Self) -> S,
    ) -> Result<Reply<S>, Error> {
        let found = named::load::<Self>(ctx, mount.uuid(), name)?.ok_or(Error::NotFound)?;
        Ok(Reply::of(&show(&found.value)))
    }

    pub fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply<Keys>, Error> {
        let mut names = Vec::new();
        named::each(ctx, mount, |_, mapping: Self| {
            names.push(mapping.name);
            Ok(())
        })?;
        names.sort_unstable();
        Ok(Reply::of(&Keys { keys: paging::page(names, request.query)? }))
    }

    /// Returns the object for a mapping's record.
    pub fn object<S: Encode>(
        source: &Source<'_>,
        folder: &str,
        show: fn(&Self) -> S,
    ) -> Result<Vec<Object>, Error> {
        let mapping = source.parse::<Self>()?;
        let noun = if IS_GROUP { "group" } else { "user" };
        Ok(vec![Object::new(noun, format!("{folder}/{}", mapping.name), &mapping, show(&mapping).to_json())])
    }

    /// Loads a mapping, or returns an empty one if there is none. `txn` requires the record's revision in
    /// both cases, because a mapping that is created meanwhile may add a policy that denies something.
    fn load_guarded(ctx: &Context<'_>, txn: &mut Txn, mount_uuid: &str, name: &str) -> Result<Self, Error> {
        let found = named::load::<Self>(ctx, mount_uuid, name)?;
        let revision = found.as_ref().map_or(0, |found| found.revision);
        txn.require(named::key::<Self>(ctx, mount_uuid, name), revision);
        Ok(found.map(|found| found.value).unwrap_or_default())
    }
}

/// Whether this server accepts `name` as the name of a user or group of the external system.
pub fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
}

type References = Result<Vec<(String, Reference)>, Error>;

/// Returns the policies that a mapping in `folder` refers to, each with the mapping's path.
pub fn references(folder: &str, table: &MountTable, source: &Source<'_>) -> References {
    let mapping = source.parse::<User>()?;
    Ok(policies_at(&format!("{folder}/{}", mapping.name), &mapping.policies, table, source))
}

/// Returns a reference to each of `policies`, paired with the full form of `path`, which is relative to the
/// mount.
pub fn policies_at(
    path: &str,
    policies: &[String],
    table: &MountTable,
    source: &Source<'_>,
) -> Vec<(String, Reference)> {
    let path = format!("{}{path}", objects::mount_path(table, source));
    Reference::policies(policies).into_iter().map(|policy| (path.clone(), policy)).collect()
}

/// Loads a mount's settings for a login or a renewal, with the precondition that they are unchanged.
pub fn load_config<T: Named>(ctx: &Context<'_>, mount_uuid: &str) -> Result<(T, Precondition), Error> {
    let Stored { value, revision, .. } = named::load::<T>(ctx, mount_uuid, CONFIG)?
        .ok_or_else(|| Error::invalid("this login method is not configured: write its config first"))?;
    Ok((value, Precondition { key: named::key::<T>(ctx, mount_uuid, CONFIG).into(), revision }))
}

/// Returns the token settings for a renewal, which `params` takes from the mount's settings.
pub fn renewal_terms<T: Named>(
    ctx: &Context<'_>,
    origin: &LoginOrigin,
    params: fn(T) -> TokenParams,
) -> Result<RenewalTerms, Error> {
    let (config, unchanged) = load_config(ctx, &origin.mount_uuid)?;
    Ok(RenewalTerms { unchanged, params: params(config) })
}

/// A user whom the external system has authenticated.
#[derive(Default)]
pub struct Member {
    pub username: String,
    pub alias: String,
    pub groups: Vec<String>,
    /// The token's metadata, to which the username is added.
    pub meta: BTreeMap<String, String>,
    pub alias_meta: BTreeMap<String, String>,
    /// See [`LoginOrigin::principal`].
    pub principal: String,
    pub warnings: Vec<String>,
}

/// The settings by which a mount maps users and groups to policies.
pub struct Rules<'a> {
    pub method: Method,
    pub params: &'a TokenParams,
    pub is_case_sensitive: bool,
    /// If set, everybody gets the policies that are mapped to the user or the group with this name.
    pub default_name: Option<&'static str>,
}

impl Rules<'_> {
    /// Returns the spelling under which the mapping of a user or group is stored.
    pub fn stored_name(&self, name: &str) -> String {
        if self.is_case_sensitive { name.to_owned() } else { name.to_lowercase() }
    }

    /// Returns the settings of a user's tokens, and the user's groups. The policies come from the mount and
    /// from the mappings of the user and the groups. `txn` gets preconditions on these mappings.
    fn resolve(
        &self,
        ctx: &Context<'_>,
        txn: &mut Txn,
        (mount_uuid, accessor): (&str, &str),
        username: Option<&str>,
        groups: &[String],
    ) -> Result<(TokenParams, Vec<String>), Error> {
        let mut policies: BTreeSet<String> = self.params.policies.iter().cloned().collect();
        let mut groups: BTreeSet<String> = groups.iter().filter(|name| !name.is_empty()).cloned().collect();

        for name in username.into_iter().chain(self.default_name) {
            let user = User::load_guarded(ctx, txn, mount_uuid, &self.stored_name(name))?;
            policies.extend(user.policies);
            groups.extend(user.groups);
        }

        if groups.len() > identity::login::NOTED_GROUPS_MAX {
            // The alias cannot remember this many groups, so keep only those with a mapping or a group alias.
            for name in std::mem::take(&mut groups) {
                if named::load::<Group>(ctx, mount_uuid, &self.stored_name(&name))?.is_some()
                    || identity::login::has_group_alias(ctx, accessor, &name)?
                {
                    groups.insert(name);
                }
            }
        }

        for name in groups.iter().map(String::as_str).chain(self.default_name) {
            policies.extend(Group::load_guarded(ctx, txn, mount_uuid, &self.stored_name(name))?.policies);
        }

        let params = TokenParams { policies: Vec::from_iter(policies), ..self.params.clone() };
        Ok((params, Vec::from_iter(groups)))
    }

    /// Plans the login of an authenticated user. `path` is the login's path below the mount. `secret` is
    /// stored with a service token, so that renewals can ask the external system again.
    pub fn accept(
        &self,
        ctx: &mut Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
        path: &str,
        mut member: Member,
        secret: &str,
    ) -> Result<AcceptedLogin, Error> {
        let mut mapping_guard = Txn::default();
        let (params, groups) = self.resolve(
            ctx,
            &mut mapping_guard,
            (mount.uuid(), mount.accessor()),
            Some(&member.username),
            &member.groups,
        )?;

        member.meta.insert("username".to_owned(), member.username.clone());
        let accepted = Accepted {
            origin: LoginOrigin {
                method: self.method,
                mount_uuid: mount.uuid().to_owned(),
                mount_accessor: mount.accessor().to_owned(),
                alias: member.alias,
                subject: member.username.to_lowercase(),
                principal: member.principal,
            },
            display_name: &member.username,
            meta: member.meta,
            alias_meta: member.alias_meta,
            groups: Some(groups),
            params: &params,
            bound_cidrs: &[],
            path: &format!("{}{path}", mount.path()),
            from: request.from,
            warnings: member.warnings,
        };

        let mut login = plan_login(ctx, mount, accepted)?;
        login.txn.append(mapping_guard);
        if login.token.entry.kind == TokenKind::Service {
            login.token.entry.login_secret = secret.to_owned();
        }
        Ok(login)
    }

    /// Checks a renewal: `member` must be the token's user, and a new login must give the same policies as
    /// the token has. Returns the user's groups.
    pub fn check_renewal(
        &self,
        ctx: &Context<'_>,
        txn: &mut Txn,
        origin: &LoginOrigin,
        entry: &TokenEntry,
        member: &Member,
    ) -> Result<Vec<String>, Error> {
        if member.alias.to_lowercase() != origin.alias.to_lowercase() {
            return Err(Error::invalid("the user has another name now, not renewing: log in again"));
        }

        let (params, groups) = self.resolve(
            ctx,
            txn,
            (&origin.mount_uuid, &origin.mount_accessor),
            Some(&member.username),
            &member.groups,
        )?;
        if BTreeSet::from_iter(&policies_of(&params)?) != BTreeSet::from_iter(&entry.policies) {
            return Err(Error::invalid("policies have changed, not renewing"));
        }
        Ok(groups)
    }

    /// Visits the groups, then the users who have logged in, with their last known groups, and then the
    /// remaining users who have a mapping.
    pub fn each_subject(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
        visit: VisitSubject<'_>,
    ) -> Result<(), Error> {
        // A user is visited with an alias, and a group without one.
        let mut visit = |name: &str, alias: Option<&str>, groups: &[String]| {
            let is_group = alias.is_none();
            let username = if is_group { None } else { Some(name) };
            let (params, _) =
                self.resolve(ctx, &mut Txn::default(), (mount.uuid(), mount.accessor()), username, groups)?;
            let alias = alias.map(|alias| (alias.to_owned(), BTreeMap::new()));
            visit(LoginSubject { is_group, alias, ..LoginSubject::new(name.to_owned(), params) })
        };

        visit(EVERYONE, None, &[])?;
        named::each(ctx, mount, |_, group: Group| {
            visit(&group.name, None, std::slice::from_ref(&group.name))
        })?;

        // The default user is no person, and its policies are already among those of `EVERYONE`.
        let mut visited = BTreeSet::from_iter(self.default_name.map(str::to_owned));
        identity::login::each_alias(ctx, mount.accessor(), &mut |alias| {
            let name = self.stored_name(alias.metadata.get("name").unwrap_or(&alias.name));
            if named::exists::<User>(ctx, mount, &name)? {
                visited.insert(name.clone());
            }
            visit(&name, Some(&alias.name), &alias.groups)
        })?;

        named::each(ctx, mount, |_, user: User| {
            if visited.contains(&user.name) { Ok(()) } else { visit(&user.name, Some(&user.name), &[]) }
        })
    }
}
