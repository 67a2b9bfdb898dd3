//! The record of a project, and the names of all that is generated from it.
//!
//! Generated names join their parts with dots, which no part can have. So those of two projects never collide.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::teams::ProjectService;
use conclave_kernel::crypto::Kind;
use conclave_kernel::time::time_text;
use conclave_kernel::{Barrier, Context, Error, Mount, MountTable, Stored, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

/// Longest name of a project, environment or service, in bytes.
const NAME_BYTES_MAX: usize = 48;

/// Each can do all that the one before it can.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Viewer,
    Developer,
    Maintainer,
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Viewer, Self::Developer, Self::Maintainer];

    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Developer => "developer",
            Self::Maintainer => "maintainer",
        }
    }

    pub fn parse(text: &str) -> Result<Self, Error> {
        let found = Self::ALL.into_iter().find(|role| role.name().eq_ignore_ascii_case(text.trim()));
        found.ok_or_else(|| Error::invalid("the role must be viewer, developer or maintainer"))
    }
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Project {
    /// Tells it from an earlier project of the same name.
    pub id: String,
    pub name: String,
    pub description: String,
    /// The path of a KV v2 mount, with its slash.
    pub mount: String,
    /// In the order in which values are promoted.
    pub environments: Vec<Environment>,
    /// The lowest role that may skip an approval in an emergency; `None`: no member may.
    pub emergency_role: Option<Role>,
    /// Developers may do so too, but only to read. Release 0.4 ignores this, and so is stricter.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_emergency_reads: bool,
    pub services: Vec<Service>,
    pub created_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Environment {
    pub name: String,
    pub production: bool,
    /// Secrets elsewhere that all its readers may read too.
    pub shared: BTreeSet<Shared>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Shared {
    /// Of KV v2, with its slash.
    pub mount: String,
    /// Below the mount. That of a folder ends in a slash.
    pub path: String,
}

/// A program that reads one environment. It is a role at a login mount.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub environment: String,
    pub name: String,
    pub method: ServiceMethod,
    pub mount_accessor: String,
    /// Who may log in as it, by the fields of the request that added it.
    pub bound: BTreeMap<String, String>,
    pub created_by: String,
    pub created_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceMethod {
    AppRole,
    Kubernetes,
    GitHub,
}

impl Shared {
    /// As people type it.
    pub fn shown(&self) -> String {
        format!("{}{}", self.mount, self.path)
    }

    pub fn covers(&self, secret: &str) -> bool {
        secret.strip_prefix(&self.shown()).is_some_and(|rest| rest.is_empty() || self.path.ends_with('/'))
    }
}

impl Service {
    pub fn mount<'m>(&self, mounts: &'m MountTable) -> Option<&'m Mount> {
        mounts.iter().find(|mount| mount.accessor() == self.mount_accessor)
    }

    pub fn show(&self, mount: Option<&Mount>, project: &Project) -> ProjectService {
        ProjectService {
            name: self.name.clone(),
            environment: self.environment.clone(),
            method: self.method.name().to_owned(),
            login_path: mount.map(|mount| format!("{}login", mount.path())),
            role: project.service_role(self),
            bound: self.bound.clone(),
            created_by: self.created_by.clone(),
            creation_time: time_text(self.created_ms),
        }
    }
}

impl ServiceMethod {
    pub fn name(self) -> &'static str {
        match self {
            Self::AppRole => "approle",
            Self::Kubernetes => "kubernetes",
            Self::GitHub => "github",
        }
    }

    /// Its path and its type.
    pub fn default_mount(self) -> (&'static str, &'static str) {
        match self {
            Self::AppRole => ("auth/approle/", "approle"),
            Self::Kubernetes => ("auth/kubernetes/", "kubernetes"),
            Self::GitHub => ("auth/github-actions/", "jwt"),
        }
    }

    pub fn has_role(self, ctx: &Context<'_>, mount: &Mount, role: &str) -> Result<bool, Error> {
        let kind = match self {
            Self::AppRole => Kind::AppRole,
            Self::Kubernetes => Kind::KubernetesRole,
            Self::GitHub => Kind::JwtRole,
        };
        Ok(ctx.view.stamp(&ctx.barrier.key(kind, [mount.uuid(), role]))?.is_some())
    }
}

impl Project {
    pub fn key(barrier: &Barrier, name: &str) -> Vec<u8> {
        barrier.key(Kind::Project, [name])
    }

    pub fn find(ctx: &Context<'_>, name: &str) -> Result<Option<Stored<Self>>, Error> {
        stored::load(ctx.view, ctx.barrier, &Self::key(ctx.barrier, name), 0)
    }

    /// Loads it, and makes `txn` require that it stays as it is.
    pub fn require(ctx: &Context<'_>, txn: &mut Txn, name: &str) -> Result<Self, Error> {
        let found = Self::find(ctx, checked_name("project", name)?)?.ok_or_else(|| {
            Error::invalid(format!("there is no project {name}: 'conclave project list' shows yours"))
        })?;
        txn.require(Self::key(ctx.barrier, name), found.revision);
        Ok(found.value)
    }

    /// In arbitrary order.
    pub fn each(ctx: &Context<'_>, visit: impl FnMut(Self) -> Result<(), Error>) -> Result<(), Error> {
        stored::each(ctx.view, ctx.barrier, Kind::Project, 0, visit)
    }

    pub fn environment(&self, name: &str) -> Result<&Environment, Error> {
        self.environments.iter().find(|found| found.name == name).ok_or_else(|| {
            let names: Vec<_> = self.environments.iter().map(|found| found.name.as_str()).collect();
            Error::invalid(format!("{} has no such environment: it has {}", self.name, names.join(", ")))
        })
    }

    /// The folder of an environment below the mount, without a slash at its end.
    pub fn folder(&self, environment: &str) -> String {
        format!("{}/{environment}", self.name)
    }

    /// The mount keeps this setting, since every write must ask for it.
    pub fn approves_changes(&self, mounts: &MountTable, environment: &str) -> bool {
        mounts.find(&self.mount).is_some_and(|mount| mount.needs_approval(&self.folder(environment)))
    }

    /// Its path in the API.
    pub fn path(&self) -> String {
        format!("sys/projects/{}", self.name)
    }

    /// The name of a role's policy, and of its group.
    pub fn role_name(&self, role: Role) -> String {
        format!("project.{}.{}", self.name, role.name())
    }

    /// The name of the policy that reads and watches one environment.
    pub fn reader_policy(&self, environment: &str) -> String {
        format!("project.{}.{environment}.read", self.name)
    }

    /// The name of a service's role at its login mount.
    pub fn service_role(&self, service: &Service) -> String {
        format!("project.{}.{}.{}", self.name, service.environment, service.name)
    }

    /// The highest role among these policies.
    pub fn role_of<'p>(&self, policies: impl IntoIterator<Item = &'p str>) -> Option<Role> {
        let role_of = |policy: &str| {
            let role = policy.strip_prefix("project.")?.strip_prefix(&self.name)?.strip_prefix('.')?;
            Role::ALL.into_iter().find(|known| known.name() == role)
        };
        policies.into_iter().filter_map(role_of).max()
    }
}

/// Such a name means nothing special in a policy, a path or a shell.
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
