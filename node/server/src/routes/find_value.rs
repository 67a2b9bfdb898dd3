//! `sys/secrets/find-value`: searches for a value in the secrets, among the passwords that the cluster keeps, and
//! among the credentials.

use std::ops::ControlFlow;

use conclave_access::policy::{Acl, Right};
use conclave_api::kv::{FindValueRequest, ValueMatch, ValueMatches, ValueState};
use conclave_kernel::object::{Object, Secrets, Source};
use conclave_kernel::scan::scan;
use conclave_kernel::sorted_page::{PageRequest, Rows, SortedPage};
use conclave_kernel::{Context, Error, Mount, MountTable, Operation, Reply};
use conclave_kv::WipedValue;
use conclave_kv::search::{Scope, has_text};
use conclave_schema::payload::Payload;
use conclave_system::credentials::Credentials;

use crate::pipeline::plan::Permitted;
use crate::registry::{ENGINES, METHODS, RECORD_TYPES};

pub fn find(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, (FindValueRequest, PageRequest)>,
) -> Result<Reply<ValueMatches>, Error> {
    let caller = request.rights(ctx)?;
    let table = request.mounts;
    let (value_fields, _) = payload.split();
    let FindValueRequest { value, folder } = value_fields.parse()?;
    let wanted = value.trim();
    let mut page = SortedPage::parse(payload.json())?;
    if wanted.is_empty() {
        return Err(Error::invalid("missing value"));
    }

    Scope::of(caller, table, payload.json())?.find_value(ctx, wanted, &mut page)?;
    if folder.path.is_none_or(|path| path.is_empty()) {
        add_passwords(ctx, caller.acl(), table, wanted, &mut page)?;
        add_credentials(ctx, caller.acl(), table, wanted, &mut page)?;
    }

    let Rows { rows, total, next } = page.into_rows();
    Ok(Reply::of(&ValueMatches { versions: rows, total, next }))
}

/// Adds the matches among the passwords of static roles, connections, clients and all other objects that
/// declare one.
fn add_passwords(
    ctx: &Context<'_>,
    acl: &Acl,
    table: &MountTable,
    wanted: &str,
    page: &mut SortedPage<ValueMatch>,
) -> Result<(), Error> {
    // Compare MACs, because a comparison that ends early would let a caller guess a password piece by piece.
    let mac = ctx.barrier.token_mac(wanted.as_bytes());
    let holds = |text: &str| {
        let in_url =
            text.rsplit_once('@').and_then(|(user, _)| user.rsplit_once(':')).map(|(_, password)| password);
        in_url.into_iter().chain([text.trim()]).any(|part| ctx.barrier.token_mac(part.as_bytes()) == mac)
    };

    let trashed: Vec<Mount> = table
        .trashed
        .iter()
        .filter(|trashed| !trashed.is_incomplete)
        .map(|trashed| table.mount_of(trashed.record.clone()))
        .collect();

    for range in RECORD_TYPES.index(ctx.barrier, table.iter().chain(&trashed)).ranges {
        let Some(object_type) = range.row.object() else { continue };
        let (mount_uuid, mount_path) = range.mount.map_or(("", ""), |mount| (mount.uuid(), mount.path()));
        scan(ctx.view, &range.prefix, None, |key, record| {
            let opened = ctx.barrier.open(key, &record.sealed)?;
            let source = Source {
                mount_uuid,
                sealed_path: &opened.path,
                payload: &opened.payload,
                expires_at_ms: record.expires_at_ms,
            };
            for Object { noun, path, whole, secrets, .. } in (object_type.read)(ctx, &source)? {
                let Secrets::Password { settings } = secrets else { continue };
                let path = format!("{mount_path}{path}");

                // The password of a static role is read at another path, and the audit log knows its readers
                // by that path.
                let read_at = path.replacen("/static-roles/", "/static-creds/", 1);
                if has_text(&WipedValue::parse(&whole)?.0, &holds)
                    && !has_text(&WipedValue::parse(&settings)?.0, &holds)
                    && (may_name(acl, &path) || may_name(acl, &read_at))
                {
                    let state =
                        if table.is_trashed(mount_uuid) { ValueState::InTrash } else { ValueState::InUse };
                    page.add(format!("{read_at} {mount_uuid}"), || ValueMatch {
                        path: read_at,
                        state: state.into(),
                        kind: Some(noun.to_owned()),
                        ..ValueMatch::default()
                    });
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(())
}

/// Returns whether the caller may learn that `path` exists, because they may list its folder or read it.
fn may_name(acl: &Acl, path: &str) -> bool {
    let folder = path.trim_end_matches(|sign| sign != '/');
    acl.could(&Right::new(Operation::List, folder)) || acl.could(&Right::new(Operation::Read, path))
}

/// Adds the matching credentials, with only their types and IDs. Their holders are left out, because
/// `sys/leaked` shows those, and needs more rights.
fn add_credentials(
    ctx: &Context<'_>,
    acl: &Acl,
    mounts: &MountTable,
    wanted: &str,
    page: &mut SortedPage<ValueMatch>,
) -> Result<(), Error> {
    let credentials = Credentials { engines: ENGINES, methods: METHODS, mounts, grants: &[] };
    for found in credentials.find(ctx, wanted)? {
        let name = found.kind.name;
        let id = &found.credential.id;
        let mount = found.mount.path();
        let path = match name {
            "access-key" => format!("sys/access-keys/{id}"),
            "lease" => id.clone(),
            _ => mount.to_owned(),
        };

        // An ID or a user name also finds a credential, but is not a secret.
        let is_secret = !id.eq_ignore_ascii_case(wanted) && !found.credential.description.contains(wanted);
        if is_secret && mounts.resolve(&path).is_none_or(|(mount, _)| acl.reaches_below(mount.path())) {
            let state = if found.credential.is_revoked { ValueState::Revoked } else { ValueState::InUse };
            page.add(format!("{path} {id}"), || ValueMatch {
                path,
                state: state.into(),
                kind: Some(name.to_owned()),
                id: Some(id.clone()),
                ..ValueMatch::default()
            });
        }
    }
    Ok(())
}
