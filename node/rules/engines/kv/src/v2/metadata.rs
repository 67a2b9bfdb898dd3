//! `metadata/` and `detailed-metadata/`: a secret's settings, its deletion as a whole, and lists.

use std::collections::BTreeMap;

use conclave_api::kv::{SecretMetadata, SecretMetadataRequest};
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::crypto::Kind;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::listing::{Listing, Names, keys_reply};
use conclave_kernel::mount::KvConfig;
use conclave_kernel::paging::Page;
use conclave_kernel::trash::Deletion;
use conclave_kernel::{
    Context, Error, ErrorCode, Mount, MountTable, Operation, Plan, Reply, Request, fields,
};
use conclave_proto::log::Txn;
use conclave_schema::list::{KeysWithInfo, Scanned};
use conclave_schema::{Payload, Request};
use serde::ser::{SerializeMap, Serializer};

use super::config::expiry_warning;
use super::meta::{Meta, MetaJson};
use super::metadata_fields::Changes;
use super::replicas::Link;
use super::{Slot, event, key_labels, whole};
use crate::{nothing_listed, prefix_to_list, text_reply, trashed};

#[derive(Request)]
pub(super) struct ListQuery {
    /// Whether to leave out secrets whose current version is deleted.
    exclude_deleted: bool,
}

/// The metadata with the other ends of the secret's replication, as paths by region. A path is `null` if its
/// mount is gone.
#[derive(serde::Serialize)]
struct WithReplicas<'a> {
    #[serde(flatten)]
    meta: MetaJson<'a>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    replicas: BTreeMap<String, Option<String>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    replica_of: BTreeMap<String, Option<String>>,
}

pub(super) fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<SecretMetadata>, Error> {
    let path = &super::path_to_read(request)?;
    let slot = Slot::load(ctx, mount, path)?;
    let meta = slot.meta.as_ref().ok_or(Error::NotFound)?;

    let mut replicas = BTreeMap::new();
    let mut replica_of = BTreeMap::new();
    if meta.links().next().is_some() {
        let table = MountTable::load(ctx.view, ctx.barrier)?;
        let region_and_path = |link: &Link| {
            (link.region.clone(), link.mount(&table).map(|mount| [mount.path(), path.as_str()].concat()))
        };
        replicas = meta.replicas.iter().map(region_and_path).collect();
        replica_of = meta.primary.as_deref().map(region_and_path).into_iter().collect();
    }

    let mut reply =
        text_reply(JsonText::of(&WithReplicas { meta: MetaJson(meta), replicas, replica_of }), 200);
    reply.warnings = fields::query_warnings(request.query, &[SecretMetadataRequest::FIELDS]);
    Ok(reply)
}

/// `POST`: sets the given fields, and creates the secret's metadata if there is none.
pub(super) fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, SecretMetadataRequest<'static>>,
) -> Result<Plan, Error> {
    let path = &super::path_to_change(request)?;
    let changes = Changes::from_write(payload)?;
    if changes.is_empty() {
        return Ok(Reply::no_content().into());
    }
    let slot = Slot::load(ctx, mount, path)?;
    change(ctx, slot, &changes, Changes::set)
}

/// `PATCH`: applies a merge patch, so custom metadata is changed key by key, and `null` removes a key or all
/// of them.
pub(super) fn patch(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, SecretMetadataRequest<'static>>,
) -> Result<Plan, Error> {
    let path = &super::path_to_change(request)?;
    let changes = Changes::from_patch(payload)?;
    let slot = Slot::load(ctx, mount, path)?;
    let meta = slot.meta.as_ref().ok_or(Error::NotFound)?;
    let versions = (meta.current(), meta.oldest_version);
    if changes.is_empty() {
        return Ok(Reply::no_content().into());
    }

    let mut plan = change(ctx, slot, &changes, Changes::merge)?;
    event::announce_patch(ctx, &mut plan.txn, mount, ("metadata", path), versions)?;
    Ok(plan)
}

