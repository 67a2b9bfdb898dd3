//! The metadata record of one secret: its settings, and the state of each version that is still known.
//!
//! Version numbers are consecutive, so the record stores only two packed lists of time offsets and the
//! numbers of the few destroyed versions: about seven bytes per version. The record never holds a value.
//!
//! The fields from tag 16 on serve optional features: the clouds' APIs, references, replicas and the authors of single
//! values. A secret that uses none of these leaves them empty, and they are then not encoded.

use std::collections::BTreeMap;
use std::fmt;

use conclave_kernel::mount::KvConfig;
use conclave_kernel::time::time_text;
use conclave_kernel::{Error, ErrorCode};
use conclave_proto::duration;
use conclave_schema::Choice as _;
use prost::Message;
use serde::ser::{Serialize, SerializeMap, SerializeStruct, Serializer};
use zeroize::Zeroizing;

use super::VERSIONS_DEFAULT;
use super::authors::{Author, Authors};
use super::details::{Details, Form, KeptVersion};
use super::referrers::Run;
use super::replacing::Writing;
use super::replicas::Link;
use super::value::Shape;

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Meta {
    #[prost(uint64, tag = "1")]
    pub(crate) created_ms: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) updated_ms: u64,
    /// Number of the newest version, or 0 if none has been written. Reads return this version unless another
    /// is pinned.
    #[prost(uint64, tag = "3")]
    pub(crate) current_version: u64,
    /// The oldest version as Vault reports it: 0 until versions have been pruned, then the oldest that is
    /// left.
    #[prost(uint64, tag = "4")]
    pub(crate) oldest_version: u64,
    /// Counts the changes of the settings. `metadata_cas` is compared with this number.
    #[prost(uint64, tag = "5")]
    pub(crate) metadata_version: u64,
    #[prost(uint32, tag = "6")]
    pub(crate) max_versions: u32,
    #[prost(bool, tag = "7")]
    pub(crate) cas_required: bool,
    #[prost(bool, tag = "8")]
    pub(crate) metadata_cas_required: bool,
    #[prost(int64, tag = "9")]
    pub(crate) delete_version_after_s: i64,
    #[prost(btree_map = "string, string", tag = "10")]
    pub(crate) custom_metadata: BTreeMap<String, String>,
    /// Creation time of each consecutive version, in milliseconds since the secret was created. The last item
    /// belongs to `current_version`.
    #[prost(uint64, repeated, tag = "11")]
    version_created_after_ms: Vec<u64>,
    /// Deletion time of each consecutive version: 0 if it has none, else 1 + the milliseconds from its
    /// creation to its deletion.
    #[prost(uint64, repeated, tag = "12")]
    version_deleted_after_ms: Vec<u64>,
    /// Numbers of the destroyed versions, in ascending order.
    #[prost(uint64, repeated, tag = "13")]
    destroyed_versions: Vec<u64>,
    /// The encoded [`Authors`]. They stay encoded because reads of data do not need them. Earlier releases
    /// drop the field.
    #[prost(bytes = "vec", tag = "14")]
    authors: Vec<u8>,
    /// The paths that the secret was moved from, each with its mount, the newest last. The audit log has the
    /// secret's earlier readers under these paths.
    #[prost(string, repeated, tag = "15")]
    pub(crate) former_paths: Vec<String>,
    /// The version that reads return, or 0 if that is the newest. AWS's clients pin a version when they stage
    /// a new one or roll back.
    #[prost(uint64, tag = "16")]
    pinned_version: u64,
    /// The version that was current before, or 0 for none. `None` means the version before the newest.
    #[prost(uint64, optional, tag = "17")]
    previous_version: Option<u64>,
    /// The encoded [`Details`].
    #[prost(bytes = "vec", tag = "18")]
    details: Vec<u8>,
    /// When the secret was scheduled for deletion, or 0 if it is not scheduled. All its versions count as
    /// deleted from this time on.
    #[prost(uint64, tag = "19")]
    pub(crate) deleted_ms: u64,
    /// When the scheduled deletion becomes final.
    #[prost(uint64, tag = "20")]
    pub(crate) purge_ms: u64,
    /// When the secret expires and is removed, or 0 for never. The secret stays readable until then.
    #[prost(uint64, tag = "21")]
    pub(crate) expires_ms: u64,
    /// The secret's resource policy in IAM's language. Empty if it has none.
    #[prost(string, tag = "22")]
    pub(crate) resource_policy: String,
    /// The versions that a label has kept from being pruned, in ascending order. All are older than the
    /// consecutive versions.
    #[prost(message, repeated, tag = "23")]
    kept_versions: Vec<KeptVersion>,
    /// The number of versions that this secret keeps instead of [`VERSIONS_DEFAULT`], or 0 to use that
    /// default.
    #[prost(uint32, tag = "24")]
    pub(crate) versions_default: u32,
    /// The principals that the names in the resource policy stood for when the policy was written. Since
    /// format 8.
    #[prost(btree_map = "string, uint32", tag = "25")]
    pub(crate) principal_bindings: BTreeMap<String, u32>,
    /// The actor who last scheduled the secret's deletion. Earlier releases drop the field.
    #[prost(string, tag = "26")]
    pub(crate) deleted_by: String,
    /// The versions that have references. Since format 8.
    #[prost(message, repeated, tag = "27")]
    pub(crate) references: Vec<Run>,
    /// The link to the primary, if this secret is a replica. While it has this link, a replica changes only to follow
    /// its primary.
    #[prost(message, optional, boxed, tag = "30")]
    pub(crate) primary: Option<Box<Link>>,
    #[prost(message, repeated, tag = "31")]
    pub(crate) replicas: Vec<Link>,
    /// The encoded authors of single values: see [`super::value_authors`]. Since format 10.
    #[prost(bytes = "vec", tag = "40")]
    pub(super) value_authors: Vec<u8>,
    /// The names of the labels in `custom_metadata` that are shown apart: see [`super::key_labels`]. Release 0.6.0
    /// drops the field, and so lists these labels again.
    #[prost(string, repeated, tag = "41")]
    pub(crate) unlisted_labels: Vec<String>,
    /// How the newest version was written. Release 0.6.0 drops the field, which errs on the side of caution.
    #[prost(enumeration = "Writing", tag = "42")]
    pub(crate) writing: i32,
    /// The guarded keys that stored versions have. Since format 11.
    #[prost(message, repeated, tag = "47")]
    pub(crate) guards: Vec<super::guards::Guard>,
}

