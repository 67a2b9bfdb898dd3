//! Works out which values a person knows, keeps that when they are offboarded, and lists the keys that are left to replace.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::policy::{Acl, Caller};
use conclave_access::review::offboard::{Person, Standing};
use conclave_api::review::KnownKeys;
use conclave_kernel::sorted_page::ROWS_MAX;
use conclave_kernel::{Context, Error, MountTable};
use conclave_kv::known_values::{IsSecret, KnownValues};
use conclave_kv::search::Scope;
use conclave_proto::log::Txn;
use serde_json::Map;

use super::leaver::Departure;
use crate::request::revoke::{READ_ON_REQUEST, known_secrets};

const PARTIAL: &str = "This person knew more values than are kept track of, so later lists lack some secrets: save the first one";
const NOT_KEPT: &str =
    "Save this list: it can be asked for again only if all nodes were upgraded before the offboarding";

/// What the server supplies for keeping track of values.
#[derive(Clone, Copy)]
pub struct Keeping {
    pub is_secret: IsSecret,
    /// Whether all members can read the records of leavers.
    pub may_store: bool,
}

pub(super) struct Knowledge<'a> {
    table: &'a MountTable,
    values: KnownValues<'a>,
    /// The name of the person's record.
    record_name: String,
    may_store: bool,
    /// When the person was offboarded, if the values were loaded from their record.
    pub offboarded_ms: Option<u64>,
}

impl<'a> Knowledge<'a> {
    /// Loads the record of a person who was offboarded before. For anybody else, [`Knowledge::gather`] finds the values.
    pub fn load(
        ctx: &Context<'_>,
        table: &'a MountTable,
        Keeping { is_secret, may_store }: Keeping,
        person: &Person<'_>,
        name: &str,
    ) -> Result<Self, Error> {
        // A user who has never logged in gets an entity only by the offboarding, so their record has their name.
        let by_name = format!("user {}", name.to_lowercase());
        let mut names = Vec::from_iter(person.entity_ids().cloned());
        let record_name = names.first().unwrap_or(&by_name).clone();
        if person.standing == Standing::Offboarded {
            names.push(by_name);
        }

        let found = names.iter().find_map(|name| Departure::load(ctx, name).transpose()).transpose()?;
        let offboarded_ms = found.as_ref().map(|found| found.at_ms);
        let Departure { at_ms, is_partial, secrets } =
            found.unwrap_or(Departure { at_ms: u64::MAX, is_partial: false, secrets: Vec::new() });
        let mut values = KnownValues::new(table, is_secret, at_ms, secrets);
        values.is_partial = is_partial;
        Ok(Self { table, values, record_name, may_store, offboarded_ms })
    }

    /// Finds the values that the person has written or could read. Returns why they know each secret in `scope`, for those
    /// that they know by more than their rights.
    pub fn gather(
        &mut self,
        ctx: &Context<'_>,
        scope: &Scope<'_>,
        entity_ids: &BTreeSet<String>,
        callers: &[Caller],
    ) -> Result<BTreeMap<String, String>, Error> {
        if self.offboarded_ms.is_some() {
            return Ok(BTreeMap::new());
        }

        let by_requests = known_secrets(ctx, entity_ids)?;
        let reasons = scope.known_to(ctx, entity_ids, &by_requests)?;
        self.values.add_written(ctx, entity_ids, &reasons)?;
        for (path, reason) in by_requests.iter().filter(|(_, reason)| **reason == READ_ON_REQUEST) {
            self.values.add_readable(ctx, path, reason)?;
        }

        // The record must be whole even if this caller may list little, because others ask for it later.
        let root = Caller::from(Acl::root());
        let largest_page = Map::from_iter([("limit".to_owned(), ROWS_MAX.into())]);
        let readable = Scope::of(&root, self.table, &Map::new())?.readable_by(ctx, callers, &largest_page)?;
        for row in &readable.rows {
            self.values.add_readable(ctx, row, "could read")?;
        }
        self.values.is_partial |= readable.next.is_some();
        Ok(reasons.into_iter().map(|(path, reason)| (path, reason.to_owned())).collect())
    }

    /// Returns the keys that still have a known value. `read_secrets` are paths that the audit logs show as read.
    pub fn remaining(
        &mut self,
        ctx: &Context<'_>,
        caller: &Caller,
        read_secrets: &[String],
        warnings: &mut Vec<String>,
    ) -> Result<BTreeMap<String, KnownKeys>, Error> {
        // What is added here shows which secrets exist and which values are equal, so the caller must be free to read all.
        let mut gone = Vec::new();
        for path in read_secrets.iter().filter(|_| caller.acl().is_unlimited()) {
            if self.values.add_read(ctx, path)? {
                gone.push((path.clone(), KnownKeys { deleted: true, ..KnownKeys::default() }));
            }
        }
        if self.values.is_partial {
            warnings.push(PARTIAL.to_owned());
        }

        let mut remaining = self.values.remaining(ctx, caller)?;
        remaining.extend(gone);
        Ok(remaining)
    }

    /// Stores the values, unless an earlier offboarding of the person has done so.
    pub fn keep(self, ctx: &mut Context<'_>, txn: &mut Txn, warnings: &mut Vec<String>) -> Result<(), Error> {
        if self.offboarded_ms.is_some() {
            return Ok(());
        }
        if !self.may_store {
            warnings.push(NOT_KEPT.to_owned());
            return Ok(());
        }
        Departure::put(ctx, txn, &self.record_name, self.values)
    }
}