/// Plans a change of the secret's settings. `apply` either replaces or merges the custom metadata.
fn change(
    ctx: &mut Context<'_>,
    mut slot: Slot<'_>,
    changes: &Changes,
    apply: impl Fn(&Changes, &mut Meta) -> Result<(), Error>,
) -> Result<Plan, Error> {
    let config = slot.mount.kv_config();
    check_metadata_cas(slot.meta.as_ref(), config, changes.metadata_cas)?;

    let earlier = slot.meta.take();
    let mut meta = earlier.clone().unwrap_or_else(|| Meta::new(ctx.now_ms));
    apply(changes, &mut meta)?;
    key_labels::check_environments(ctx, (slot.mount, slot.path), earlier.as_ref(), &meta)?;
    // Settings that lose versions sooner count as a deletion, so protection against deletion applies.
    if earlier.as_ref().is_some_and(|earlier| meta.keeps_less(config, (earlier, config))) {
        slot.mount.check_deletable(slot.path.as_str())?;
    }

    meta.metadata_version += 1;
    meta.updated_ms = ctx.now_ms;
    let mut txn = slot.txn(ctx)?;
    slot.put_meta(ctx, &mut txn, &meta)?;

    let mut reply = Reply::no_content();
    reply.warnings = overruled_warnings(changes, config);
    reply.show_warnings();

    // The following warnings are added after `show_warnings`, so they alone do not change the status from 204.
    let earlier = earlier.unwrap_or_else(|| Meta::new(ctx.now_ms));
    reply.warnings.extend(pruning_warning(&earlier, &meta, config));
    reply.warnings.extend(expiry_warning((&earlier, config), (&meta, config)));
    Ok(Plan { txn, reply })
}

/// Returns a warning if the limit of versions is lowered so far that the next write prunes versions.
fn pruning_warning(earlier: &Meta, meta: &Meta, config: &KvConfig) -> Option<String> {
    let limit = meta.versions_to_keep(config);
    let has_surplus = meta.stored_versions().any(|number| number + u64::from(limit) <= meta.current_version);
    (has_surplus && limit < earlier.versions_to_keep(config)).then(|| {
        format!(
            "The next write permanently removes the versions before the newest {limit}. To keep them, raise \
             max_versions before that write"
        )
    })
}

fn check_metadata_cas(meta: Option<&Meta>, config: &KvConfig, cas: Option<i64>) -> Result<(), Error> {
    let required = config.metadata_cas_required || meta.is_some_and(|meta| meta.metadata_cas_required);
    match (cas, meta) {
        (None, _) if required => Err(Error::coded(
            ErrorCode::CasRequired,
            "metadata check-and-set parameter required for this call",
        )),
        (None, _) | (Some(0), None) => Ok(()),
        (Some(_), None) => Err(Error::invalid("metadata_cas must be 0 when creating new metadata")),
        (Some(cas), Some(meta)) if u64::try_from(cas) == Ok(meta.metadata_version) => Ok(()),
        (Some(_), Some(_)) => Err(Error::coded(
            ErrorCode::CasMismatch,
            "metadata check-and-set parameter does not match the current version",
        )),
    }
}

/// Returns a warning for each check-and-set setting that the request turns off although the mount requires
/// it.
fn overruled_warnings(changes: &Changes, config: &KvConfig) -> Vec<String> {
    let settings = [
        ("cas_required", changes.cas_required, config.cas_required),
        ("metadata_cas_required", changes.metadata_cas_required, config.metadata_cas_required),
    ];

    let mut warnings = Vec::new();
    for (name, requested, is_required_by_mount) in settings {
        if requested == Some(false) && is_required_by_mount {
            warnings.push(format!(
                "\"{name}\" set to false, but is mandated by backend config. This value will be ignored."
            ));
        }
    }
    warnings
}

/// Deletes the secret with all its versions, and moves it to the trash if the deletion allows that.
pub(super) fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let path = &super::path_to_change(request)?;
    let mut txn = Txn::default();
    if !whole::remove(ctx, &mut txn, mount, path)? {
        return Ok(Reply::no_content().into());
    }

    let load = |ctx: &Context<'_>| whole::export(ctx, mount, path)?.ok_or(Error::NotFound);
    let deletion = Deletion::of(request.query, request.requester)?;
    if deletion.skips_trash {
        super::destroyed::note_purge_at(ctx, &mut txn, (mount, path))?;
    }
    let reply = trashed::keep_as(ctx, &mut txn, (mount, path), deletion, load)?;
    Ok(Plan { txn, reply })
}