/// The metadata of one version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) number: u64,
    pub(crate) created_ms: u64,
    pub(crate) deletion_ms: Option<u64>,
    pub(crate) destroyed: bool,
}

impl Version {
    pub(crate) fn is_deleted(&self, now_ms: u64) -> bool {
        self.deletion_ms.is_some_and(|deletion_ms| deletion_ms <= now_ms)
    }

    pub(crate) fn is_readable(&self, now_ms: u64) -> bool {
        !self.destroyed && !self.is_deleted(now_ms)
    }

    fn deletion_text(&self) -> String {
        self.deletion_ms.map(time_text).unwrap_or_default()
    }
}

impl Meta {
    /// The number of a secret's first version.
    pub(crate) const FIRST: u64 = 1;

    /// Returns the metadata of a secret that was written before its mount was upgraded from KV v1. Its value
    /// becomes version 1.
    pub(crate) fn for_upgraded_secret(upgraded_ms: u64) -> Self {
        let mut meta = Self::new(upgraded_ms);
        meta.push_version(upgraded_ms, None);
        meta.update_oldest_version();
        meta
    }

    pub(crate) fn new(now_ms: u64) -> Self {
        Self { created_ms: now_ms, updated_ms: now_ms, ..Self::default() }
    }

    /// Builds the metadata of an imported secret. `versions` must be oldest first and without a gap.
    pub(crate) fn from_history(created_ms: u64, updated_ms: u64, versions: &[Version]) -> Self {
        let first = versions.first();
        let mut meta = Self::new(first.map_or(created_ms, |first| created_ms.min(first.created_ms)));
        meta.current_version = first.map_or(0, |first| first.number - 1);
        for version in versions {
            meta.push_version(version.created_ms, version.deletion_ms);
            if version.destroyed {
                meta.destroy(version.number);
            }
        }

        if meta.first_version() > 1 {
            meta.update_oldest_version();
        }
        meta.updated_ms = updated_ms;
        meta
    }

