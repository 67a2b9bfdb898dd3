//! Imports login MFA from storage: TOTP methods, the secrets of devices, and enforcements. A login that needs
//! a second factor at the source never goes without one at the target. A running server does not return the secrets of
//! devices, so its logins wait until their enforcements are written at the target.

use conclave_client::Request;
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::batches::{Batches, Item};
use crate::ids::Ids;
use crate::importer::{Importer, Outcome, names};
use crate::json::{lenient, texts};
use crate::mounts::Mount;
use crate::removal::Removal;
use crate::routed::{Routed, was_brought};
use crate::stored::mfa::{Enforcement, Method, SEEDS, Totp, enforcements, methods};
use crate::stored::{Folder, identity};

pub const ENFORCEMENTS: &str = "identity/mfa/login-enforcement";

/// The logins to which an enforcement applies, as a running server shows them.
#[derive(Response)]
struct Selected {
    auth_method_accessors: Vec<String>,
    auth_method_types: Vec<String>,
    identity_group_ids: Vec<String>,
    identity_entity_ids: Vec<String>,
}

/// The stored secret of a TOTP device.
#[derive(Response)]
struct Seed {
    key: Value,
}

pub async fn import(importer: &mut Importer, ids: &Ids) -> Result<(), Failure> {
    let Some(folder) = importer.folder("identity/") else { return Ok(()) };
    let methods = methods(&folder.store)?;
    let rules = enforcements(&folder.store)?;

    for method in &methods {
        let is_needed = || rules.iter().any(|rule| usable_method_ids(rule, &methods).contains(&&method.id));
        if method.totp.is_some() || is_needed() {
            import_method(importer, method).await?;
        }
    }
    if !methods.is_empty() {
        import_seeds(importer, &folder, &methods).await?;
    }

    for rule in &rules {
        let path = rule.path();
        let is_imported =
            importer.selection.selects(&path) && import_enforcement(importer, ids, rule, &methods).await?;
        if !is_imported && !is_covered(importer, ids, rule).await? {
            keep_out(importer, &folder, rule, "it is missing or narrower here: import it too");
            importer.gaps.is_everywhere |= !rule.entity_ids.is_empty() || !rule.group_ids.is_empty();
        }
    }

    // The enforcements of parent namespaces may apply to this namespace's mounts too.
    for above in folder.store.ancestors() {
        for rule in enforcements(&above)? {
            if !selected_mounts(&folder, &rule).is_empty()
                && importer.read_target(&rule.path()).await?.is_none()
            {
                keep_out(
                    importer,
                    &folder,
                    &rule,
                    "it belongs to a namespace above: write one of this name here, and import again",
                );
            }
        }
    }
    Ok(())
}

/// Whether the source has an enforcement that may apply to the logins at `mount`, and the target has none of that name.
pub async fn lacks_enforcement(importer: &mut Importer, mount: &Mount) -> Result<bool, Failure> {
    let (from, to) = importer.servers();
    let source = names(&from, ENFORCEMENTS).await;
    let target = names(&to, ENFORCEMENTS).await.unwrap_or_default();
    if source.is_err() {
        return importer.or_skip(ENFORCEMENTS, source).map(|_| true);
    }

    for name in source.into_iter().flatten().filter(|name| !target.contains(name)) {
        let path = format!("{ENFORCEMENTS}/{name}");
        let Some(selected) = importer.read_source_as::<Selected>(&path).await? else { return Ok(true) };
        if selected.auth_method_types.contains(&mount.kind)
            || selected.auth_method_accessors.contains(&mount.accessor)
            || !(selected.identity_group_ids.is_empty() && selected.identity_entity_ids.is_empty())
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the IDs of the methods that an enforcement gets at the target: its TOTP methods. Any one method
/// satisfies an enforcement, so leaving some out only makes it stricter. If none is TOTP, all are returned,
/// and are imported as TOTP methods without devices.
fn usable_method_ids<'e>(rule: &'e Enforcement, methods: &[Method]) -> Vec<&'e String> {
    let is_totp = |id: &&String| methods.iter().any(|method| method.id == **id && method.totp.is_some());
    let totp = Vec::from_iter(rule.method_ids.iter().filter(is_totp));
    if totp.is_empty() { rule.method_ids.iter().collect() } else { totp }
}

/// Whether the target's enforcement of this name selects everything that `rule` does, or an operator has
/// deleted it at the target.
async fn is_covered(importer: &mut Importer, ids: &Ids, rule: &Enforcement) -> Result<bool, Failure> {
    let Some(target) = importer.read_target(&rule.path()).await? else {
        return Ok(was_brought(importer, &rule.path()));
    };
    Ok(selectors(ids, rule).iter().all(|(name, wanted)| {
        wanted.iter().all(|value| texts(&target[name]).any(|present| present == *value))
    }))
}