/// Lists or scans the names of secrets.
pub(super) fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply, Error> {
    let names = find_names(ctx, mount, request, false)?;
    if names.is_empty() {
        return nothing_listed(request.operation == Operation::Scan);
    }
    Ok(Reply { warnings: list_warnings(request), ..keys_reply(&names) })
}

/// Lists the secrets of one folder with their metadata.
pub(super) fn list_detailed(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<KeysWithInfo<SecretMetadata>>, Error> {
    detailed_reply(request, &find_names(ctx, mount, request, true)?)
}

/// Lists all secrets below a folder with their metadata.
pub(super) fn scan_detailed(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<Scanned<KeysWithInfo<SecretMetadata>>>, Error> {
    detailed_reply(request, &find_names(ctx, mount, request, true)?)
}

/// Returns one page of the names that a list or a scan asks for. With `with_metadata`, each secret's name
/// comes with the payload of its metadata record.
fn find_names(
    ctx: &Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    with_metadata: bool,
) -> Result<Names, Error> {
    let path = request.param("path");
    let scan = request.operation == Operation::Scan;
    let excludes_deleted = ListQuery::parse(&request.query.fields())?.exclude_deleted;
    let Page { after, limit } = Page::of(request.query)?;

    // If deleted secrets are filtered out, the limit can only be applied afterwards.
    let listing_limit = if excludes_deleted { None } else { limit };
    let list_records = |kind| {
        let listing = Listing {
            kind,
            root: &[mount.uuid()],
            prefix: prefix_to_list(path)?,
            page: Page { after: after.clone(), limit: listing_limit },
            with_payloads: with_metadata || excludes_deleted,
        };
        if scan { listing.descendants(ctx) } else { listing.children(ctx) }
    };
    let mut names = list_records(Kind::KvMeta)?;

    // Secrets that are not converted yet exist only as KV v1 records.
    if mount.is_upgrading() {
        let meta = Meta::for_upgraded_secret(mount.upgraded_ms()).to_payload();
        for (name, payload) in list_records(Kind::KvV1)? {
            names.entry(name).or_insert_with(|| payload.map(|_| meta.clone()));
        }
    }

    if excludes_deleted {
        let is_deleted = |meta: Meta| meta.readable_version(ctx.now_ms).is_none();
        names.retain(|_, payload| {
            !payload.as_ref().is_some_and(|meta| Meta::from_payload(meta).is_ok_and(is_deleted))
        });
    }
    while limit.is_some_and(|limit| names.len() > limit) {
        names.pop_last();
    }
    Ok(names)
}

fn list_warnings(request: &Request<'_>) -> Vec<String> {
    fields::query_warnings(request.query, &[PAGE, ListQuery::FIELDS, SecretMetadataRequest::FIELDS])
}

/// Writes the response of `detailed-metadata/`. A list and a scan differ only if they find nothing.
fn detailed_reply<T>(request: &Request<'_>, names: &Names) -> Result<Reply<T>, Error> {
    if names.is_empty() {
        return nothing_listed(request.operation == Operation::Scan);
    }

    let mut metas = BTreeMap::new();
    for (name, payload) in names {
        if let Some(payload) = payload {
            metas.insert(name.as_str(), Meta::from_payload(payload)?);
        }
    }

    let mut text = JsonText::with_capacity(names.len() * 512);
    text.push(b"{\"key_info\":");
    text.push_json(&KeyInfoJson(&metas));
    text.push(b",\"keys\":");
    text.push_json(&names.keys().collect::<Vec<_>>());
    text.push(b"}");
    Ok(Reply { warnings: list_warnings(request), ..text_reply(text, 200) })
}

/// The field `key_info` of a detailed list.
struct KeyInfoJson<'a>(&'a BTreeMap<&'a str, Meta>);

impl serde::Serialize for KeyInfoJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut json = serializer.serialize_map(Some(self.0.len()))?;
        for (name, meta) in self.0 {
            json.serialize_entry(name, &MetaJson(meta))?;
        }
        json.end()
    }
}
