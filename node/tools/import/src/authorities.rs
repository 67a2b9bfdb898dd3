//! Imports PKI and SSH mounts. The private keys of their issuers can be imported only from storage, because a
//! running server returns only the public parts.

use std::collections::{BTreeMap, BTreeSet};

use conclave_client::Request;
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value, json};

use crate::engine_items::{make_room, send, send_credentials, send_names};
use crate::error::ImportError;
use crate::importer::{Importer, names, read_as, read_item};
use crate::json::{Texts, lenient, set_members, texts};
use crate::mounts::Mount;
use crate::refusals::Refused;
use crate::remainder::{self, NotImported};
use crate::responses::Feature;
use crate::stored::Folder;
use crate::stored::engines::issuers::Catalog;
use crate::stored::engines::item::to_items;
use crate::stored::engines::{self as stored, acme, certificates};

const ISSUER_SETTINGS: [&str; 8] = [
    "usage",
    "issuer_name",
    "leaf_not_after_behavior",
    "issuing_certificates",
    "crl_distribution_points",
    "delta_crl_distribution_points",
    "ocsp_servers",
    "enable_aia_url_templating",
];
/// The fields of a PKI role that go into a certificate's subject, and may have several values.
const SUBJECT_LISTS: [&str; 7] =
    ["country", "province", "locality", "street_address", "postal_code", "organization", "ou"];
/// Fields that are not imported: Vault's limit on the size of its CRLs, and the size of SSH keys of a kind
/// that Vault no longer generates.
const OBSOLETE: [&str; 2] = ["max_crl_entries", "key_bits"];

#[derive(Default, Response)]
struct Issuer {
    issuer_id: Option<String>,
    /// Empty if the server does not have the issuer's key.
    key_id: String,
    certificate: Option<String>,
    revoked: bool,
}

impl Issuer {
    fn pem(&self) -> &str {
        self.certificate.as_deref().unwrap_or_default().trim()
    }
}

/// The response of `config/issuers`.
#[derive(Response)]
struct IssuersConfig {
    default: Option<String>,
}

#[derive(Response)]
struct PkiRole {
    issuer_ref: String,
    key_bits: u64,
}

#[derive(Response)]
struct Certificate {
    certificate: Option<String>,
    /// Unix seconds, or 0 if the certificate is not revoked.
    revocation_time: u64,
}

/// The SSH roles that may be used for any address.
#[derive(Response)]
struct ZeroAddress {
    roles: Texts,
}

pub async fn import_pki(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let base = mount.path.as_str();
    for name in ["cluster", "urls", "crl"] {
        import_config(importer, mount, name).await?;
    }

    if let Some(folder) = importer.folder(base) {
        return pki_from_storage(importer, mount, &folder).await;
    }

    let mut ids = BTreeMap::new();
    let mut is_keyless = false;
    for id in importer.selected_names(&format!("{base}issuers")).await? {
        let Some(source) = importer.read_source(&format!("{base}issuer/{id}")).await? else { continue };
        let here = import_issuer(importer, base, &source).await?.unwrap_or_default();
        is_keyless |= !lenient::<Issuer>(&source).key_id.is_empty() && here.key_id.is_empty();
        if let Some(id_here) = here.issuer_id {
            ids.insert(id, id_here);
        }
    }
    import_default_issuer(importer, mount, &ids).await?;
    import_roles(importer, base, &ids).await?;

    if importer.selection.selects(base) {
        import_revocations(importer, base).await?;
        let acme = importer.read_source_as::<Feature>(&format!("{base}config/acme")).await?;
        if acme.is_some_and(|acme| acme.enabled) {
            importer.skip(format!(
                "{base}config/acme: write it here once the mount can sign. Accounts cannot be read: clients register again"
            ));
        }
    }

    if is_keyless {
        importer.skip(format!(
            "{base}keys: the keys of issuers cannot be read, so the imported issuers sign nothing here. If \
             you have a key, write it to {base}keys/import. Otherwise cross-sign, so that verifiers need no \
             change: conclave write -field=csr {base}intermediate/generate/internal common_name=NAME > \
             new.csr; there, in the mount of the parent: vault write -field=certificate \
             PARENT/root/sign-intermediate csr=@new.csr format=pem_bundle ttl=TTL > new.pem; conclave write \
             {base}intermediate/set-signed certificate=@new.pem. Keep the other server's CRL and OCSP \
             reachable until its certificates have ended"
        ));
    }

    let cel = NotImported::list("cel/roles", "this server has no CEL roles: write ordinary roles instead");
    remainder::report(importer, base, &[cel]).await
}

/// Imports the settings at `config/NAME` of a PKI mount.
async fn import_config(importer: &mut Importer, mount: &Mount, name: &str) -> Result<(), Failure> {
    let path = format!("{}config/{name}", mount.path);
    let Some(source) = importer.read_if_selected(&path).await? else { return Ok(()) };

    // Empty strings from storage are sent, because they clear a URL. The CRL settings are an exception,
    // because an empty duration there stands for the default.
    let body = if importer.is_stored() && name != "crl" { source } else { settings(&source).into() };
    // Storage has no record for settings that were never written, so an earlier import may have left the
    // target's defaults in place. Those may be overwritten.
    let is_default = |here: &Value| mount.is_new || stored::pki::is_default(name, here);
    importer.put_over(is_default, "settings of mounts", &path, body).await.map(drop)
}

