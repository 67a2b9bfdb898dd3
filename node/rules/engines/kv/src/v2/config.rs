//! `config`: the settings of a mount. They are stored in the mount table, so that using them costs no extra
//! read.

use conclave_api::kv::{KvSettings, KvSettingsRequest};
use conclave_kernel::crypto::Kind;
use conclave_kernel::mount::KvConfig;
use conclave_kernel::scan::any_below;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply, Request, fields};
use conclave_proto::duration;
use conclave_schema::Payload;

use super::{Meta, event, metadata_fields};

pub(super) fn read(
    _: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<KvSettings>, Error> {
    let config = mount.kv_config();
    let settings = KvSettings {
        cas_required: config.cas_required,
        delete_version_after: duration::format_s(config.delete_version_after_s),
        max_versions: config.max_versions,
        metadata_cas_required: config.metadata_cas_required,
    };
    let warnings = fields::query_warnings(request.query, &[KvSettingsRequest::FIELDS]);
    Ok(Reply { warnings, ..Reply::of(&settings) })
}

pub(super) fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, KvSettingsRequest>,
) -> Result<Plan, Error> {
    let request = payload.parse()?;
    let mut config = *mount.kv_config();
    config.max_versions = metadata_fields::max_versions(&request)?.unwrap_or(config.max_versions);
    config.cas_required = request.cas_required.unwrap_or(config.cas_required);
    config.metadata_cas_required = request.metadata_cas_required.unwrap_or(config.metadata_cas_required);
    if let Some(seconds) = request.delete_version_after.get()? {
        // All negative durations mean the same: never delete automatically, whatever a secret's own setting
        // is.
        config.delete_version_after_s = seconds.max(-1);
    }
    if config == *mount.kv_config() {
        return Ok(Reply::no_content().into());
    }

    // Settings that lose versions sooner count as a deletion, so protection against deletion and approval apply.
    let earlier = mount.kv_config();
    let secret_without_settings = &Meta::new(0);
    // A negative duration on the mount turns off the `delete_version_after` of all its secrets. Their own durations
    // apply again once the mount's is no longer negative.
    let lifts_override = earlier.delete_version_after_s < 0 && config.delete_version_after_s >= 0;
    if lifts_override || secret_without_settings.keeps_less(&config, (secret_without_settings, earlier)) {
        for path in &mount.record.protected {
            mount.check_deletable(path)?;
        }
        mount.check_no_approval(None, "the mount keeps fewer versions, or deletes them sooner")?;
    }

    let mut warnings = Vec::from_iter(expiry_warning(
        (secret_without_settings, earlier),
        (secret_without_settings, &config),
    ));
    let limit = secret_without_settings.versions_to_keep(&config);
    if limit < secret_without_settings.versions_to_keep(earlier)
        && any_below(ctx.view, &ctx.barrier.key(Kind::KvMeta, [mount.uuid()]))?
    {
        warnings.push(format!(
            "The next write of a secret permanently removes its versions before the newest {limit}. To keep them, \
             raise max_versions of the mount or of the secret before that write"
        ));
    }

    let mut table = MountTable::load(ctx.view, ctx.barrier)?;
    table.change(mount.uuid(), |mount| mount.set_kv_config(config))?;
    let mut txn = table.into_txn(ctx)?;
    event::announce_config(ctx, &mut txn, mount)?;
    Ok(Plan { txn, reply: Reply { warnings, ..Reply::no_content() } })
}

/// Returns a warning if a change of settings turns on automatic deletion, which is easily mistaken for a
/// cleanup of old versions.
pub(super) fn expiry_warning(before: (&Meta, &KvConfig), after: (&Meta, &KvConfig)) -> Option<String> {
    let expires = |(meta, config): (&Meta, &KvConfig)| meta.automatic_deletion_ms(0, config).is_some();
    (expires(after) && !expires(before)).then(|| {
        "delete_version_after deletes each version written from now on, even while it is the current one. To limit \
         only the history, set it to 0s and use max_versions"
            .to_owned()
    })
}
