//! Makes the request that a function of a template stands for.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use conclave_client::{Client, Request};
use jiff::Timestamp;
use serde_json::{Value as Json, json};

use super::certificate::Certificate;
use super::lifetime::{Lease, REFRESH_MIN, Refresh};
use super::template::{Found, Question, secret};
use crate::command::kv;
use crate::command::mount::{Kind, Location, Version};
use crate::failure::Failure;

/// Folders below a mount with versions.
const FOLDERS: [&str; 6] = ["data/", "metadata/", "subkeys/", "delete/", "destroy/", "undelete/"];

/// Where a secret is.
#[derive(Clone)]
pub struct Place {
    /// The path of requests for it.
    pub path: String,
    /// Its name below the mount.
    key: String,
}

#[derive(Default)]
pub struct Answered {
    pub place: Option<Place>,
    pub value: Found,
    /// How long it is used before it is renewed or read again.
    pub lasts: Duration,
    /// It was kept from before.
    pub is_old: bool,
    /// The version of a rotated secret, and who is told that it is in use.
    pub version: Option<(String, u64)>,
    pub lease: Option<Lease>,
}

/// `place`: where the secret was the last time.
pub async fn ask(
    client: &Client,
    question: &Question,
    place: Option<Place>,
    refresh: Refresh,
) -> Result<Answered, Failure> {
    let locate = async |path: &str, kind| match place {
        Some(place) => place,
        None => find(client, path, kind).await,
    };
    match question {
        Question::List { path } => list(client, locate(path, Kind::Metadata).await, refresh).await,
        Question::Read { path } => {
            let (path, query) = path.split_once('?').unwrap_or((path, ""));
            let place = locate(path, Kind::Data).await;
            let pairs = url::form_urlencoded::parse(query.as_bytes());
            let request =
                pairs.fold(Request::get(&place.path), |request, (name, value)| request.query(name, value));
            let answered = read(client, request, place, refresh).await?;
            // A version that a template names says nothing about its use of the newest one.
            Ok(Answered { version: answered.version.filter(|_| query.is_empty()), ..answered })
        }
        Question::Write { path, fields } => {
            let place = locate(path, Kind::Data).await;
            read(client, Request::put(&place.path, json!(fields)), place, refresh).await
        }
        Question::Certificate { path, fields, file } => {
            certificate(client, path.trim_matches('/'), fields, file.as_deref(), refresh).await
        }
    }
}

async fn list(client: &Client, place: Place, refresh: Refresh) -> Result<Answered, Failure> {
    let answer = client.send(Request::list(&place.path)).await;
    let answer = answer.map_err(|error| Failure::at(&place.path, error))?;
    Ok(Answered {
        place: Some(Place { path: format!("{}/", place.path.trim_end_matches('/')), ..place }),
        value: Found::of(&answer.data()["keys"]),
        lasts: refresh.interval,
        is_old: answer.offline_for().is_some(),
        ..Answered::default()
    })
}

async fn read(
    client: &Client,
    request: Request,
    place: Place,
    refresh: Refresh,
) -> Result<Answered, Failure> {
    let Place { path, key } = &place;
    let mut answer = client.send(request).await.map_err(|error| Failure::at(path, error))?;
    if answer.body()["auth"].is_null() {
        if answer.data().is_null() {
            return Err(Failure::refused(format!("no secret exists at {path}")));
        }
        let at = if answer.data()["metadata"].is_object() { "/data/data" } else { "/data" };
        kv::decrypt(client, key, &mut answer, at).await?;
    }
    let body = answer.body();
    Ok(Answered {
        value: secret(body),
        lasts: refresh.after(body, Timestamp::now()),
        lease: Lease::of(body),
        is_old: answer.offline_for().is_some(),
        version: version(&place, &body["data"]),
        place: Some(place),
    })
}

/// The path that takes reports about a KV secret or a static role, and the version in this data.
fn version(Place { path, key }: &Place, data: &Json) -> Option<(String, u64)> {
    let (mount, name, version) = match path.rsplit_once("static-creds/") {
        Some((mount, role)) if data["last_vault_rotation"].is_string() => (mount, role, &data["version"]),
        _ => (path.strip_suffix(&format!("data/{key}"))?, key.as_str(), &data["metadata"]["version"]),
    };
    Some((format!("{mount}consumers/{name}"), version.as_u64()?))
}

/// The certificate in `file` while that is good, else a new one.
async fn certificate(
    client: &Client,
    path: &str,
    fields: &BTreeMap<String, String>,
    file: Option<&Path>,
    refresh: Refresh,
) -> Result<Answered, Failure> {
    let good_for = |certificate: &Certificate| certificate.good_for(refresh.threshold, Timestamp::now());
    let kept = file.and_then(|file| Certificate::kept(file, fields.get("common_name").map(String::as_str)));
    let certificate = match kept.filter(|kept| good_for(kept) >= Some(REFRESH_MIN)) {
        Some(kept) => kept,
        None => {
            let answer = client.send(Request::put(path, json!(fields))).await;
            let issued = Certificate::issued(answer.map_err(|error| Failure::at(path, error))?.data());
            issued.ok_or_else(|| {
                Failure::refused(format!("{path} has not answered with a certificate in PEM"))
            })?
        }
    };
    // Certificates are backdated, so a short-lived one may be past the threshold when it is issued.
    let lasts = good_for(&certificate).unwrap_or_else(|| certificate.left(Timestamp::now()) / 2);
    Ok(Answered {
        value: Found::of(&certificate.fields()),
        lasts: lasts.max(REFRESH_MIN),
        ..Answered::default()
    })
}

/// Where a secret is that a template names. The folder that a mount with versions has before it may have been left out.
async fn find(client: &Client, path: &str, kind: Kind) -> Place {
    let path = path.trim_matches('/').to_owned();
    let Ok(location) = Location::find(client, None, &path).await else {
        return Place { path, key: String::new() };
    };
    let key = location.key();
    let named =
        FOLDERS.iter().find_map(|folder| format!("{key}/").starts_with(folder).then_some(folder.len()));
    match named.filter(|_| location.version() == Version::Two) {
        Some(folder) => Place { path, key: key.get(folder..).unwrap_or_default().to_owned() },
        None if location.version() == Version::Two => {
            Place { path: location.path(kind), key: key.to_owned() }
        }
        None => Place { path, key: key.to_owned() },
    }
}
