//! `conclave auth totp`: sets up a user's TOTP second factor, by creating the MFA method, the secret and the login enforcement.

use clap::Args;
use conclave_api::identity::{
    CreatedEntity, EntityAliasRequest, EntityRequest, EntityResponse, GroupKind, GroupRequest, GroupResponse,
    GroupSettings, IdentityLookupRequest, LoginEnforcementRequest, MfaMethodName, TotpAdminRequest,
    TotpMethod, TotpMethodId, TotpMethodRequest, TotpSecret, WriteTarget,
};
use conclave_api::system::Mounts;
use conclave_client::{Client, Request};
use conclave_schema::Response as _;
use conclave_toolkit::failure::Failure;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use qrcode::QrCode;
use qrcode::render::unicode::Dense1x2;
use serde_json::json;

use crate::command::trimmed;
use crate::output::Report;
use crate::terminal::quoted;

const METHODS: &str = "identity/mfa/method/totp";
/// Name of the MFA method that this command creates and finds again.
const METHOD: &str = "totp";
const ISSUER: &str = "Conclave";
/// The group whose members need a code to log in.
const GROUP: &str = "identity/group/name/totp";

#[derive(Args)]
pub struct Totp {
    /// Username for the login
    user: String,
    /// Where the login method is mounted
    #[arg(long, default_value = "userpass")]
    path: String,
    /// Remove the second factor; after the loss of a phone, use 'auth reset' instead
    #[arg(long)]
    remove: bool,
}

pub async fn run(args: Totp, client: &Client) -> Result<Report, Failure> {
    let Totp { user, path, remove } = args;
    let path = trimmed(&path);

    let mounts = client.send(Request::get("sys/auth")).await?;
    let mount = Mounts::from_json(mounts.data())?.remove(&format!("{path}/")).ok_or_else(|| {
        Failure::refused(format!(
            "no login method is mounted at {path}/: enable it with conclave auth enable {path}"
        ))
    })?;
    let accessor = &mount.accessor;
    let is_userpass = mount.r#type == "userpass";
    if is_userpass {
        let users = format!("auth/{path}/users/{user}");
        client.send(Request::get(&users)).await.map_err(|error| Failure::at(&users, error))?;
    }
    let existing_entity = existing_entity(&user, accessor, client).await?;

    if remove {
        let remedy = if is_userpass {
            let account = quoted(&format!("{path}/{user}"));
            format!("revoke them and require a new device: conclave auth reset {account}")
        } else {
            format!(
                "repeat this command without -remove, and revoke the tokens: conclave token revoke -entity={}",
                existing_entity.as_deref().unwrap_or("ID")
            )
        };
        let mut report = remove_factor(&user, existing_entity, client).await?;
        report.warn(format!(
            "The password and the tokens of {user} stay valid. If the phone was lost, {remedy}"
        ));
        return Ok(report);
    }

    let entity = match existing_entity {
        Some(entity) => entity,
        None if is_userpass => create_entity(&user, accessor, client).await?,
        None => {
            return Err(Failure::refused(format!(
                "{user} has never logged in at {path}/: log in as that user once, then repeat this command"
            )));
        }
    };

    let method = find_or_create_method(client).await?;
    // Enforce the code first: a failure in a later step must not leave logins without a second factor.
    enforce(&method, &entity, client).await?;
    let created = client.send(secret_request("admin-generate", &method, &entity)).await?;
    let secret = Option::<TotpSecret>::from_json(created.data())?;

    // Put the user's name into the URL in place of the entity's ID, because authenticator apps show it beside
    // the code.
    let shown_name = format!(":{}?", utf8_percent_encode(&user, NON_ALPHANUMERIC));
    let url = secret.map(|secret| secret.url.replacen(&format!(":{entity}?"), &shown_name, 1));
    let Some(url) = url.as_deref() else {
        return Err(Failure::refused(format!(
            "{user} already has a second factor: remove it with -remove, then set up another"
        )));
    };

    let picture = qr_code(url)?;
    let shown = format!(
        "{picture}\n\n{url}\n\nLet {user} scan this QR code with an authenticator app now: it is shown only \
         once. From now on logins as {user} at {path}/ require a code from the app.\n"
    );
    Ok(Report::new(shown, &json!({ "url": url, "method_id": method, "entity_id": entity })))
}

pub fn qr_code(url: &str) -> Result<String, Failure> {
    let code =
        QrCode::new(url).map_err(|error| Failure::local(format!("cannot draw the QR code: {error}")))?;
    Ok(code.render::<Dense1x2>().build())
}

