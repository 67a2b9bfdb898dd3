//! The lost changes that single records show, by the classes of their types.

use std::collections::BTreeMap;

use conclave_access::identity::{self, Entity};
use conclave_access::review::preview::Lookahead;
use conclave_access::token;
use conclave_kernel::backend::{Class, RecordRange};
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::object::{Object, Secrets};
use conclave_kernel::restore::{Merge, SecretPair};
use conclave_kernel::scan::right_after;
use conclave_kernel::shell::quoted;
use conclave_kernel::view::Record;
use conclave_kernel::{Error, Mount, stored};

use super::{Category, Comparison, Loss, Mounts, REPEAT, Visit, credentials, fetch, same_mount};
use crate::undo::Realm;

/// What has no record type, because no restore brings it back.
const SETTINGS: &[(Kind, &str, &str)] = &[
    (Kind::SealConfig, "key shares or seals", "sys/seal-status"),
    (Kind::NodeRegistry, "members, barred names or autopilot", "sys/cluster/members"),
    (Kind::RotateConfig, "rotation of the keyring", "sys/rotate/config"),
    (Kind::AuditDevices, "audit devices", "sys/audit"),
    (Kind::AuditHeaders, "audited headers", "sys/config/auditing/request-headers"),
    (Kind::BackupSchedules, "backup schedules", "sys/storage/raft/snapshot-auto/config"),
    (Kind::AlertSettings, "alert settings", "sys/alerts/rules"),
    (Kind::TimedAccess, "access for a time", "sys/requests"),
];
/// Other records show their changes.
const IMPLIED: &[Kind] = &[Kind::KvData, Kind::TrashedSecret, Kind::ObjectVersion, Kind::Mounts];

const TWO_KEYS: &str = "use it in a spare cluster that has restored FILE: here, no key is overwritten";

/// A record that the old site has written or deleted. At least one state has it.
struct Pair<'a> {
    key: &'a [u8],
    old: Option<&'a Record>,
    present: Option<&'a Record>,
}

impl Pair<'_> {
    fn change(&self) -> &'static str {
        match (self.old, self.present) {
            (None, _) => "deleted",
            (_, None) => "written",
            _ => "changed",
        }
    }
}

