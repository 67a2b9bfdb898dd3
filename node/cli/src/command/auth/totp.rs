//! `conclave auth totp`: sets up a TOTP second factor for a user: the method, the secret and the enforcement.

use clap::Args;
use conclave_client::{Client, Request};
use conclave_toolkit::failure::Failure;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use qrcode::QrCode;
use qrcode::render::unicode::Dense1x2;
use serde_json::{Value, json};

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
    let mount = &mounts.data()[format!("{path}/")];
    let accessor = mount["accessor"].as_str().ok_or_else(|| {
        Failure::refused(format!(
            "no login method is mounted at {path}/: enable it with conclave auth enable {path}"
        ))
    })?;
    if mount["type"] == "userpass" {
        let users = format!("auth/{path}/users/{user}");
        client.send(Request::get(&users)).await.map_err(|error| Failure::at(&users, error))?;
    }
    let existing_entity = existing_entity(&user, accessor, client).await?;
    if remove {
        let remedy = match mount["type"] == "userpass" {
            true => format!(
                "end them and demand a new device: conclave auth reset {}",
                quoted(&format!("{path}/{user}"))
            ),
            false => format!(
                "repeat this command without -remove, and end them: conclave token revoke -entity={}",
                existing_entity.as_deref().unwrap_or("ID")
            ),
        };
        let mut report = remove_factor(&user, existing_entity, client).await?;
        report.warn(format!(
            "The password and the tokens of {user} stay valid. If the phone was lost, {remedy}"
        ));
        return Ok(report);
    }
    let entity = match existing_entity {
        Some(entity) => entity,
        None if mount["type"] == "userpass" => create_entity(&user, accessor, client).await?,
        None => {
            return Err(Failure::refused(format!(
                "{user} has never logged in at {path}/: log in as that user once, then repeat this command"
            )));
        }
    };
    let method = method(client).await?;
    // Enforce the code first: a failure in a later step must not leave logins without a second factor.
    let joining = json!({ "type": "internal", "add_member_entity_ids": [entity] });
    client.send(Request::post(GROUP, joining)).await?;
    let group = client.send(Request::get(GROUP)).await?;
    let enforcement = json!({ "mfa_method_ids": [method], "identity_group_ids": [id_of(group.data())?] });
    client.send(Request::post("identity/mfa/login-enforcement/totp", enforcement)).await?;
    let subject = json!({ "method_id": method, "entity_id": entity });
    let created = client.send(Request::post(format!("{METHODS}/admin-generate"), subject)).await?;
    // Authenticator apps show this name beside the code.
    let shown_name = format!(":{}?", utf8_percent_encode(&user, NON_ALPHANUMERIC));
    let url = created.data()["url"].as_str().map(|url| url.replacen(&format!(":{entity}?"), &shown_name, 1));
    let Some(url) = url.as_deref() else {
        return Err(Failure::refused(format!(
            "{user} already has a second factor: remove it with -remove, then set up another"
        )));
    };
    let picture = qr_code(url)?;
    let shown = format!(
        "{picture}\n\n{url}\n\nLet {user} scan this QR code with an authenticator app now: it is shown only \
         once. From now \
         on logins as {user} at {path}/ require a code from the app.\n"
    );
    Ok(Report::new(shown, &json!({ "url": url, "method_id": method, "entity_id": entity })))
}

pub fn qr_code(url: &str) -> Result<String, Failure> {
    let code =
        QrCode::new(url).map_err(|error| Failure::local(format!("cannot draw the QR code: {error}")))?;
    Ok(code.render::<Dense1x2>().build())
}

/// The entity of the user, if there is one.
async fn existing_entity(user: &str, accessor: &str, client: &Client) -> Result<Option<String>, Failure> {
    let alias = json!({ "alias_name": user, "alias_mount_accessor": accessor });
    let found = client.send(Request::post("identity/lookup/entity", alias)).await?;
    Ok(found.data()["id"].as_str().map(str::to_owned))
}

/// Creates the entity of a user who has never logged in.
async fn create_entity(user: &str, accessor: &str, client: &Client) -> Result<String, Failure> {
    // The entity gets the user's name, which authenticator apps show, unless another entity has it.
    let named = client.send(Request::get(format!("identity/entity/name/{user}"))).await;
    let is_free = named.is_err_and(|error| error.status() == Some(404));
    let entity = if is_free { json!({ "name": user }) } else { json!({}) };
    let created = client.send(Request::post("identity/entity", entity)).await?;
    let id = id_of(created.data())?;
    let alias = json!({ "name": user, "canonical_id": id, "mount_accessor": accessor });
    client.send(Request::post("identity/entity-alias", alias)).await?;
    Ok(id)
}

async fn remove_factor(user: &str, entity: Option<String>, client: &Client) -> Result<Report, Failure> {
    let group = client.send(Request::get(GROUP)).await;
    if let (Some(entity), Ok(_)) = (entity, group) {
        client.send(Request::post(GROUP, json!({ "remove_member_entity_ids": [entity] }))).await?;
        let subject = json!({ "method_id": method(client).await?, "entity_id": entity });
        client.send(Request::post(format!("{METHODS}/admin-destroy"), subject)).await?;
    }
    Ok(Report::done(format!(
        "Success! {user} no longer needs a code, unless another login enforcement requires one"
    )))
}

async fn method(client: &Client) -> Result<String, Failure> {
    let ids: Vec<String> = match client.send(Request::list(METHODS)).await {
        Ok(listed) => listed.keys().into_iter().map(str::to_owned).collect(),
        Err(error) if error.status() == Some(404) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    for id in ids {
        let found = client.send(Request::get(format!("{METHODS}/{id}"))).await?;
        if found.data()["name"] == METHOD {
            return Ok(id);
        }
    }
    let body = json!({ "method_name": METHOD, "issuer": ISSUER });
    let created = client.send(Request::post(METHODS, body)).await?;
    created.data()["method_id"]
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| Failure::refused("the server's response contains no method ID"))
}

fn id_of(data: &Value) -> Result<String, Failure> {
    data["id"]
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| Failure::refused("the server's response contains no entity ID"))
}
