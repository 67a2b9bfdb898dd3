//! The record of a project, and the names of everything that is generated from it.
//!
//! Generated names join their parts with dots, which no part can contain, so the names of two projects never
//! collide. A rename does not change generated names, because tokens, workflows and manifests contain them.

use conclave_api::teams::Role;
use conclave_api::token::TokenAccess;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Barrier, Context, Error, Mount, MountTable, Stored, stored};
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use serde::{Deserialize, Serialize};

use super::index;
use super::service_record::Service;
use super::share_record::Shares;

/// Longest name of a project, environment or service, in bytes.
const NAME_BYTES_MAX: usize = 48;

/// Parses a role, ignoring case and the white space around it.
pub fn parse_role(text: &str) -> Result<Role, Error> {
    Role::from_name_ignoring_case(text.trim())
        .ok_or_else(|| Error::invalid("the role must be viewer, developer or maintainer"))
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Project {
    /// Distinguishes the project from an earlier project of the same name.
    pub id: String,
    pub name: String,
    #[serde(flatten)]
    pub aliases: Aliases,
    pub description: String,
    /// The path of the project's KV v2 mount, with its trailing slash.
    pub mount: String,
    /// The environments in the order in which values are promoted, followed by the previews.
    pub environments: Vec<Environment>,
    /// The lowest role that may skip an approval in an emergency, or `None` if no member may.
    pub emergency_role: Option<Role>,
    /// Whether developers may also declare an emergency, but only to read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_emergency_reads: bool,
    pub services: Vec<Service>,
    pub created_ms: u64,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Environment {
    pub name: String,
    #[serde(flatten)]
    pub aliases: Aliases,
    pub production: bool,
    /// Whether somebody has confirmed that the environment is not production, although it has no test name. Release
    /// 0.6.0 ignores this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_open_on_purpose: bool,
    /// Secrets elsewhere that all readers of this environment may read too.
    #[serde(flatten)]
    pub shared: Shares,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<Preview>,
}

/// The other names of a project or an environment. Stored since format 9.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aliases {
    /// The name that generated policies, groups and roles use. If it is `None`, they use the present name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fixed_name: Option<String>,
    /// Earlier names, which still lead here until they are released.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_names: Vec<String>,
}

/// The settings of an environment that inherits from another, and expires. Stored since format 9.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    /// The fixed name of the parent environment.
    pub parent: String,
    pub expires_ms: u64,
    pub created_by: String,
    /// Whether the preview's own services read only what it inherits, and not all of its parent. Since format
    /// 10.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_confined: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Shared {
    /// The path of the KV v2 mount, with its trailing slash.
    pub mount: String,
    /// The path below the mount. A folder's path ends in a slash, and a single key follows a `#`.
    pub path: String,
}

impl Shared {
    /// Returns the share's full path, as people type it.
    pub fn shown(&self) -> String {
        format!("{}{}", self.mount, self.path)
    }

    /// Whether this share gives access to all keys of a secret.
    pub fn covers(&self, secret: &str) -> bool {
        secret.strip_prefix(&self.shown()).is_some_and(|rest| rest.is_empty() || self.path.ends_with('/'))
    }
}

impl Environment {
    pub fn fixed_name(&self) -> &str {
        self.aliases.fixed_name.as_deref().unwrap_or(&self.name)
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        self.name == name || self.aliases.former_names.iter().any(|former| former == name)
    }
}

impl Project {
    pub fn key(barrier: &Barrier, fixed_name: &str) -> Vec<u8> {
        barrier.key(Kind::Project, [fixed_name])
    }

    /// Returns the name that the project was created with.
    pub fn fixed_name(&self) -> &str {
        self.aliases.fixed_name.as_deref().unwrap_or(&self.name)
    }

