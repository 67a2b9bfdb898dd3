//! Makes the request that a function of a template stands for.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

use conclave_client::{Client, Request, is_encrypted};
use conclave_toolkit::mount::{Kind, Location, Version};
use futures::future::BoxFuture;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::cache::{self, Answer, Caller, Cause, Fault, REFRESH_MIN, Refresh};
use crate::certificate::Certificate;
use crate::template::{Found, Question, secret};

/// Folders below a mount with versions.
const FOLDERS: [&str; 6] = ["data/", "metadata/", "subkeys/", "delete/", "destroy/", "undelete/"];

/// Where a secret is.
#[derive(Default, Serialize, Deserialize)]
struct Place {
    /// The path of requests for it.
    path: String,
    /// Its name below the mount.
    key: String,
}

/// What the cache keeps for a template's question.
#[derive(Default, Serialize, Deserialize)]
pub struct Fetched {
    place: Place,
    /// The body of the cluster's answer, decrypted; or the fields of a certificate.
    told: Json,
}

impl Fetched {
    pub fn decode(body: &[u8]) -> Self {
        serde_json::from_slice(body).unwrap_or_default()
    }

    /// As templates see it.
    pub fn found(&self, question: &Question) -> Found {
        match question {
            Question::List { .. } => Found::of(&self.told["data"]["keys"]),
            Question::Certificate { .. } => Found::of(&self.told),
            Question::Read { .. } | Question::Write { .. } => secret(&self.told),
        }
    }

    /// The path that takes reports about a KV secret or a static role, and the version that was read.
    pub fn version(&self, question: &Question) -> Option<(String, u64)> {
        // A version that a template names says nothing about its use of the newest one.
        if !matches!(question, Question::Read { path } if !path.contains('?')) {
            return None;
        }
        let (Place { path, key }, data) = (&self.place, &self.told["data"]);
        let (mount, name, version) = match path.rsplit_once("static-creds/") {
            Some((mount, role)) if data["last_vault_rotation"].is_string() => (mount, role, &data["version"]),
            _ => (path.strip_suffix(&format!("data/{key}"))?, key.as_str(), &data["metadata"]["version"]),
        };
        Some((format!("{mount}consumers/{name}"), version.as_u64()?))
    }

    fn answer(&self, question: &Question, at: SystemTime, refresh: Refresh) -> Answer {
        let body = serde_json::to_vec(self).expect("JSON becomes JSON").into();
        let answer = Answer::new(&self.place.path, body, &self.told, at, refresh);
        match question {
            Question::List { .. } => Answer { paths: vec![format!("{}/", self.place.path)], ..answer },
            Question::Write { .. } => Answer { kind: cache::Kind::Made, ..answer },
            Question::Read { .. } | Question::Certificate { .. } => answer,
        }
    }
}

impl cache::Question for Question {
    fn name(&self) -> Vec<u8> {
        let name = match self {
            Self::Read { path } => json!(["template", "read", path]),
            Self::List { path } => json!(["template", "list", path]),
            Self::Write { path, fields } => json!(["template", "write", path, fields]),
            Self::Certificate { path, fields, file } => {
                json!(["template", "certificate", path, fields, file.as_deref().map(Path::to_string_lossy)])
            }
        };
        name.to_string().into()
    }

    fn path(&self) -> String {
        let (Self::Read { path }
        | Self::List { path }
        | Self::Write { path, .. }
        | Self::Certificate { path, .. }) = self;
        let path =
            if matches!(self, Self::Read { .. }) { path.split('?').next().unwrap_or_default() } else { path };
        // Joining the name of a listed folder, which ends with a slash, doubles that.
        path.split('/').filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
    }

    fn ask<'a>(
        &'a self,
        caller: &'a Caller,
        before: Option<&'a Answer>,
        refresh: Refresh,
    ) -> BoxFuture<'a, Result<Answer, Fault>> {
        Box::pin(async move {
            let client = &caller.client;
            if let Self::Certificate { fields, file, .. } = self {
                return certificate(client, self, fields, file.as_deref(), refresh).await;
            }
            let place = match before {
                Some(before) => Fetched::decode(&before.body).place,
                None => find(client, self).await?,
            };
            let at = SystemTime::now();
            let told = read(client, self, &place).await?;
            Ok(Fetched { place, told }.answer(self, at, refresh))
        })
    }
}

/// Takes the answer out of the place where earlier releases kept it. `client`: offline.
pub async fn take_earlier(client: &Client, question: &Question, refresh: Refresh) -> Option<Answer> {
    if !question.only_reads() {
        return None;
    }
    let as_asked = || Place { path: cache::Question::path(question), key: String::new() };
    let place = find(client, question).await.unwrap_or_else(|_| as_asked());
    let kept = client.send(request(question, &place)).await;
    client.forget(request(question, &place));
    let kept = kept.ok().filter(|kept| !kept.body().to_string().contains("\"conclave_encrypted\""))?;
    let at = SystemTime::now() - kept.offline_for()?;
    Some(Fetched { place, told: kept.into_body() }.answer(question, at, refresh))
}

