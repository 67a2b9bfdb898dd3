//! Finds the lost changes that a comparison of single records shows. The class of a record's type decides how it is
//! compared.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::identity::timed;
use conclave_access::review::preview::Lookahead;
use conclave_access::token;
use conclave_kernel::backend::{Class, RecordRange};
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::object::{Object, Secrets};
use conclave_kernel::restore::{DivergedSecret, SecretPair};
use conclave_kernel::scan::right_after;
use conclave_kernel::shell::quoted;
use conclave_kernel::view::Record;
use conclave_kernel::{Error, Mount, stored};
use serde_json::Value;
use zeroize::Zeroizing;

use super::{
    Category, Comparison, Guard, Loss, Mounts, REPEAT, Replay, Visit, credentials, fetch_command, same_mount,
};
use crate::undo::Realm;

/// Settings that are not objects, so that `restore -only` does not bring them back.
const SETTINGS: &[(Kind, &str, &str)] = &[
    (Kind::SealConfig, "key shares or seals", "sys/seal-status"),
    (Kind::NodeRegistry, "members, barred names or autopilot", "sys/cluster/members"),
    (Kind::RotateConfig, "rotation of the keyring", "sys/rotate/config"),
    (Kind::AuditDevices, "audit devices", "sys/audit"),
    (Kind::AuditHeaders, "audited headers", "sys/config/auditing/request-headers"),
    (Kind::BackupSchedules, "backup schedules", "sys/storage/raft/snapshot-auto/config/"),
    (Kind::AlertSettings, "alert settings", "sys/alerts/rules/"),
    (Kind::Quotas, "rate limits", "sys/quotas/rate-limit/"),
    (Kind::LeaseQuotas, "lease quotas", "sys/quotas/lease-count/"),
    (Kind::Cors, "CORS settings", "sys/config/cors"),
    (Kind::Outbound, "outbound settings", "sys/config/outbound"),
];
/// Kinds that are not listed, because other records show their changes.
const IMPLIED: &[Kind] =
    &[Kind::KvData, Kind::TrashedSecret, Kind::ObjectVersion, Kind::Mounts, Kind::CertificateStatus];
/// The fields of records that hold a secret for logins. The record's object does not show them, and restoring the
/// object does not bring them back.
const LOGIN_SECRETS: &[(Kind, &str, &str)] =
    &[(Kind::UserpassUser, "hash", "password"), (Kind::AppRole, "role_id", "role ID")];

const FROM_AUDIT: &str = "repeat it here: 'conclave audit query' finds the request";
const TWO_KEYS: &str =
    "restore FILE into a spare cluster, and use the key there: keys are never overwritten here";

/// A record that the old site has written or deleted. At least one state has it.
struct Pair<'a> {
    key: &'a [u8],
    old: Option<&'a Record>,
    present: Option<&'a Record>,
}

/// The payloads of a [`Pair`], and the path that they were sealed with.
struct Opened {
    path: String,
    old: Option<Zeroizing<Vec<u8>>>,
    present: Option<Zeroizing<Vec<u8>>>,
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
            let row = range.row;
            let realm = Realm { types: self.types, table: mounts.old, mount: range.mount };
            // `each_credential` lists all credentials but these kinds.
            let is_credential = matches!(row.class, Class::Credential(None, _))
                && ![Kind::Token, Kind::Entity, Kind::TotpSecret].contains(&row.kind);
            if matches!(row.class, Class::Derived(_))
                || IMPLIED.contains(&row.kind)
                || SETTINGS.iter().any(|(kind, ..)| *kind == row.kind)
                || is_credential
            {
                continue;
            }