    pub(crate) fn from_payload(payload: &[u8]) -> Result<Self, Error> {
        let meta =
            Self::decode(payload).map_err(|_| Error::Corrupt("a metadata record is malformed".to_owned()))?;

        // The other methods index both lists alike, and subtract their length from the newest version's
        // number.
        let count = meta.version_created_after_ms.len();
        let is_consistent = count == meta.version_deleted_after_ms.len()
            && u64::try_from(count).is_ok_and(|count| count <= meta.current_version);
        if is_consistent {
            Ok(meta)
        } else {
            Err(Error::Corrupt("a metadata record contradicts itself".to_owned()))
        }
    }

    pub(crate) fn to_payload(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(self.encode_to_vec())
    }

    /// Returns the number of the oldest consecutive version, or `current_version + 1` if there is none.
    fn first_version(&self) -> u64 {
        self.current_version + 1 - self.version_created_after_ms.len() as u64
    }

    /// Returns the position of a version in the two packed lists, if it is one of the consecutive versions.
    fn index_of(&self, number: u64) -> Option<usize> {
        let index = usize::try_from(number.checked_sub(self.first_version())?).ok()?;
        (index < self.version_created_after_ms.len()).then_some(index)
    }

    /// Returns the number of the version that reads return: the pinned version, or else the newest.
    pub(crate) fn current(&self) -> u64 {
        if self.pinned_version == 0 { self.current_version } else { self.pinned_version }
    }

    /// Returns the number of the version that was current before, or 0 if there is none.
    pub(crate) fn previous(&self) -> u64 {
        self.previous_version.unwrap_or(self.current_version.saturating_sub(1))
    }

    /// Sets the versions that have the labels `AWSCURRENT` and `AWSPREVIOUS`. A `previous` of 0 means none.
    pub(crate) fn set_stages(&mut self, current: u64, previous: u64) {
        self.pinned_version = if current == self.current_version { 0 } else { current };
        self.previous_version = Some(previous);
    }

    pub(crate) fn details(&self) -> Result<Details, Error> {
        Details::decode(self.details.as_slice())
            .map_err(|_| Error::Corrupt("a metadata record is malformed".to_owned()))
    }

    pub(crate) fn set_details(&mut self, details: &Details) {
        self.details = details.encode_to_vec();
    }

    /// Whether a cloud's API has created or changed the secret. Only then does the form of its values matter
    /// to any client.
    pub(crate) fn is_used_by_clouds(&self) -> bool {
        !self.details.is_empty() || self.versions_default != 0 || !self.replicas.is_empty()
    }

    /// Returns when the secret will be permanently removed, by a scheduled deletion or by its expiry.
    pub(crate) fn removal_ms(&self) -> Option<u64> {
        [self.purge_ms, self.expires_ms].into_iter().filter(|time_ms| *time_ms != 0).min()
    }