/// Puts the entity into the group whose logins need a code.
async fn enforce(method: &str, entity: &str, client: &Client) -> Result<(), Failure> {
    let joining = GroupRequest {
        settings: GroupSettings { kind: GroupKind::Internal.into(), ..Default::default() },
        add_member_entity_ids: vec![entity.to_owned()],
        ..Default::default()
    };
    client.send(Request::post(GROUP, joining.to_body())).await?;

    let group = client.send(Request::get(GROUP)).await?;
    let group_id = required_id(GroupResponse::from_json(group.data())?.id, "group")?;
    let enforcement = LoginEnforcementRequest {
        mfa_method_ids: Some(vec![method.to_owned()]),
        identity_group_ids: Some(vec![group_id]),
        ..Default::default()
    };
    client.send(Request::post("identity/mfa/login-enforcement/totp", enforcement.to_body())).await?;
    Ok(())
}

fn secret_request(action: &str, method: &str, entity: &str) -> Request {
    let method = TotpMethodId { method_id: method.to_owned() };
    let subject = TotpAdminRequest { method, entity_id: entity.to_owned() };
    Request::post(format!("{METHODS}/{action}"), subject.to_body())
}

/// Returns the ID of the user's entity, if the user has one. `accessor` is the accessor of the login mount.
async fn existing_entity(user: &str, accessor: &str, client: &Client) -> Result<Option<String>, Failure> {
    let alias = IdentityLookupRequest {
        alias_name: Some(user.to_owned()),
        alias_mount_accessor: Some(accessor.to_owned()),
        ..Default::default()
    };
    let found = client.send(Request::post("identity/lookup/entity", alias.to_body())).await?;
    Ok(Option::<EntityResponse>::from_json(found.data())?.map(|entity| entity.id))
}

/// Creates the entity of a user who has never logged in.
async fn create_entity(user: &str, accessor: &str, client: &Client) -> Result<String, Failure> {
    // The entity gets the user's name, which authenticator apps show, unless another entity has it.
    let named = client.send(Request::get(format!("identity/entity/name/{user}"))).await;
    let is_free = named.is_err_and(|error| error.is_missing());
    let target = WriteTarget { id: None, name: is_free.then(|| user.to_owned()) };
    let entity = EntityRequest { target, ..Default::default() };
    let created = client.send(Request::post("identity/entity", entity.to_body())).await?;
    let id = required_id(CreatedEntity::from_json(created.data())?.id, "entity")?;

    let alias = EntityAliasRequest {
        name: Some(user.to_owned()),
        canonical_id: Some(id.clone()),
        mount_accessor: Some(accessor.to_owned()),
        ..Default::default()
    };
    client.send(Request::post("identity/entity-alias", alias.to_body())).await?;
    Ok(id)
}

async fn remove_factor(user: &str, entity: Option<String>, client: &Client) -> Result<Report, Failure> {
    if let Some(entity) = entity
        && has_group(client).await?
    {
        let leaving = GroupRequest { remove_member_entity_ids: vec![entity.clone()], ..Default::default() };
        client.send(Request::post(GROUP, leaving.to_body())).await?;
        let method = find_or_create_method(client).await?;
        client.send(secret_request("admin-destroy", &method, &entity)).await?;
    }
    Ok(Report::done(format!(
        "Success! {user} no longer needs a code, unless another login enforcement requires one"
    )))
}

/// Whether [`GROUP`] exists.
async fn has_group(client: &Client) -> Result<bool, Failure> {
    match client.send(Request::get(GROUP)).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_missing() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns the ID of this command's TOTP method, and creates the method if it does not exist.
async fn find_or_create_method(client: &Client) -> Result<String, Failure> {
    let ids: Vec<String> = match client.send(Request::list(METHODS)).await {
        Ok(listed) => listed.keys().into_iter().map(str::to_owned).collect(),
        Err(error) if error.is_missing() => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    for id in ids {
        let found = client.send(Request::get(format!("{METHODS}/{id}"))).await?;
        if TotpMethod::from_json(found.data())?.name == METHOD {
            return Ok(id);
        }
    }

    let request = TotpMethodRequest {
        issuer: ISSUER.to_owned(),
        name: MfaMethodName { method_name: METHOD.to_owned() },
        ..Default::default()
    };
    let created = client.send(Request::post(METHODS, request.to_body())).await?;
    required_id(TotpMethodId::from_json(created.data())?.method_id, "method")
}

fn required_id(id: String, noun: &str) -> Result<String, Failure> {
    if id.is_empty() {
        return Err(Failure::refused(format!("the server's response contains no {noun} ID")));
    }
    Ok(id)
}
