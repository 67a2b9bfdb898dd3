//! Imports the OIDC provider and identity tokens: the issuer, keys (their key pairs only from storage),
//! roles, scopes, assignments, providers, and clients with their IDs and secrets.

use conclave_client::Request;
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde_json::{Value, json};

use crate::ids::Ids;
use crate::importer::{DIFFERS, Importer, Outcome, read};
use crate::json::{Texts, body, has_members, lenient, pick};
use crate::routed::{Routed, spare_replaced, was_brought};

const BASE: &str = "identity/oidc";
/// The path that follows the server's address in an issuer URL.
const ISSUER_PATH: &str = "/v1/identity/oidc";
/// The name of the key and of the provider that every server has.
const DEFAULT: &str = "default";

/// The settings of identity tokens, or of a provider.
#[derive(Response)]
struct IssuerSetting {
    issuer: Option<String>,
}

impl IssuerSetting {
    fn is_blank(&self) -> bool {
        self.issuer.as_deref() == Some("")
    }

    fn url(&self) -> &str {
        self.issuer.as_deref().unwrap_or_default()
    }
}

/// A role or a scope.
#[derive(Response)]
struct ClaimsTemplate {
    template: String,
}

#[derive(Response)]
struct Assignment {
    entity_ids: Texts,
    group_ids: Texts,
}

#[derive(Response)]
struct Key {
    /// Only a stored source has the key pair.
    signing_key: Option<Value>,
}

#[derive(Response)]
struct Leader {
    leader_address: Option<String>,
}

pub async fn import(importer: &mut Importer, ids: &Ids) -> Result<(), Failure> {
    let path = format!("{BASE}/config");
    if let Some(source) = importer.read_if_selected(&path).await?.as_ref().map(lenient::<IssuerSetting>)
        && (!source.is_blank() || importer.is_stored())
    {
        let is_default = |target: &Value| lenient::<IssuerSetting>(target).is_blank();
        let outcome =
            importer.put_over(is_default, "OIDC settings", &path, json!({ "issuer": source.issuer })).await?;
        if outcome == Outcome::Same && !source.is_blank() {
            note_issuer(importer, &path, source.url());
        }
    }

    // Each kind of item comes after the kinds that it refers to.
    for (name, path, source) in read_items(importer, "key").await? {
        import_key(importer, &name, &path, source).await?;
    }

    let roles = read_items(importer, "role").await?;
    let has_roles = !roles.is_empty();
    for (kind, list) in [("OIDC roles", roles), ("OIDC scopes", read_items(importer, "scope").await?)] {
        for (_, path, mut source) in list {
            source["template"] = ids.replace(&lenient::<ClaimsTemplate>(&source).template).into();
            importer.put(kind, &path, source).await?;
        }
    }

    for (_, path, source) in read_items(importer, "assignment").await? {
        let Assignment { entity_ids, group_ids } = lenient(&source);
        let translate = |list: &[String]| Vec::from_iter(list.iter().map(|id| ids.translate(id).to_owned()));
        let body = json!({ "entity_ids": translate(&entity_ids), "group_ids": translate(&group_ids) });
        importer.put("OIDC assignments", &path, body).await?;
    }

    let clients = read_items(importer, "client").await?;
    for (name, path, source) in read_items(importer, "provider").await? {
        if importer.is_stored() {
            import_stored_provider(importer, &name, &path, source, !clients.is_empty()).await?;
        } else {
            import_provider(importer, &name, &path, source, !clients.is_empty()).await?;
        }
    }

    if has_roles
        && importer.is_stored()
        && importer.read_source_as::<IssuerSetting>(&path).await?.is_none_or(|config| config.is_blank())
    {
        note_no_issuer(importer, &path);
    }
    if !importer.is_stored() && (has_roles || !clients.is_empty()) {
        importer.skip(format!(
            "{BASE}/key: private keys cannot be read, so this server signs with new ones, and does not accept the tokens \
             of the other server. Services find the new keys by the discovery document: update those with a fixed key"
        ));
    }

    for (name, path, source) in clients {
        import_client(importer, &name, &path, source).await?;
    }
    Ok(())
}

/// Returns the name, the path and the data of each selected item of one kind.
async fn read_items(importer: &mut Importer, kind: &str) -> Result<Vec<(String, String, Value)>, Failure> {
    let mut items = Vec::new();
    for name in importer.selected_names(&format!("{BASE}/{kind}")).await? {
        let path = format!("{BASE}/{kind}/{name}");
        if let Some(source) = importer.read_source(&path).await?.filter(Value::is_object) {
            items.push((name, path, source));
        }
    }
    Ok(items)
}

/// Imports a key: its settings, and from storage also its key pairs.
async fn import_key(importer: &mut Importer, name: &str, path: &str, source: Value) -> Result<(), Failure> {
    let built_in = json!({
        "algorithm": "RS256", "allowed_client_ids": ["*"], "rotation_period": 86_400, "verification_ttl": 86_400,
    });
    let is_built_in = |target: &Value| name == DEFAULT && has_members(target, &built_in);
    let settings = body(
        ["algorithm", "allowed_client_ids", "rotation_period", "verification_ttl"]
            .map(|name| (name, &source[name])),
    );

    // Without a key pair, only the settings are imported. The default key gets its pairs when it is first
    // used.
    if lenient::<Key>(&source).signing_key.is_none() {
        return importer.put_over(is_built_in, "OIDC keys", path, settings).await.map(drop);
    }

    // A key at the target may be replaced without `-overwrite` if it is the built-in key, or has the source's
    // settings. That is harmless, because its earlier public keys stay valid for verifying.
    let is_default = importer
        .read_target(path)
        .await?
        .is_some_and(|target| is_built_in(&target) || has_members(&target, &settings));
    let request = Request::post(format!("identity/import/oidc-key/{name}"), source.clone());
    Routed { is_default, ..Routed::new("OIDC keys", path, &source, request) }.put(importer).await.map(drop)
}