/// Returns the lists by which an enforcement selects logins, with their names in the API and the target's IDs.
fn selectors<'a>(ids: &'a Ids, rule: &'a Enforcement) -> [(&'static str, Vec<&'a str>); 4] {
    let all = [
        ("auth_method_accessors", &rule.accessors),
        ("auth_method_types", &rule.types),
        ("identity_group_ids", &rule.group_ids),
        ("identity_entity_ids", &rule.entity_ids),
    ];
    all.map(|(name, list)| (name, list.iter().map(|id| ids.translate(id)).collect()))
}

/// Returns the accessors of the auth mounts that an enforcement applies to.
fn selected_mounts(folder: &Folder, rule: &Enforcement) -> Vec<String> {
    let mounts = folder.store.mounts().iter().filter(|mount| mount.is_auth);
    let selected =
        mounts.filter(|mount| rule.types.contains(&mount.kind) || rule.accessors.contains(&mount.accessor));
    selected.map(|mount| mount.accessor.clone()).collect()
}

/// Handles an enforcement that the target lacks: records its mounts as gaps, so that their roles and users are
/// not imported.
fn keep_out(importer: &mut Importer, folder: &Folder, rule: &Enforcement, why: &str) {
    importer.gaps.accessors.extend(selected_mounts(folder, rule));
    if importer.selection.overlaps("auth") {
        importer.skip(format!(
            "{}: the logins that it may apply to are not imported, because {why}",
            rule.path()
        ));
    }
}

async fn import_method(importer: &mut Importer, method: &Method) -> Result<(), Failure> {
    let path = method.path();
    if !importer.selection.selects(&path) {
        return Ok(());
    }

    // A request calls the name `method_name`, and a response calls it `name`.
    let mut source = method.totp.as_ref().map_or_else(|| json!({ "issuer": "Conclave" }), Totp::fields);
    let mut body = source.clone();
    source["name"] = method.name.as_str().into();
    body["method_name"] = method.name.as_str().into();

    let request = Request::post(format!("identity/import/mfa-method/{}", method.id), body);
    Routed::new("MFA methods", &path, &source, request).put(importer).await.map(drop)
}

/// Imports an enforcement. Returns whether its logins now need a second factor at the target.
async fn import_enforcement(
    importer: &mut Importer,
    ids: &Ids,
    rule: &Enforcement,
    methods: &[Method],
) -> Result<bool, Failure> {
    let path = rule.path();
    let method_ids = usable_method_ids(rule, methods);
    if let Some(other) =
        methods.iter().find(|method| method.totp.is_none() && rule.method_ids.contains(&method.id))
    {
        importer.skip(format!(
            "{path}: this server has no {}, so it asks for TOTP, and users without a device cannot log in: enrol each with \
             conclave write identity/mfa/method/totp/admin-generate method_id={} entity_id=ID",
            other.kind, method_ids[0]
        ));
    }

    let mut source = Value::from_iter(selectors(ids, rule));
    source["mfa_method_ids"] = json!(method_ids);
    let request = Request::post(format!("identity/import/mfa-enforcement/{}", rule.name), source.clone());
    Ok(Routed::new("login enforcements", &path, &source, request).put(importer).await? == Outcome::Same)
}

/// Imports the secrets of TOTP devices. They are found through the entities' enrolments, because storage may
/// still hold a secret that was destroyed.
async fn import_seeds(importer: &mut Importer, folder: &Folder, methods: &[Method]) -> Result<(), Failure> {
    let mut batches = Batches::new("second factors", "identity/import/mfa-secrets").overwritable();
    for bucket in identity::entities(folder) {
        for entity in bucket?.1 {
            for method in methods {
                let Some(enrolment) = entity.enrolments.get(&method.id) else { continue };
                let key = format!("{SEEDS}{}/{}", method.id, entity.id);
                let Some(stored) = folder.store.json(&key)? else { continue };

                let mut body = enrolment.scheme.fields();
                body["key"] = lenient::<Seed>(&stored).key;
                body["method_id"] = method.id.as_str().into();
                body["entity_id"] = entity.id.as_str().into();

                let owner = json!({ "method_id": method.id, "entity_id": entity.id });
                let removal = Removal::Post("identity/mfa/method/totp/admin-destroy".to_owned(), owner);
                let path = format!("{}/{}", method.path(), entity.name);
                batches
                    .push(importer, Item { path, id: key.clone(), body, keys: vec![key], removal })
                    .await?;
            }
        }
    }
    batches.finish(importer).await.map(drop)
}