/// Imports the roles of a PKI mount. `ids` maps issuer IDs as in [`import_default_issuer`].
async fn import_roles(
    importer: &mut Importer,
    base: &str,
    ids: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    for name in importer.selected_names(&format!("{base}roles")).await? {
        let path = format!("{base}roles/{name}");
        let Some(source) = importer.read_source(&path).await? else { continue };
        let role: PkiRole = lenient(&source);

        let mut body = set_members(&source);
        if let Some(id) = ids.get(&role.issuer_ref) {
            body.insert("issuer_ref".to_owned(), id.as_str().into());
        }
        importer.put("PKI roles", &path, body.into()).await?;

        note_subject(importer, &path, &source);
        if matches!(role.key_bits, 224 | 8_192) {
            importer.skip(format!("{path}: it cannot issue here, since this server generates no keys of its size: choose other key_bits"));
        }
    }
    Ok(())
}

/// Reports a role that has several values for one attribute of the subject, because its certificates get
/// another subject at the target.
fn note_subject(importer: &mut Importer, path: &str, role: &Value) {
    let has_several =
        |name: &&str| BTreeSet::from_iter(texts(&role[*name]).filter(|value| !value.is_empty())).len() > 1;
    let names = Vec::from_iter(SUBJECT_LISTS.into_iter().filter(has_several));
    if !names.is_empty() {
        importer.note(format!(
            "{path} ({}): its certificates get another subject here. The other server joins several values \
             into one part of the subject (OU=a+OU=b), and this server keeps them separate (OU=b,OU=a): add \
             the new form to access lists that match the whole subject",
            names.join(", ")
        ));
    }
}

async fn pki_from_storage(importer: &mut Importer, mount: &Mount, folder: &Folder) -> Result<(), Failure> {
    import_config(importer, mount, "auto-tidy").await?;

    // An unreadable catalog stops the import, because its issuers would otherwise seem to be deleted.
    let Catalog { keys, issuers, names, revocations, mut crl_numbers } = Catalog::read(folder)?;
    let issuer_items = Vec::from_iter(issuers.iter().chain(&revocations).chain(&crl_numbers));
    make_room(importer, folder, "issuer", &issuer_items).await?;
    make_room(importer, folder, "key", &Vec::from_iter(&keys)).await?;

    let mut failed = send(importer, folder, "keys of issuers", to_items(keys)).await?;
    failed.extend(send(importer, folder, "issuers", to_items(issuers)).await?);
    send(importer, folder, "revoked issuers", to_items(revocations)).await?;
    send_names(importer, folder, names, failed).await?;

    // Revocations go first, so that the target never treats a revoked certificate as valid, even briefly.
    send_credentials(importer, folder, "revoked certificates", certificates::revoked(folder)).await?;

    // The source may not have published its last revocations in a CRL, so its CRL numbers may be unchanged. The
    // count of revocations is added to each item, so that a new revocation still makes the item be imported
    // again.
    let revoked = folder.store.keys(&folder.key("revoked/")).count();
    for item in &mut crl_numbers {
        item.fields["revocations"] = revoked.into();
    }
    send(importer, folder, "CRLs", to_items(crl_numbers)).await?;

    send_credentials(importer, folder, "certificates", certificates::issued(folder)).await?;
    import_roles(importer, &folder.path, &BTreeMap::new()).await?;

    import_config(importer, mount, "acme").await?;
    send_credentials(importer, folder, "ACME accounts", acme::accounts(folder)).await?;
    send_credentials(importer, folder, "certificates of ACME accounts", acme::holders(folder)).await?;
    send_credentials(importer, folder, "keys for ACME accounts", acme::bindings(folder)).await
}

/// Imports the choice of default issuer. Otherwise the issuer whose key is imported first would become the
/// default. `ids` maps the source's issuer IDs to the target's.
async fn import_default_issuer(
    importer: &mut Importer,
    mount: &Mount,
    ids: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    if ids.is_empty() {
        return Ok(());
    }

    let path = format!("{}config/issuers", mount.path);
    let has_no_default = match importer.read_target_as::<IssuersConfig>(&path).await? {
        Some(here) => here.default.as_deref() == Some(""),
        None => mount.is_new,
    };
    if !has_no_default {
        return Ok(());
    }

    let Some(mut source) = importer.read_source(&path).await? else { return Ok(()) };
    if let Some(id) = ids.get(&lenient::<IssuersConfig>(&source).default.unwrap_or_default()) {
        source["default"] = id.as_str().into();
        importer.write("settings of mounts", &path, source).await?;
    }
    Ok(())
}

/// Returns the members that are set and not obsolete.
fn settings(source: &Value) -> Map<String, Value> {
    let mut members = set_members(source);
    members.retain(|name, _| !OBSOLETE.contains(&name.as_str()));
    members
}