    /// Refuses to change a secret that is scheduled for deletion.
    pub(crate) fn check_not_deleted(&self) -> Result<(), Error> {
        if self.deleted_ms == 0 {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "the secret is scheduled for deletion at {}: restore it with 'conclave kv undelete', or delete it now \
             with 'conclave kv metadata delete'",
            time_text(self.purge_ms / 1_000 * 1_000)
        )))
    }

    /// Returns a version as readers see it. While the secret is scheduled for deletion, each version counts
    /// as deleted.
    pub(crate) fn version(&self, number: u64) -> Option<Version> {
        let mut version = self.own_version(number)?;
        if self.deleted_ms != 0 && !version.is_deleted(self.deleted_ms) {
            version.deletion_ms = Some(self.deleted_ms);
        }
        Some(version)
    }

    /// Returns a version with its own deletion time, ignoring a scheduled deletion of the whole secret.
    pub(crate) fn own_version(&self, number: u64) -> Option<Version> {
        let destroyed = self.destroyed_versions.binary_search(&number).is_ok();
        let Some(index) = self.index_of(number) else {
            // A version before the consecutive ones exists only if a label has kept it from being pruned.
            let kept = self.kept_versions.iter().find(|kept| kept.number == number)?;
            return Some(Version {
                number,
                created_ms: kept.created_ms,
                deletion_ms: kept.deletion_ms,
                destroyed,
            });
        };

        let created_ms = self.created_ms.saturating_add(self.version_created_after_ms[index]);
        let deletion_ms = self.version_deleted_after_ms[index]
            .checked_sub(1)
            .map(|after_ms| created_ms.saturating_add(after_ms));
        Some(Version { number, created_ms, deletion_ms, destroyed })
    }

    /// Returns the numbers of all known versions, oldest first.
    pub(crate) fn numbers(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.kept_versions.iter().map(|kept| kept.number).chain(self.first_version()..=self.current_version)
    }

    /// Returns all known versions as readers see them, oldest first.
    pub(crate) fn versions(&self) -> impl Iterator<Item = Version> {
        self.numbers().filter_map(|number| self.version(number))
    }

    /// Adds the next version, makes it the current one, and returns its number.
    pub(crate) fn push_version(&mut self, now_ms: u64, deletion_ms: Option<u64>) -> u64 {
        // A pinned version stops being current, and becomes the previous one.
        self.previous_version = Some(std::mem::take(&mut self.pinned_version)).filter(|pinned| *pinned != 0);
        self.current_version += 1;
        self.set_writing(Writing::Unknown);
        self.updated_ms = now_ms;

        self.version_created_after_ms.push(now_ms.saturating_sub(self.created_ms));
        self.version_deleted_after_ms.push(0);
        self.set_deletion(self.current_version, deletion_ms);
        self.current_version
    }

    pub(super) fn authors(&self) -> Authors {
        Authors::decode(self.authors.as_slice()).unwrap_or_default()
    }

    /// Records the author of a version. `number` must be greater than that of every version that has an
    /// author.
    pub(crate) fn set_author(&mut self, number: u64, author: &Author) {
        if !author.actor.is_empty() {
            let mut authors = self.authors();
            authors.push(number, author, self.first_version());
            self.authors = authors.encode_to_vec();
        }
    }

    /// Sets `oldest_version`, which otherwise stays 0. Secrets that were upgraded from KV v1 have it set from
    /// the start.
    fn update_oldest_version(&mut self) {
        self.oldest_version = self.first_version();
    }

    /// Sets or clears the deletion time of a version. Does nothing if there is no such version.
    pub(crate) fn set_deletion(&mut self, number: u64, deletion_ms: Option<u64>) {
        if let Some(kept) = self.kept_versions.iter_mut().find(|kept| kept.number == number) {
            kept.deletion_ms = deletion_ms;
        }

        let (Some(version), Some(index)) = (self.version(number), self.index_of(number)) else { return };
        self.version_deleted_after_ms[index] = deletion_ms
            .map_or(0, |deletion_ms| deletion_ms.saturating_sub(version.created_ms).saturating_add(1));
    }

    /// Marks a version as destroyed, if it exists. The caller must delete the version's record.
    pub(crate) fn destroy(&mut self, number: u64) {
        if self.version(number).is_some()
            && let Err(position) = self.destroyed_versions.binary_search(&number)
        {
            self.destroyed_versions.insert(position, number);
        }
    }

    /// Drops all versions except the newest `keep` and those with a label. `AWSPREVIOUS` counts as a label only if
    /// `keep` is more than 1. Returns the numbers of the dropped versions that still have data, which the caller must
    /// delete.
    pub(crate) fn prune(&mut self, keep: u32) -> Vec<u64> {
        let surplus =
            self.version_created_after_ms.len().saturating_sub(usize::try_from(keep).unwrap_or(usize::MAX));
        if surplus == 0 {
            return Vec::new();
        }

        // Older versions that have a label move from the packed lists to `kept_versions`.
        let mut details = self.details().unwrap_or_default();
        let has_label = |version: &Version| {
            version.number == self.current()
                || (version.number == self.previous() && keep > 1)
                || details.labels.values().any(|labelled| *labelled == version.number)
        };
        let old = self.numbers().take(self.kept_versions.len() + surplus);
        let (kept, dropped): (Vec<_>, Vec<_>) =
            old.filter_map(|number| self.own_version(number)).partition(has_label);

        let to_kept_version =
            |Version { number, created_ms, deletion_ms, .. }| KeptVersion { number, created_ms, deletion_ms };
        self.kept_versions = kept.into_iter().map(to_kept_version).collect();
        self.version_created_after_ms.drain(..surplus);
        self.version_deleted_after_ms.drain(..surplus);

        // Forget everything else that is stored about the dropped versions.
        let stays = |number: &u64| dropped.binary_search_by_key(number, |version| version.number).is_err();
        self.destroyed_versions.retain(stays);
        details.versions.retain(|number, _| stays(number));
        self.set_details(&details);
        self.prune_references();
        self.update_oldest_version();

        dropped.iter().filter(|version| !version.destroyed).map(|version| version.number).collect()
    }

    /// Returns the number of versions to keep: the secret's setting, else the mount's, else the default.
    pub(crate) fn versions_to_keep(&self, config: &KvConfig) -> u32 {
        [self.max_versions, config.max_versions, self.versions_default]
            .into_iter()
            .find(|&versions| versions > 0)
            .unwrap_or(VERSIONS_DEFAULT)
    }

    /// Returns when a version that is created or undeleted now is deleted automatically, if ever. The shorter
    /// of the secret's and the mount's durations applies. A negative duration on the mount disables automatic
    /// deletion.
    pub(crate) fn automatic_deletion_ms(&self, now_ms: u64, config: &KvConfig) -> Option<u64> {
        let after_s = match (self.delete_version_after_s, config.delete_version_after_s) {
            (_, mount_s) if mount_s < 0 => return None,
            (0, 0) => return None,
            (own_s, 0) => own_s,
            (0, mount_s) => mount_s,
            (own_s, mount_s) => own_s.min(mount_s),
        };
        Some(now_ms.saturating_add(u64::try_from(after_s).ok()?.saturating_mul(1_000)))
    }

    /// Whether versions would be pruned or deleted sooner than with the `earlier` settings.
    pub(crate) fn keeps_less(
        &self,
        config: &KvConfig,
        (earlier, earlier_config): (&Self, &KvConfig),
    ) -> bool {
        let lasts_ms = |meta: &Self, config| meta.automatic_deletion_ms(0, config).unwrap_or(u64::MAX);
        self.versions_to_keep(config) < earlier.versions_to_keep(earlier_config)
            || lasts_ms(self, config) < lasts_ms(earlier, earlier_config)
    }

    /// Checks a check-and-set parameter against the current version. A new secret has version 0.
    pub(crate) fn check_cas(current_version: u64, required: bool, cas: Option<i64>) -> Result<(), Error> {
        match cas {
            Some(cas) if u64::try_from(cas) == Ok(current_version) => Ok(()),
            Some(_) => Err(Error::coded(
                ErrorCode::CasMismatch,
                "check-and-set parameter did not match the current version",
            )),
            None if required => {
                Err(Error::coded(ErrorCode::CasRequired, "check-and-set parameter required for this call"))
            }
            None => Ok(()),
        }
    }

    /// Returns the custom metadata, or `None` if it is empty, because Vault then sends `null`.
    fn custom_metadata_shown(&self) -> Option<&BTreeMap<String, String>> {
        Some(&self.custom_metadata).filter(|custom_metadata| !custom_metadata.is_empty())
    }
}