/// Imports a provider from storage. Storage has the issuer as it was written, while a response appends a path
/// to it, or shows a node's address if none is set.
async fn import_stored_provider(
    importer: &mut Importer,
    name: &str,
    path: &str,
    written: Value,
    is_used: bool,
) -> Result<(), Failure> {
    let settings = body(["allowed_client_ids", "scopes_supported"].map(|name| (name, &written[name])));
    let setting: IssuerSetting = lenient(&written);
    let address = setting.url();
    let mut shown = settings.clone();
    if !address.is_empty() {
        shown["issuer"] = format!("{address}{ISSUER_PATH}/provider/{name}").into();
    }

    let built_in = json!({ "allowed_client_ids": ["*"], "scopes_supported": [] });
    let is_default = name == DEFAULT
        && importer.read_target(path).await?.is_some_and(|target| has_members(&target, &built_in))
        && is_unused(importer).await?;
    // If the source has no issuer, one that was set at the target stays.
    let request = Request::post(path, if address.is_empty() { settings } else { written.clone() });
    let is_first = !was_brought(importer, path);
    let outcome =
        Routed { is_default, ..Routed::new("OIDC providers", path, &shown, request) }.put(importer).await?;

    if outcome == Outcome::Same && is_used && is_first {
        if address.is_empty() {
            note_no_issuer(importer, path);
        } else {
            note_issuer(importer, path, address);
        }
    }
    Ok(())
}

fn note_no_issuer(importer: &mut Importer, path: &str) {
    importer.note(format!(
        "{path}: its issuer was the other server's api_addr, which is not stored. Services expect it: keep it with conclave \
         write {path} issuer=URL"
    ));
}

fn note_issuer(importer: &mut Importer, path: &str, address: &str) {
    importer.note(format!(
        "{path}: the issuer is still {address}: let this address lead here, or set another one with conclave write \
         {path} issuer=URL"
    ));
}

/// Imports a provider from a running server. `is_used` says that the source has clients.
async fn import_provider(
    importer: &mut Importer,
    name: &str,
    path: &str,
    source: Value,
    is_used: bool,
) -> Result<(), Failure> {
    let setting: IssuerSetting = lenient(&source);
    let address = setting.url().split_once(ISSUER_PATH).map_or("", |(address, _)| address);

    // A response always has an issuer, even if none was set: it then shows the server's own address.
    let Some(from) = importer.source().client().cloned() else { return Ok(()) };
    let leader = from.send(Request::get("sys/leader")).await;
    let is_own = from.addresses().iter().any(|own| own.trim_end_matches('/') == address)
        || leader
            .is_ok_and(|leader| lenient::<Leader>(leader.body()).leader_address.as_deref() == Some(address));

    let mut shown = pick(&source, &["allowed_client_ids", "scopes_supported"]);
    let mut body = shown.clone();
    let built_in = json!({ "allowed_client_ids": ["*"], "scopes_supported": [] });
    if name == DEFAULT && !is_used && has_members(&shown, &built_in) {
        return Ok(());
    }

    if is_own {
        importer.note(format!(
            "{path}: its issuer was the other server's address, and is not kept. If that address will lead here, keep it \
             with conclave write {path} issuer={address}; otherwise give services the new issuer"
        ));
    } else {
        shown["issuer"] = json!(setting.issuer);
        body["issuer"] = address.into();
    }

    if let Some(target) = importer.read_target(path).await? {
        if has_members(&target, &shown) {
            return Ok(());
        }
        let is_built_in = name == DEFAULT && has_members(&target, &built_in);
        let may_replace = importer.overwrites || (is_built_in && is_unused(importer).await?);
        if !may_replace {
            importer.skip(format!("{path}: {DIFFERS}"));
            return Ok(());
        }
    }

    if importer.write("OIDC providers", path, body).await? && !is_own {
        note_issuer(importer, path, address);
    }
    Ok(())
}

/// Whether the target has no OIDC clients yet, so that no service depends on its default provider.
async fn is_unused(importer: &mut Importer) -> Result<bool, Failure> {
    let path = format!("{BASE}/client");
    let listed = read(&importer.target(), Request::list(&path)).await;
    importer.or_skip(&path, listed.map(|clients| clients.is_none()))
}

/// Imports a client with its ID and secret.
async fn import_client(
    importer: &mut Importer,
    name: &str,
    path: &str,
    source: Value,
) -> Result<(), Failure> {
    let kind = "OIDC clients";
    let credentials = pick(&source, &["client_id", "client_secret"]);
    if importer.read_target(path).await?.is_some_and(|target| has_members(&target, &credentials)) {
        return importer.put(kind, path, source).await.map(drop);
    }

    let request = Request::post(format!("identity/import/oidc-client/{name}"), source.clone());
    let overwrites = spare_replaced(importer, path);
    // A client's ID and secret cannot be updated, so the client is created anew.
    let outcome =
        Routed { only_creates: true, ..Routed::new(kind, path, &source, request) }.put(importer).await;
    importer.overwrites = overwrites;
    if outcome? == Outcome::Same && !importer.is_stored() {
        importer.read_back(path, &source).await?;
    }
    Ok(())
}