impl Comparison<'_, '_, '_> {
    pub(super) fn each_record(self, mounts: &Mounts<'_>, visit: Visit<'_>) -> Result<(), Error> {
        for range in &mounts.index.ranges {
            let (row, realm) =
                (range.row, Realm { types: self.types, table: mounts.old, mount: range.mount });
            let is_credential =
                matches!(row.class, Class::Credential(None, Merge::Intersection | Merge::Union));
            if matches!(row.class, Class::Derived(_))
                || IMPLIED.contains(&row.kind)
                || (is_credential && row.kind != Kind::Token)
            {
                continue;
            }
            let deletions = row.object().map(|_| realm.deletions(self.old, self.cut.time_ms)).transpose()?;
            let lost_mount = range.mount.filter(|mount| same_mount(mounts.present, mount).is_none());
            self.each_pair(&range.prefix, |pair| {
                if mounts.index.find(pair.key).is_none_or(|own| own.prefix != range.prefix) {
                    return Ok(());
                }
                let losses = match &deletions {
                    Some(deletions) => self.of_objects(realm, deletions, pair)?,
                    None => Vec::from_iter(self.of_record(range, pair)?),
                };
                for mut loss in losses {
                    if let Some(mount) = lost_mount {
                        loss.advice = fetch(mount.path());
                    }
                    visit(self.dated(loss, pair));
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    pub(super) fn each_setting(self, visit: Visit<'_>) -> Result<(), Error> {
        for &(kind, noun, path) in SETTINGS {
            self.each_pair(&plain_key(kind), |pair| {
                visit(
                    self.dated(
                        Loss::new(Category::Object, noun, path.to_owned(), pair.change(), REPEAT),
                        pair,
                    ),
                );
                Ok(())
            })?;
        }
        Ok(())
    }

    fn is_changed_here(self, pair: &Pair<'_>) -> bool {
        pair.present.is_some_and(|present| present.revision > self.cut.index)
    }

    fn dated(self, loss: Loss, pair: &Pair<'_>) -> Loss {
        Loss {
            time_ms: self.cut.time_of(pair.key, pair.old),
            is_changed_here: self.is_changed_here(pair),
            ..loss
        }
    }

    fn each_pair(
        self,
        prefix: &[u8],
        mut visit: impl FnMut(&Pair<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut cursors = (
            Lookahead::new(self.old.view.cursor_below(prefix)),
            Lookahead::new(self.present.view.cursor_below(prefix)),
        );
        let is_live = |record: &Record| !stored::has_expired(record.expires_at_ms, self.present.now_ms);
        let mut from = prefix.to_vec();
        loop {
            let found = [cursors.0.peek(&from)?, cursors.1.peek(&from)?];
            let first = found.into_iter().flatten().map(|(key, _)| key).min();
            let Some(key) = first.filter(|key| key.starts_with(prefix)) else { return Ok(()) };
            from = right_after(key);
            let [old, present] =
                found.map(|found| found.filter(|(at, _)| at == key).map(|(_, record)| record));
            let is_lost = match (old, present) {
                (Some(old), None) => old.revision > self.cut.index && is_live(old),
                // A restore at the old site may have brought back an earlier revision.
                (Some(old), Some(present)) => {
                    old.sealed != present.sealed
                        && (old.revision > self.cut.index || present.revision <= self.cut.index)
                }
                (None, present) => {
                    present.is_some_and(|present| is_live(present) && self.cut.was_deleted(key, present))
                }
            };
            if is_lost {
                visit(&Pair { key, old, present })?;
            }
        }
    }

    fn of_record(self, range: &RecordRange<'_>, pair: &Pair<'_>) -> Result<Option<Loss>, Error> {
        let old = pair.old.map(|record| self.old.barrier.open(pair.key, &record.sealed)).transpose()?;
        let present =
            pair.present.map(|record| self.present.barrier.open(pair.key, &record.sealed)).transpose()?;
        let sealed_path = old.as_ref().or(present.as_ref()).ok_or_else(stored::unknown)?.path.as_str();
        let [old, present] =
            [&old, &present].map(|side| side.as_ref().map(|opened| opened.payload.as_slice()));
        let (row, mount) = (range.row, range.mount);
        let plain = |category| {
            let below = sealed_path.strip_prefix(mount.map_or("", Mount::uuid)).unwrap_or(sealed_path);
            let path = [mount.map_or("", Mount::path), below.trim_start_matches('/')].concat();
            Loss {
                guarded_by: mount.map(|_| path.clone()),
                ..Loss::new(category, row.name, path, pair.change(), REPEAT)
            }
        };
        Ok(match (row.kind, mount) {
            _ if old == present => None,
            (kind @ (Kind::KvV1 | Kind::KvMeta), Some(mount)) => self.of_secret(
                mount,
                &SecretPair { kind, sealed_path, old, present, cut_ms: self.cut.time_ms },
            )?,
            (Kind::Entity, _) => self.of_entity(sealed_path)?,
            // The table of credentials leaves these out.
            (Kind::Token, _) if old.is_none() => token::credentials::root_token(self.present, sealed_path)?
                .map(|root| credentials::ended(&token::credentials::TOKEN, root)),
            (Kind::Token, _) => None,
            _ if matches!(row.class, Class::Revocation(_)) => {
                let is_index = pair.key == plain_key(Kind::Revocation) || mount.is_some_and(Mount::is_kv);
                let is_repeated = self.is_changed_here(pair) && row.kind != Kind::CertCrl;
                (old.is_some() && !is_index && !is_repeated).then(|| plain(Category::Revocation))
            }
            _ => Some(plain(Category::Object)),
        })
    }

    fn of_secret(self, mount: &Mount, pair: &SecretPair<'_>) -> Result<Option<Loss>, Error> {
        let Some(secret) = (self.describe_secret)(pair)? else { return Ok(None) };
        let path = [mount.path(), &secret.path].concat();
        let advice = match (pair.old, pair.present) {
            (None, _) => REPEAT.to_owned(),
            (_, None) => fetch(&path),
            _ => {
                let (from, to) = (quoted(&path), quoted(&format!("{path}.lost")));
                format!("conclave operator snapshot restore -only={from} -to={to} FILE")
            }
        };
        let guarded_by =
            Some([mount.path(), if mount.is_versioned() { "metadata/" } else { "" }, &secret.path].concat());
        Ok(Some(Loss {
            guarded_by,
            by: secret.by,
            ..Loss::new(Category::Secret, "secret", path, secret.change, advice)
        }))
    }

    /// Logins make and change entities, so only what decides about access counts.
    fn of_entity(self, id: &str) -> Result<Option<Loss>, Error> {
        let [old, present] = [identity::entity(self.old, id)?, identity::entity(self.present, id)?]
            .map(|found| found.map(|found| found.value));
        let access = |entity: &Entity| {
            let logins: Vec<_> = entity
                .aliases
                .iter()
                .map(|alias| (alias.mount_accessor.clone(), alias.name.clone()))
                .collect();
            (
                entity.disabled,
                entity.name.clone(),
                entity.policies.clone(),
                entity.group_ids.clone(),
                entity.metadata.clone(),
                logins,
            )
        };
        let (entity, category, change) = match (&old, &present) {
            (None, Some(here)) => (here, Category::Revocation, "offboarded, deleted or merged"),
            (Some(old), here) if old.disabled && here.as_ref().is_none_or(|here| !here.disabled) => {
                (old, Category::Revocation, "disabled")
            }
            (Some(old), Some(here)) if access(old) != access(here) => (here, Category::Object, "changed"),
            (Some(old), None) => (old, Category::Object, "written"),
            _ => return Ok(None),
        };
        let path = format!("identity/entity/name/{}", entity.name);
        Ok(Some(Loss {
            guarded_by: Some(path.clone()),
            ..Loss::new(category, "entity", path, change, REPEAT)
        }))
    }

    fn of_objects(
        self,
        realm: Realm<'_>,
        deletions: &BTreeMap<String, String>,
        pair: &Pair<'_>,
    ) -> Result<Vec<Loss>, Error> {
        let (old, present) =
            (realm.objects_at(self.old, pair.key)?, realm.objects_at(self.present, pair.key)?);
        let mut losses = Vec::new();
        let mut add = |object: &Object, change: &str, advice: String, by: Option<String>| {
            let category =
                if matches!(object.secrets, Secrets::Keys(_)) { Category::Key } else { Category::Object };
            let path = realm.full_path(&object.path);
            losses.push(Loss {
                by,
                guarded_by: Some(path.clone()),
                ..Loss::new(category, object.noun, path, change, advice)
            });
        };
        for object in &old {
            let here = present.iter().find(|here| here.path == object.path);
            if let Some((change, advice)) = difference(object, here, self.is_changed_here(pair)) {
                let advice = advice.map_or_else(|| fetch(&realm.full_path(&object.path)), str::to_owned);
                add(object, change, advice, realm.last_author(self.old, &object.path, self.cut.time_ms)?);
            }
        }
        for here in present.iter().filter(|here| old.iter().all(|object| object.path != here.path)) {
            let by = deletions.get(&here.path).cloned();
            // One record may hold many objects.
            let is_sure = by.is_some() || pair.old.is_none() || !self.is_changed_here(pair);
            add(
                here,
                if is_sure { "deleted" } else { "deleted, unless it is new here" },
                REPEAT.to_owned(),
                by,
            );
        }
        Ok(losses)
    }
}

/// The change, with advice if a restore of the object does not bring it.
fn difference(
    old: &Object,
    here: Option<&Object>,
    is_changed_here: bool,
) -> Option<(&'static str, Option<&'static str>)> {
    let Some(here) = here else { return Some(("written", None)) };
    let has_more = |one: &[[u8; 32]], other: &[[u8; 32]]| one.iter().any(|key| !other.contains(key));
    match (&old.secrets, &here.secrets) {
        _ if old.whole == here.whole => None,
        (Secrets::Keys(theirs), Secrets::Keys(ours)) => {
            Some(match (has_more(theirs, ours), has_more(ours, theirs)) {
                (true, true) if is_changed_here => {
                    ("other keys under the same name or version", Some(TWO_KEYS))
                }
                (true, _) => ("rotated", None),
                (false, _) => ("other settings, or fewer versions", Some(REPEAT)),
            })
        }
        _ if old.rotated_password != here.rotated_password => {
            Some(("password rotated: the one here may not work", Some("set or rotate its password again")))
        }
        (Secrets::None, _) => (old.shown != here.shown).then_some(("changed", None)),
        _ if old.shown != here.shown => Some(("changed, perhaps its password too", None)),
        _ => Some(("password or state changed", Some("set or rotate its password again"))),
    }
}