/// Imports an issuer's certificate, settings and revocation. Returns the issuer as the target has it, or `None`
/// if the target does not have it.
async fn import_issuer(
    importer: &mut Importer,
    base: &str,
    source: &Value,
) -> Result<Option<Issuer>, Failure> {
    let (_, to) = importer.servers();
    let there: Issuer = lenient(source);
    let item = format!("{base}issuer/{}", there.issuer_id.as_deref().unwrap_or_default());
    // The issuer may have another ID at the target, so it is found by its certificate.
    let find = async || {
        for id in names(&to, &format!("{base}issuers")).await? {
            let found = read_item(&to, Request::get(format!("{base}issuer/{id}"))).await?;
            if let Some(here) = found.as_ref().map(lenient::<Issuer>)
                && here.pem() == there.pem()
            {
                return Ok(Some(here));
            }
        }
        Ok::<_, ImportError>(None)
    };

    let mut here = importer.or_skip(&item, find().await)?;
    let is_new = here.is_none();
    if is_new {
        let import = Request::post(
            format!("{base}issuers/import/cert"),
            json!({ "pem_bundle": there.certificate, "issuer_id": there.issuer_id }),
        );
        let is_written = importer.send("certificates of issuers", &item, import).await?;
        here = importer.or_skip(&item, find().await)?;
        // A dry run has not written the issuer. But a real import would keep its ID, so the next steps can go
        // on with that ID.
        if is_written && importer.is_dry_run {
            here = Some(Issuer { issuer_id: there.issuer_id.clone(), ..Issuer::default() });
        }
    }
    let Some(here) = here else { return Ok(None) };
    let Some(id) = &here.issuer_id else { return Ok(Some(here)) };

    let path = format!("{base}issuer/{id}");
    let mut changes = Vec::new();
    if is_new {
        let mut members = set_members(source);
        members.retain(|name, _| ISSUER_SETTINGS.contains(&name.as_str()));
        changes.push(Request::patch(&path, members.into()));
    }
    if there.revoked && !here.revoked {
        changes.push(Request::post(format!("{path}/revoke"), json!({})));
    }

    for change in changes {
        let sent = importer.attempt(change).await;
        importer.or_skip(&item, sent)?;
    }
    Ok(Some(here))
}

/// Imports the revocations of certificates. Without them, a CRL that the target signs with an imported key
/// would make revoked certificates valid again.
async fn import_revocations(importer: &mut Importer, base: &str) -> Result<(), Failure> {
    let (from, to) = importer.servers();
    let listed = names(&from, &format!("{base}certs/revoked")).await;
    for serial in importer.or_skip(&format!("{base}certs/revoked"), listed)? {
        let path = format!("{base}cert/{serial}");
        let is_revoked = async || {
            let here = read_as::<Certificate>(&to, Request::get(&path)).await?;
            Ok::<_, ImportError>(here.is_some_and(|here| here.revocation_time > 0))
        };
        if importer.or_skip(&path, is_revoked().await)? {
            continue;
        }

        let Some(source) = importer.read_source_as::<Certificate>(&path).await? else { continue };
        let revoke = Request::post(format!("{base}revoke"), json!({ "certificate": source.certificate }));
        let sent = importer.attempt_for(&path, revoke).await;
        importer.or_skip(&path, sent)?;

        // The target ignores the revocation of an expired certificate.
        let is_ignored = !importer.or_skip(&path, is_revoked().await)?;
        if !importer.observe(Refused::Ignored(path.clone()), is_ignored) {
            importer.count_written("revoked certificates", &path);
        }
    }
    Ok(())
}

pub async fn import_ssh(importer: &mut Importer, mount: &Mount) -> Result<(), Failure> {
    let base = mount.path.as_str();
    for name in importer.selected_names(&format!("{base}roles")).await? {
        let path = format!("{base}roles/{name}");
        if let Some(source) = importer.read_source(&path).await? {
            importer.put("SSH roles", &path, settings(&source).into()).await?;
        }
    }

    let path = format!("{base}config/zeroaddress");
    if let Some(source) = importer.read_if_selected(&path).await?
        && !lenient::<ZeroAddress>(&source).roles.is_empty()
    {
        importer.put("settings of mounts", &path, source).await?;
    }

    if let Some(folder) = importer.folder(base) {
        let (issuers, names) = stored::ssh::issuers(&folder)?;
        make_room(importer, &folder, "issuer", &Vec::from_iter(&issuers)).await?;
        let failed = send(importer, &folder, "SSH authorities", to_items(issuers)).await?;
        return send_names(importer, &folder, names, failed).await;
    }

    let (from, to) = importer.servers();
    let path = format!("{base}config/ca");
    // A mount without a key refuses this read.
    let has_key = async |client| matches!(read_item(client, Request::get(&path)).await, Ok(Some(_)));
    if importer.selection.selects(&path) && has_key(&from).await && !has_key(&to).await {
        importer.skip(format!(
            "{path}: its private key cannot be read. If you have it, write it here with its public_key. \
             Otherwise make a new one with conclave write {path} key_type=ed25519, and add it to the keys \
             that hosts and users trust"
        ));
    }
    Ok(())
}