fn request(question: &Question, place: &Place) -> Request {
    match question {
        Question::List { .. } => Request::list(&place.path),
        Question::Read { path } => {
            let query = path.split_once('?').map_or("", |(_, query)| query);
            let pairs = url::form_urlencoded::parse(query.as_bytes());
            pairs.fold(Request::get(&place.path), |request, (name, value)| request.query(name, value))
        }
        Question::Write { fields, .. } | Question::Certificate { fields, .. } => {
            Request::put(&place.path, json!(fields))
        }
    }
}

/// The body of the answer, decrypted.
async fn read(client: &Client, question: &Question, place: &Place) -> Result<Json, Fault> {
    let Place { path, key } = place;
    let answer = match client.send(request(question, place)).await {
        // A folder without secrets is not found. One below a mount that does not exist has an error message.
        Err(error)
            if matches!(question, Question::List { .. })
                && error
                    .refusal()
                    .is_some_and(|refusal| refusal.status() == 404 && refusal.errors().is_empty()) =>
        {
            return Ok(json!({ "data": { "keys": [] } }));
        }
        answer => answer.map_err(|error| Fault::at(path, error))?,
    };
    if !answer.body()["auth"].is_null() {
        return Ok(answer.into_body());
    }
    if answer.data().is_null() {
        let fault = Fault::new(Cause::Refused, format!("no secret exists at {path}"));
        return Err(Fault { paths: vec![path.clone()], ..fault });
    }
    let at = if answer.data()["metadata"].is_object() { "/data/data" } else { "/data" };
    let mut told = answer.into_body();
    if let Some(Json::Object(data)) = told.pointer_mut(at)
        && is_encrypted(data)
    {
        let opened = client.decrypt_data(key, data).await;
        let fault =
            |error| Fault { paths: vec![path.clone()], ..Fault::at("the transit key of this secret", error) };
        *data = opened.map_err(fault)?;
    }
    Ok(told)
}

/// The certificate in `file` while that is good, else a new one.
async fn certificate(
    client: &Client,
    question: &Question,
    fields: &BTreeMap<String, String>,
    file: Option<&Path>,
    refresh: Refresh,
) -> Result<Answer, Fault> {
    let place = Place { path: cache::Question::path(question), key: String::new() };
    let good_for = |certificate: &Certificate| certificate.good_for(refresh.threshold, Timestamp::now());
    let kept = file.and_then(|file| Certificate::kept(file, fields.get("common_name").map(String::as_str)));
    let certificate = match kept.filter(|kept| good_for(kept) >= Some(REFRESH_MIN)) {
        Some(kept) => kept,
        None => {
            let path = &place.path;
            let answer =
                client.send(request(question, &place)).await.map_err(|error| Fault::at(path, error))?;
            Certificate::issued(answer.data()).ok_or_else(|| {
                Fault::new(Cause::Other, format!("{path} has not answered with a certificate in PEM"))
            })?
        }
    };
    let (now, left) = (SystemTime::now(), certificate.left(Timestamp::now()));
    Ok(Answer {
        kind: cache::Kind::Certificate,
        // Certificates are backdated, so a short-lived one may be past the threshold when it is issued.
        lasts: good_for(&certificate).unwrap_or(left / 2),
        // One that has expired when it is issued tells of a wrong clock.
        expires_at: (!left.is_zero()).then(|| now + left),
        ..Fetched { place, told: certificate.fields() }.answer(question, now, refresh)
    })
}

/// Where a secret is that a template names. The folder that a mount with versions has before it may have been left out.
async fn find(client: &Client, question: &Question) -> Result<Place, Fault> {
    let path = cache::Question::path(question);
    let location = match Location::find(client, None, &path).await.map_err(Fault::from) {
        Ok(location) => location,
        Err(fault) if matches!(fault.cause, Cause::Outage | Cause::InvalidToken) => return Err(fault),
        Err(_) => return Ok(Place { path, key: String::new() }),
    };
    let key = location.key();
    let named =
        FOLDERS.iter().find_map(|folder| format!("{key}/").starts_with(folder).then_some(folder.len()));
    Ok(match named.filter(|_| location.version() == Version::Two) {
        Some(folder) => Place { path, key: key.get(folder..).unwrap_or_default().to_owned() },
        None if location.version() == Version::Two => {
            let kind = if matches!(question, Question::List { .. }) { Kind::Metadata } else { Kind::Data };
            Place { path: location.path(kind), key: key.to_owned() }
        }
        None => Place { path, key: key.to_owned() },
    })
}
