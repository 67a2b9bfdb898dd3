//! All MFA methods and enforcements, in one record. Each login reads it and requires its revision,
//! so that a login that was planned before an enforcement was written cannot be committed after it.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Context, Error, Mount, stored};
use conclave_keys::totp::Scheme;
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use crate::identity::ResolvedEntity;

/// Version of the record's form: every field that came later has a default.
const VERSION: u32 = 1;
/// Maximum numbers of methods and enforcements.
pub const METHODS_MAX: usize = 128;
pub const ENFORCEMENTS_MAX: usize = 256;

#[derive(Clone, Serialize, Deserialize)]
pub struct Table {
    version: u32,
    /// By id.
    pub methods: BTreeMap<String, Method>,
    /// By name.
    pub enforcements: BTreeMap<String, Enforcement>,
    /// The record's revision when it was read; 0: there is none.
    #[serde(skip)]
    revision: u64,
}

/// An MFA method: TOTP codes of a device.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Method {
    pub id: String,
    /// The method's name: unique, unless it is empty.
    pub name: String,
    pub issuer: String,
    /// The parameters of new secrets.
    pub scheme: Scheme,
    pub key_bytes: usize,
    /// Side length of the barcode; 0: no barcode.
    pub barcode_pixels: usize,
    /// Maximum number of wrong codes that an entity can send within a period.
    pub attempts_max: u64,
}

/// A rule that the selected logins need one of these methods.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enforcement {
    pub id: String,
    pub name: String,
    pub method_ids: Vec<String>,
    pub mount_accessors: Vec<String>,
    pub mount_types: Vec<String>,
    pub group_ids: Vec<String>,
    pub entity_ids: Vec<String>,
}

fn key() -> Vec<u8> {
    plain_key(Kind::LoginMfa)
}

impl Table {
    pub fn load(ctx: &Context<'_>) -> Result<Self, Error> {
        match stored::load::<Self>(ctx.view, ctx.barrier, &key(), 0)? {
            Some(found) if found.value.version != VERSION => Err(stored::unknown()),
            Some(found) => Ok(Self { revision: found.revision, ..found.value }),
            None => Ok(Self {
                version: VERSION,
                methods: BTreeMap::new(),
                enforcements: BTreeMap::new(),
                revision: 0,
            }),
        }
    }

    /// Requires that the table has not changed since it was read.
    pub fn require(&self, txn: &mut Txn) {
        txn.require(key(), self.revision);
    }

    /// Writes the table, and requires that it has not changed since it was read.
    ///
    /// # Errors
    /// [`Error::Invalid`]: there are too many methods or enforcements. [`Error::TooLarge`]: the
    /// record is too large.
    pub fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        if self.methods.len() > METHODS_MAX {
            return Err(Error::invalid(format!("there are at most {METHODS_MAX} MFA methods")));
        }
        if self.enforcements.len() > ENFORCEMENTS_MAX {
            return Err(Error::invalid(format!("there are at most {ENFORCEMENTS_MAX} login enforcements")));
        }
        self.require(txn);
        stored::put(ctx, txn, &key(), "identity/mfa", self, 0)
    }

    /// The enforcements that apply to a login of this entity at `mount`.
    pub fn matching(&self, mount: &Mount, who: &ResolvedEntity) -> Vec<&Enforcement> {
        self.matching_at(mount.accessor(), mount.engine_type(), who)
    }

    /// As [`Self::matching`], for the mount with this accessor and type.
    pub fn matching_at(
        &self,
        mount_accessor: &str,
        mount_type: &str,
        who: &ResolvedEntity,
    ) -> Vec<&Enforcement> {
        let groups: BTreeSet<&String> = who.direct_group_ids.iter().chain(&who.inherited_group_ids).collect();
        self.enforcements
            .values()
            .filter(|enforcement| {
                // If an enforcement names an entity that was merged into another, it applies to that other
                // entity.
                let is_named = |id: &String| *id == who.entity.id || who.entity.merged_ids.contains(id);
                enforcement.entity_ids.iter().any(is_named)
                    || enforcement.group_ids.iter().any(|id| groups.contains(id))
                    || enforcement.mount_accessors.iter().any(|accessor| accessor == mount_accessor)
                    || enforcement.mount_types.iter().any(|kind| kind == mount_type)
            })
            .collect()
    }
}
