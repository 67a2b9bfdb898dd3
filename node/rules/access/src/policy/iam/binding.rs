//! Binds the names in a resource policy to the principals who had them when the policy was written.
//!
//! Users and roles have no ID of their own, and a policy may name somebody who does not exist yet. So a
//! principal is identified by its name and a *generation*: the number of times that the name was given up
//! before, by a deletion or a rename.
//!
//! A policy stores the generation of each name in it, which is called a *binding*. Each holder of a name has a
//! range of generations, its *tenure*. Generation 0 needs neither a record nor a stored binding, so the
//! policies that earlier releases wrote are bound to it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, MountTable, stored};
use serde::{Deserialize, Serialize};

/// The generations of a policy's names, by their keys. Absent: 0.
pub type Bindings = BTreeMap<String, u32>;

/// The holder ID that stands for the cluster itself, which is the holder of the account ID.
pub(crate) const CLUSTER: &str = "cluster";

/// A part of a principal's ARN that can pass to another holder.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Name {
    Account(String),
    Entity(String),
    TokenRole(String),
    /// The path of a login mount, without `auth/`.
    Mount(String),
    /// A user or role of a login mount, as `MOUNT_UUID/NAME`.
    Subject(String),
}

/// The record of a name that was released at least once.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Generations {
    pub releases: u32,
    /// The first generation of the name's latest holder.
    pub since: u32,
    /// The entities and mounts that have released the name, each with the generations in which it held the
    /// name.
    pub holders: FormerNames,
}

/// The record of an entity, of a mount or of the cluster: the names that it has had.
pub(crate) type FormerNames = Vec<(String, RangeInclusive<u32>)>;

/// A name, and the range of generations in which it means one particular holder.
#[derive(Debug, Clone)]
pub(crate) struct Tenure {
    key: String,
    generations: RangeInclusive<u32>,
}

impl Name {
    pub(crate) fn text(&self) -> &str {
        let (Self::Account(text)
        | Self::Entity(text)
        | Self::TokenRole(text)
        | Self::Mount(text)
        | Self::Subject(text)) = self;
        text
    }

    /// Returns the name's key in bindings and records. Keys are stored, so their form must not change.
    pub(crate) fn key(&self) -> String {
        match self {
            Self::Account(id) => format!("account/{id}"),
            Self::Entity(name) => format!("entity/{}", name.to_lowercase()),
            Self::TokenRole(name) => format!("token-role/{name}"),
            Self::Mount(path) => format!("mount/{path}"),
            Self::Subject(name) => format!("subject/{}", name.to_lowercase()),
        }
    }

    pub(crate) fn generations(&self, ctx: &Context<'_>) -> Result<Generations, Error> {
        let found = stored::load(ctx.view, ctx.barrier, &record_key(ctx, &self.key()), 0)?;
        Ok(found.map(|found| found.value).unwrap_or_default())
    }

    /// Returns the tenure of the name's latest holder.
    pub(crate) fn tenure(&self, ctx: &Context<'_>) -> Result<Tenure, Error> {
        Ok(self.during(self.generations(ctx)?.since..=u32::MAX))
    }

    pub(crate) fn during(&self, generations: RangeInclusive<u32>) -> Tenure {
        Tenure { key: self.key(), generations }
    }
}

impl Tenure {
    /// Whether a policy with these bindings means the holder of this tenure.
    pub(crate) fn is_meant_by(&self, bindings: &Bindings) -> bool {
        self.generations.contains(bindings.get(&self.key).unwrap_or(&0))
    }

    /// Whether the tenure excludes any generation.
    pub(super) fn is_limited(&self) -> bool {
        self.generations != (0..=u32::MAX)
    }
}

/// Returns the key of the record at `path`, which is a [`Name::key`] or the ID of a holder.
pub(crate) fn record_key(ctx: &Context<'_>, path: &str) -> Vec<u8> {
    ctx.barrier.key(Kind::PrincipalName, [path])
}

pub(crate) fn former_names(ctx: &Context<'_>, holder: &str) -> Result<FormerNames, Error> {
    let found = stored::load(ctx.view, ctx.barrier, &record_key(ctx, holder), 0)?;
    Ok(found.map(|found| found.value).unwrap_or_default())
}

/// Whether any mount, including those in the trash, has resource policies. A cluster without them neither
/// writes nor reads these records.
pub(crate) fn is_in_use(mounts: &MountTable) -> bool {
    let trashed = mounts.trashed.iter().map(|trashed| &trashed.record);
    mounts.iter().map(|mount| &mount.record).chain(trashed).any(|record| record.has_resource_policies)
}