    /// Returns the project's present name, followed by its former names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.name).chain(&self.aliases.former_names).map(String::as_str)
    }

    /// Loads a project by its present name, or by a former name.
    pub fn find(ctx: &Context<'_>, name: &str) -> Result<Option<Stored<Self>>, Error> {
        let fixed_name = index::fixed_name(ctx, name)?;
        let found = Self::find_fixed(ctx, fixed_name.as_deref().unwrap_or(name))?;
        Ok(found.filter(|found| found.value.names().any(|own| own == name)))
    }

    pub fn find_fixed(ctx: &Context<'_>, fixed_name: &str) -> Result<Option<Stored<Self>>, Error> {
        stored::load(ctx.view, ctx.barrier, &Self::key(ctx.barrier, fixed_name), 0)
    }

    /// Loads a project, and makes `txn` require that it stays unchanged.
    pub fn require(ctx: &Context<'_>, txn: &mut Txn, name: &str) -> Result<Self, Error> {
        let found = Self::find(ctx, checked_name("project", name)?)?.ok_or_else(|| {
            Error::unknown_item(format!("there is no project {name}: 'conclave project list' shows yours"))
        })?;
        txn.require(Self::key(ctx.barrier, found.value.fixed_name()), found.revision);
        Ok(found.value)
    }

    pub fn require_fixed(ctx: &Context<'_>, txn: &mut Txn, fixed_name: &str) -> Result<Self, Error> {
        let found = Self::find_fixed(ctx, fixed_name)?.ok_or(Error::NotFound)?;
        txn.require(Self::key(ctx.barrier, fixed_name), found.revision);
        Ok(found.value)
    }

    /// Visits all projects, in arbitrary order.
    pub fn each(ctx: &Context<'_>, visit: impl FnMut(Self) -> Result<(), Error>) -> Result<(), Error> {
        stored::each(ctx.view, ctx.barrier, Kind::Project, 0, visit)
    }

    pub fn all(ctx: &Context<'_>) -> Result<Vec<Self>, Error> {
        let mut projects = Vec::new();
        Self::each(ctx, |project| {
            projects.push(project);
            Ok(())
        })?;
        Ok(projects)
    }

    /// Finds an environment by its present name, or by a former name.
    pub fn environment(&self, name: &str) -> Result<&Environment, Error> {
        self.environments.iter().find(|found| found.has_name(name)).ok_or_else(|| {
            let names: Vec<_> = self.environments.iter().map(|found| found.name.as_str()).collect();
            Error::unknown_item(format!("{} has no such environment: it has {}", self.name, names.join(", ")))
        })
    }

    pub fn environment_mut(&mut self, name: &str) -> Result<&mut Environment, Error> {
        self.environment(name)?;
        self.environments.iter_mut().find(|found| found.has_name(name)).ok_or(Error::NotFound)
    }

    pub fn fixed_environment(&self, fixed_name: &str) -> Option<&Environment> {
        self.environments.iter().find(|found| found.fixed_name() == fixed_name)
    }

    /// Builds an environment, without adding it. If a renamed environment still uses this name in its
    /// policies and roles, the new environment gets a numbered fixed name.
    pub fn new_environment(&self, name: &str) -> Environment {
        let mut environment = Environment { name: name.to_owned(), ..Environment::default() };
        let mut number = 1;
        while self.fixed_environment(environment.fixed_name()).is_some() {
            number += 1;
            // The trailing underscore rules out a collision, because no valid name ends in one.
            environment.aliases.fixed_name = Some(format!("{name}_{number}_"));
        }
        environment
    }

    /// Returns the environment that a preview inherits from, or `None` if that is gone or has become
    /// production.
    pub fn parent(&self, environment: &Environment) -> Option<&Environment> {
        self.fixed_environment(&environment.preview.as_ref()?.parent).filter(|parent| !parent.production)
    }

    /// Returns when a preview is removed, which is at once if it has lost its parent. Returns `None` for an
    /// environment that is no preview.
    pub fn expiry_ms(&self, environment: &Environment) -> Option<u64> {
        let preview = environment.preview.as_ref()?;
        Some(if self.parent(environment).is_some() { preview.expires_ms } else { 0 })
    }

    /// Returns an environment's own shares, and those that it inherits as a preview.
    pub fn shares<'a>(&'a self, environment: &'a Environment) -> impl Iterator<Item = &'a Shared> {
        self.parent(environment).into_iter().chain([environment]).flat_map(|one| &one.shared)
    }

    /// Returns the folder of an environment below the mount, without a trailing slash.
    pub fn folder(&self, environment: &str) -> String {
        format!("{}/{environment}", self.name)
    }

    pub fn require_mount<'m>(&self, mounts: &'m MountTable) -> Result<&'m Mount, Error> {
        mounts.find(&self.mount).filter(|mount| mount.is_versioned()).ok_or_else(|| {
            Error::invalid(format!(
                "{} was moved or disabled. An administrator can name the project's mount: conclave project update {} -mount=MOUNT",
                self.mount, self.name
            ))
        })
    }

    /// Whether changes in an environment need approval. The mount stores this setting, because every write
    /// must check it.
    pub fn approves_changes(&self, mounts: &MountTable, environment: &str) -> bool {
        mounts.find(&self.mount).is_some_and(|mount| mount.needs_approval(&self.folder(environment)))
    }

    /// Returns the project's API path.
    pub fn path(&self) -> String {
        format!("sys/projects/{}", self.name)
    }

    /// Returns the name of a role's policy, which is also the name of its group.
    pub fn role_name(&self, role: Role) -> String {
        format!("project.{}.{role}", self.fixed_name())
    }

    /// Returns the name of the policy that reads and watches one environment.
    pub fn reader_policy(&self, environment: &str) -> String {
        self.generated_name(environment, "read")
    }

    /// Returns the name of the policy for an environment's services that may write.
    pub fn writer_policy(&self, environment: &str) -> String {
        self.generated_name(environment, "write")
    }

    /// Returns the name of the policy for an environment's narrow tokens.
    pub fn token_policy(&self, environment: &str, access: TokenAccess) -> String {
        self.generated_name(environment, &format!("token-{}", access.name()))
    }

    /// Returns the name of a service's role at its login mount.
    pub fn service_role(&self, service: &Service) -> String {
        self.generated_name(&service.environment, &service.name)
    }

    fn generated_name(&self, environment: &str, last_part: &str) -> String {
        let environment = self.environment(environment).map_or(environment, Environment::fixed_name);
        format!("project.{}.{environment}.{last_part}", self.fixed_name())
    }

    /// Returns the highest of the project's roles whose policy is among `policies`.
    pub fn role_of<'p>(&self, policies: impl IntoIterator<Item = &'p str>) -> Option<Role> {
        let role_of = |policy: &str| {
            let role = policy.strip_prefix("project.")?.strip_prefix(self.fixed_name())?.strip_prefix('.')?;
            Role::from_name(role)
        };
        policies.into_iter().filter_map(role_of).max()
    }
}

/// Validates a name. A valid name has no special meaning in a policy, a path or a shell.
pub fn checked_name<'n>(noun: &str, name: &'n str) -> Result<&'n str, Error> {
    let is_plain = |sign: char| sign.is_ascii_lowercase() || sign.is_ascii_digit();
    let is_usable = name.chars().all(|sign| is_plain(sign) || matches!(sign, '-' | '_'));
    if is_usable && name.starts_with(is_plain) && name.ends_with(is_plain) && name.len() <= NAME_BYTES_MAX {
        return Ok(name);
    }
    Err(Error::invalid(format!(
        "{noun} names have 1 to {NAME_BYTES_MAX} lower-case letters (a-z) and digits, with - or _ between them"
    )))
}