            let holds_objects = row.object().is_some();
            let deletions =
                if holds_objects { Some(realm.deletions(self.old, self.cut.time_ms)?) } else { None };
            let here = range.mount.and_then(|mount| same_mount(mounts.present, mount));
            self.each_pair(&range.prefix, |pair| {
                if mounts.index.find(pair.key).is_none_or(|own| own.prefix != range.prefix) {
                    return Ok(());
                }

                let losses = match &deletions {
                    Some(deletions) => self.object_losses(realm, here, deletions, pair)?,
                    None => Vec::from_iter(self.record_loss(range, here, pair)?),
                };
                for mut loss in losses {
                    match (range.mount, here, &mut loss.guard) {
                        (Some(mount), None, _) => loss.advice = self.mount_advice(mount),
                        (Some(mount), Some(here), Guard::Paths(paths)) if here.path() != mount.path() => {
                            paths.push(paths[0].replacen(mount.path(), here.path(), 1));
                        }
                        _ => {}
                    }
                    visit(self.with_time(loss, pair));
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    pub(super) fn each_setting(self, visit: Visit<'_>) -> Result<(), Error> {
        for &(kind, noun, path) in SETTINGS {
            self.each_pair(&plain_key(kind), |pair| {
                // Not all of these records are sealed, so opening one may fail.
                let is_repeated = self.open(pair).is_ok_and(|opened| opened.old == opened.present);
                if !is_repeated {
                    visit(self.with_time(
                        Loss::new(Category::Object, noun, path.to_owned(), pair.change(), FROM_AUDIT),
                        pair,
                    ));
                }
                Ok(())
            })?;
        }

        self.each_pair(&plain_key(Kind::TimedAccess), |pair| {
            let id = self.open(pair)?.path;
            let (category, change, advice) = match pair.old {
                // Skip the records below a timed access, which only note what was read.
                _ if pair.key != timed::key(self.old.barrier, &id) => return Ok(()),
                None => (Category::Revocation, "ended", format!("conclave access cancel {}", quoted(&id))),
                Some(_) => (Category::Credential, "approved", REPEAT.to_owned()),
            };
            let replay = pair.old.is_none().then(|| Replay::EndTimedAccess(id.clone()));
            let loss = Loss::new(category, "access for a time", id, change, advice);
            visit(self.with_time(Loss { guard: Guard::Credentials, replay, ..loss }, pair));
            Ok(())
        })
    }

    fn open(self, pair: &Pair<'_>) -> Result<Opened, Error> {
        let old = pair.old.map(|record| self.old.barrier.open(pair.key, &record.sealed)).transpose()?;
        let present =
            pair.present.map(|record| self.present.barrier.open(pair.key, &record.sealed)).transpose()?;
        let path = old.as_ref().or(present.as_ref()).ok_or_else(stored::unknown)?.path.clone();
        Ok(Opened {
            path,
            old: old.map(|opened| opened.payload),
            present: present.map(|opened| opened.payload),
        })
    }

    fn is_changed_here(self, pair: &Pair<'_>) -> bool {
        pair.present.is_some_and(|present| present.revision > self.cut.index)
    }

    fn with_time(self, loss: Loss, pair: &Pair<'_>) -> Loss {
        Loss {
            time_ms: self.cut.change_time(pair.key, pair.old),
            is_changed_here: self.is_changed_here(pair),
            ..loss
        }
    }

    /// Visits the records below `prefix` that the old site has written or deleted since the cut.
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

    /// Returns the loss for a record that holds no objects. `here` is the record's mount in the present
    /// state.
    fn record_loss(
        self,
        range: &RecordRange<'_>,
        here: Option<&Mount>,
        pair: &Pair<'_>,
    ) -> Result<Option<Loss>, Error> {
        let opened = self.open(pair)?;
        let [old, present] =
            [&opened.old, &opened.present].map(|side| side.as_ref().map(|payload| payload.as_slice()));
        let RecordRange { row, mount, .. } = *range;
        let sealed_path = opened.path.as_str();
        let plain = |category| {
            let below = sealed_path.trim_prefix(mount.map_or("", Mount::uuid));
            let path = [mount.map_or("", Mount::path), below.trim_start_matches('/')].concat();
            let guard =
                if matches!(row.class, Class::Data(_)) { Guard::of(&path) } else { Guard::Credentials };
            Loss { guard, ..Loss::new(category, row.name, path, pair.change(), REPEAT) }
        };

        Ok(match (row.kind, mount) {
            _ if old == present => None,
            (kind @ (Kind::KvV1 | Kind::KvMeta), Some(mount)) => {
                let secret = SecretPair { kind, sealed_path, old, present, cut_ms: self.cut.time_ms };
                (self.describe_secret)(&secret)?
                    .map(|found| self.secret_loss([mount, here.unwrap_or(mount)], pair, found))
            }
            (Kind::Entity, _) => self.entity_loss(sealed_path)?,
            (Kind::Revocation, _) => self.revocation_loss(sealed_path)?,
            // `each_credential` leaves root tokens out.
            (Kind::Token, _) if old.is_none() => token::credentials::root_token(self.present, sealed_path)?
                .map(|root| Loss {
                    replay: Some(Replay::EndRootToken(root.handle.clone())),
                    ..credentials::ended_loss(&token::credentials::TOKEN, root, false)
                }),
            (Kind::Token, _) => None,
            (Kind::TotpSecret, _) if present.is_some() => Some(plain(Category::Revocation)),
            _ if matches!(row.class, Class::Revocation(_)) => {
                let is_repeated = self.is_changed_here(pair) && row.kind != Kind::CertCrl;
                // Destroyed versions are listed with their secret.
                (old.is_some() && !is_repeated && !mount.is_some_and(Mount::is_kv))
                    .then(|| plain(Category::Revocation))
            }
            _ => Some(plain(Category::Object)),
        })
    }

    /// Returns the loss for a KV secret. `mounts` has its mount at the old site, and then at this one.
    fn secret_loss(self, mounts: [&Mount; 2], pair: &Pair<'_>, secret: DivergedSecret) -> Loss {
        let [path, here] = mounts.map(|mount| [mount.path(), &secret.path].concat());

        // The suggested commands must never delete a value that was written here.
        let mut commands = Vec::new();
        if pair.old.is_some() || !self.is_changed_here(pair) {
            for verb in &secret.deletions {
                commands.push(format!("conclave kv {verb} {}", quoted(&here)));
            }
        }

        let to = if pair.present.is_some() { format!("{here}.lost") } else { here };
        if to == path {
            commands.push(fetch_command(&path));
        } else if secret.has_lost_value {
            commands.push(format!(
                "conclave operator snapshot restore -only={} -to={} FILE",
                quoted(&path),
                quoted(&to)
            ));
        }
        let advice = if commands.is_empty() { REPEAT.to_owned() } else { commands.join(" && ") };

        let folder = if mounts[0].is_versioned() { "metadata/" } else { "" };
        Loss {
            guard: Guard::of(&[mounts[0].path(), folder, &secret.path].concat()),
            by: secret.by,
            ..Loss::new(Category::Secret, "secret", path, secret.change, advice)
        }
    }

    fn object_losses(
        self,
        realm: Realm<'_>,
        mount_here: Option<&Mount>,
        deletions: &BTreeMap<String, String>,
        pair: &Pair<'_>,
    ) -> Result<Vec<Loss>, Error> {
        let old = realm.objects_at(self.old, pair.key)?;
        let present = realm.objects_at(self.present, pair.key)?;
        let login_secret = LOGIN_SECRETS.iter().find(|(kind, ..)| kind.matches(pair.key));
        let is_changed_here = self.is_changed_here(pair);
        let loss = |object: &Object, change: &str, advice: &str| {
            let category = if is_key(object) { Category::Key } else { Category::Object };
            let alias = object
                .aliases
                .first()
                .filter(|alias| alias.rsplit('/').next() != object.path.rsplit('/').next())
                .map(|alias| format!(" ({})", realm.full_path(alias)))
                .unwrap_or_default();
            Loss::new(category, object.noun, realm.full_path(&object.path), [change, &alias].concat(), advice)
        };

        // List the objects that the old site has written.
        let mut losses = Vec::new();
        for object in &old {
            let here = present.iter().find(|here| here.path == object.path);
            if let Some((change, advice)) = difference(object, here, is_changed_here) {
                let by = realm.last_author(self.old, &object.path, self.cut.time_ms)?;
                losses.push(Loss {
                    by,
                    ..loss(object, change, advice.unwrap_or(&fetch_command(&realm.full_path(&object.path))))
                });
            }
            if here.is_some()
                && let Some((_, field, noun)) = login_secret
                && self.differs_in(pair, field)?
            {
                let change = format!("has another {noun}");
                losses
                    .push(Loss { category: Category::Revocation, ..loss(object, &change, "set a new one") });
            }
        }

        // List the objects that the old site has deleted.
        for here in present.iter().filter(|here| old.iter().all(|object| object.path != here.path)) {
            let by = deletions.get(&here.path).cloned();
            let path = quoted(&[mount_here.map_or("", Mount::path), &here.path].concat());
            // The promoted site writes a static role's record whenever it checks the role's password. That is no
            // change.
            let is_only_checked = here.noun == "static role"
                && realm.last_author(self.present, &here.path, self.cut.time_ms)?.is_none();
            let deleted = match is_changed_here && !is_only_checked {
                // Suggest no command that deletes a key. This site may have used the key since, without writing its
                // record.
                false if is_key(here) => loss(here, "deleted", REPEAT),
                false => loss(here, "deleted", &format!("conclave delete {path}")),
                true if by.is_some() || pair.old.is_none() => loss(here, "deleted", REPEAT),
                // The record may hold many objects and both sites have written it, so it is unknown which site made
                // this difference.
                true => loss(here, "deleted, unless it is new here", REPEAT),
            };

            let category = if login_secret.is_some() { Category::Revocation } else { deleted.category };
            let replay = match mount_here {
                Some(mount) if login_secret.is_some() && !is_changed_here => {
                    Some(Replay::DeleteLogin { mount_uuid: mount.uuid().to_owned(), path: here.path.clone() })
                }
                _ => None,
            };
            losses.push(Loss { by, category, replay, ..deleted });
        }
        Ok(losses)
    }

    fn differs_in(self, pair: &Pair<'_>, field: &str) -> Result<bool, Error> {
        let Opened { old, present, .. } = self.open(pair)?;
        let [old, present] = [old, present].map(|payload| {
            let record = payload.and_then(|payload| serde_json::from_slice::<Value>(&payload).ok());
            record.and_then(|record| record.get(field).cloned()).ok_or_else(stored::unknown)
        });
        Ok(old? != present?)
    }
}

/// Whether an object is a key. The keys of identity tokens are recognised by their noun, because their objects
/// declare their key pairs as a password.
fn is_key(object: &Object) -> bool {
    matches!(object.secrets, Secrets::Keys(_)) || object.noun == "key"
}

/// Describes how an object differs between the sites, with advice if restoring the object does not bring the
/// change.
fn difference(
    old: &Object,
    here: Option<&Object>,
    is_changed_here: bool,
) -> Option<(&'static str, Option<&'static str>)> {
    let Some(here) = here else { return Some(("written", None)) };
    match (&old.secrets, &here.secrets) {
        _ if old.whole == here.whole => None,
        (Secrets::Keys(theirs), Secrets::Keys(ours)) => {
            let [theirs, ours] = [theirs, ours].map(BTreeSet::from_iter);
            let skipped = here.shown["skipped_until"].as_u64();
            let has_room = skipped.is_some()
                && old.shown["latest_version"].as_u64() <= skipped
                && !theirs.is_disjoint(&ours);

            let old_has_more = !theirs.is_subset(&ours);
            let here_has_more = !ours.is_subset(&theirs);
            Some(match (old_has_more, here_has_more) {
                (true, true) if is_changed_here && !has_room => {
                    ("other keys under the same name or version", Some(TWO_KEYS))
                }
                (true, true) if theirs.is_disjoint(&ours) => {
                    ("replaced", Some("delete it here unless it is in use, and list again"))
                }
                (true, _) => ("rotated", None),
                (false, _) if old.shown["revoked"] == true && here.shown["revoked"] == false => {
                    ("revoked", Some(REPEAT))
                }
                (false, _) => ("other settings, or fewer versions", Some(REPEAT)),
            })
        }
        _ if old.rotated_password != here.rotated_password => {
            Some(("password rotated: the one here may not work", Some("set or rotate its password again")))
        }
        (Secrets::None, _) => (old.shown != here.shown).then_some(("changed", None)),
        _ if old.shown != here.shown => Some(("changed, perhaps its password too", None)),
        _ if is_key(old) => Some(("rotated: what it has signed since may not verify here", Some(REPEAT))),
        _ => Some(("password or state changed", Some("set or rotate its password again"))),
    }
}