impl fmt::Debug for Meta {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Meta({} versions)", self.version_created_after_ms.len())
    }
}

/// The `metadata` of one version in the responses to reads and writes of data.
///
/// Serializes as a [`conclave_api::kv::SecretVersion`], without copying.
pub(crate) struct VersionJson<'a> {
    pub(crate) meta: &'a Meta,
    pub(crate) version: Version,
}

impl Serialize for VersionJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut json = serializer.serialize_struct("VersionJson", 5)?;
        json.serialize_field("created_time", &time_text(self.version.created_ms))?;
        json.serialize_field("custom_metadata", &self.meta.custom_metadata_shown())?;
        json.serialize_field("deletion_time", &self.version.deletion_text())?;
        json.serialize_field("destroyed", &self.version.destroyed)?;
        if self.meta.has_references(self.version.number) {
            json.serialize_field("references", &true)?;
        }
        json.serialize_field("version", &self.version.number)?;
        json.end()
    }
}

/// The whole metadata of one secret as `metadata/` returns it. Serializes as a
/// [`conclave_api::kv::SecretMetadata`].
pub(crate) struct MetaJson<'a>(pub(super) &'a Meta);

impl Serialize for MetaJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let meta = self.0;
        let mut json = serializer.serialize_struct("MetaJson", 11)?;
        json.serialize_field("cas_required", &meta.cas_required)?;
        json.serialize_field("created_time", &time_text(meta.created_ms))?;
        json.serialize_field("current_metadata_version", &meta.metadata_version)?;
        json.serialize_field("current_version", &meta.current())?;
        if meta.unlisted_labels.is_empty() {
            json.serialize_field("custom_metadata", &meta.custom_metadata_shown())?;
        } else {
            let listed = Some(meta.listed_metadata()).filter(|listed| !listed.is_empty());
            json.serialize_field("custom_metadata", &listed)?;
            json.serialize_field("kept_labels", &meta.unlisted_metadata())?;
        }
        json.serialize_field("delete_version_after", &duration::format_s(meta.delete_version_after_s))?;
        if !meta.resource_policy.is_empty() {
            json.serialize_field("has_resource_policy", &true)?;
            if super::resource_policy::only_allows(meta) {
                json.serialize_field("resource_policy_only_allows", &true)?;
            }
        }
        json.serialize_field("max_versions", &meta.max_versions)?;
        if let Some(removal_ms) = meta.removal_ms() {
            json.serialize_field("removal_time", &time_text(removal_ms))?;
        }
        if meta.deleted_ms != 0 {
            json.serialize_field("deleted_time", &time_text(meta.deleted_ms))?;
        }
        json.serialize_field("metadata_cas_required", &meta.metadata_cas_required)?;
        json.serialize_field("oldest_version", &meta.oldest_version)?;
        json.serialize_field("updated_time", &time_text(meta.updated_ms))?;
        json.serialize_field("versions", &VersionsJson(meta))?;
        json.end()
    }
}

/// The field `versions` of [`MetaJson`].
struct VersionsJson<'a>(&'a Meta);

impl Serialize for VersionsJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let meta = self.0;
        let authors = meta.authors();
        let details = if meta.is_used_by_clouds() { meta.details().ok() } else { None };

        let mut json = serializer.serialize_map(None)?;
        for version in meta.versions() {
            let state = VersionStateJson {
                meta,
                version,
                author: authors.get(version.number),
                details: details.as_ref(),
            };
            json.serialize_entry(&version.number.to_string(), &state)?;
        }
        json.end()
    }
}

/// One item of [`VersionsJson`].
struct VersionStateJson<'a> {
    meta: &'a Meta,
    version: Version,
    author: Option<&'a Author>,
    /// The secret's details, or `None` unless a cloud's API uses the secret.
    details: Option<&'a Details>,
}

impl Serialize for VersionStateJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { meta, version, author, details } = *self;
        let mut json = serializer.serialize_struct("VersionStateJson", 4)?;
        if let Some(author) = author {
            json.serialize_field("created_by", author)?;
        }
        json.serialize_field("created_time", &time_text(version.created_ms))?;
        json.serialize_field("deletion_time", &version.deletion_text())?;
        json.serialize_field("destroyed", &version.destroyed)?;
        if meta.has_references(version.number) {
            json.serialize_field("references", &true)?;
        }

        // The remaining fields appear only for secrets that a cloud's API uses.
        let Some(details) = details else { return json.end() };
        let stages: Vec<_> = meta
            .stages(details)
            .filter(|(_, number)| *number == version.number)
            .map(|(label, _)| label)
            .collect();
        if !stages.is_empty() {
            json.serialize_field("stages", &stages)?;
        }

        let Some(own) = details.versions.get(&version.number) else { return json.end() };
        if let Some(shape) = Shape::from_form(own.form(), own.is_binary) {
            json.serialize_field("form", shape.name())?;
        }
        if own.form() == Form::Base64 {
            json.serialize_field("encoding", "base64")?;
        }
        if let Some(content_type) = own.properties().content_type {
            json.serialize_field("content_type", &content_type)?;
        }
        json.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta_with(versions: u64) -> Meta {
        let mut meta = Meta::new(1_000);
        for number in 1..=versions {
            assert_eq!(meta.push_version(1_000 + number * 10, None), number);
        }
        meta
    }

    #[test]
    fn a_record_comes_back_whole() {
        let mut meta = meta_with(5);
        meta.set_deletion(2, Some(9_000));
        meta.destroy(4);
        meta.destroy(4);
        meta.custom_metadata.insert("owner".to_owned(), "team".to_owned());
        let back = Meta::from_payload(&meta.to_payload()).unwrap();
        assert_eq!(back, meta);
        assert_eq!(
            back.version(2),
            Some(Version { number: 2, created_ms: 1_020, deletion_ms: Some(9_000), destroyed: false })
        );
        assert_eq!(back.version(4).map(|version| version.destroyed), Some(true));
        assert_eq!((back.version(0), back.version(6)), (None, None));
    }

    #[test]
    fn a_thousand_versions_cost_some_kilobytes() {
        let mut meta = Meta::new(1_700_000_000_000);
        for number in 1..=1_000 {
            // One version an hour.
            meta.push_version(1_700_000_000_000 + number * 3_600_000, None);
        }
        let bytes = meta.to_payload().len();
        assert!(bytes < 8_000, "{bytes}");
    }

    #[test]
    fn pruning_forgets_the_oldest_and_names_those_with_data() {
        let mut meta = meta_with(5);
        meta.destroy(1);
        assert_eq!(meta.oldest_version, 0);
        assert_eq!(meta.prune(2), [2, 3]);
        assert_eq!(meta.oldest_version, 4);
        assert_eq!(meta.versions().map(|version| version.number).collect::<Vec<_>>(), [4, 5]);
        assert!(meta.prune(2).is_empty());
        assert!(meta.destroyed_versions.is_empty());
        assert_eq!(meta.push_version(2_000, None), 6);
    }

    #[test]
    fn malformed_records_are_refused() {
        assert!(Meta::from_payload(&[0xff]).is_err());
        let mut meta = meta_with(2);
        meta.version_deleted_after_ms.pop();
        assert!(Meta::from_payload(&meta.to_payload()).is_err());
        let mut meta = meta_with(2);
        meta.current_version = 1;
        assert!(Meta::from_payload(&meta.to_payload()).is_err());
    }
}
