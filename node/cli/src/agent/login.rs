//! Logs in by itself, keeps the token alive, and gives it to sinks.

use std::path::Path;
use std::time::Duration;

use conclave_client::{Client, OfflineCache, Request, Secret};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use super::access::Access;
use super::config::{Method, Sink};
use super::sink;
use crate::command::login::{aws, factor, given::Given};
use crate::failure::{CODE_LOCAL, Failure};

/// Where Kubernetes puts a pod's own token.
const POD_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
/// Of the time that is left once a token cannot be renewed any more, when to log in again.
const LAST_PART: f64 = 0.7;

/// What a login needs again, although its file is removed after reading; and the token, for the next start of the agent.
#[derive(Default, Serialize, Deserialize)]
struct Kept {
    secret_id: Option<String>,
    jwt: Option<String>,
    token: Option<String>,
}

/// Where it is kept.
const KEPT: &[u8] = b"login";

impl Kept {
    fn read(cache: Option<&OfflineCache>) -> Self {
        let found = cache.and_then(|cache| cache.with_age_max(Duration::MAX).find(KEPT));
        found.and_then(|found| serde_json::from_slice(&found.content).ok()).unwrap_or_default()
    }

    fn write(&self, cache: Option<&OfflineCache>) {
        let content = serde_json::to_vec(self).expect("texts become JSON");
        if let Some(Err(error)) = cache.map(|cache| cache.keep(KEPT, &content)) {
            eprintln!("The login cannot be kept for the agent's next start: {error}");
        }
    }

    /// The token of before, unless it is refused.
    async fn valid_token(&mut self, client: &Client) -> Option<Secret<String>> {
        let token = Secret::new(self.token.take()?);
        match client.with_token(&token).ok()?.send(Request::get("auth/token/lookup-self")).await {
            Err(error) if !error.is_outage() => None,
            _ => Some(token),
        }
    }
}

/// Keeps `access` filled with a valid token. `client`: without a token. `cache`: the agent's own.
///
/// # Errors
/// The method is wrong; or a login fails, and the configuration asks to end then.
pub async fn keep_logged_in(
    client: Client,
    method: &Method,
    sinks: &[Sink],
    access: &watch::Sender<Access>,
    cache: Option<&OfflineCache>,
) -> Result<(), Failure> {
    let (first, longest) = method.backoff;
    let (mut pause, mut kept) = (first, Kept::read(cache));
    loop {
        let logged_in = match kept.valid_token(&client).await {
            Some(token) => Ok(token),
            None => log_in(&client, method, &mut kept).await,
        };
        let token = match logged_in {
            Ok(token) => token,
            Err(failure) => {
                access.send_replace(if failure.is_refusal() { Access::Refused } else { Access::Offline });
                wait_after(failure, method, &mut pause, longest).await?;
                continue;
            }
        };
        pause = first;
        kept.token = Some(token.expose().clone());
        kept.write(cache);
        kept.token = None;
        let own = client.with_token(&token)?;
        access.send_replace(Access::Token(token));
        match own.keep_token().await {
            Ok(left) => tokio::time::sleep(left.mul_f64(LAST_PART)).await,
            // It was revoked, or no node has responded for longer than it was valid.
            Err(error) => eprintln!("The token has ended: {}", Failure::from(error)),
        }
    }
}

/// Logs in once and gives the sinks the wrapped token, which nobody else has seen.
pub async fn deliver_wrapped(
    client: &Client,
    method: &Method,
    ttl: &str,
    sinks: &[Sink],
) -> Result<(), Failure> {
    let wrapping = client.with_wrap_ttl(ttl)?;
    let (first, longest) = method.backoff;
    let (mut pause, mut kept) = (first, Kept::default());
    let answer = loop {
        let answered =
            async { Ok::<_, Failure>(wrapping.send(request(client, method, &mut kept).await?).await?) };
        match answered.await {
            Ok(answer) => break answer,
            Err(failure) => wait_after(failure, method, &mut pause, longest).await?,
        }
    };
    let wrapped = answer.body()["wrap_info"].to_string();
    sinks.iter().try_for_each(|sink| sink::pour(sink, &wrapped))
}

/// Says that a login has failed, and waits before the next one, which waits twice as long.
///
/// # Errors
/// The failure, if no further login is to be tried.
async fn wait_after(
    failure: Failure,
    method: &Method,
    pause: &mut Duration,
    longest: Duration,
) -> Result<(), Failure> {
    if method.exit_on_error || failure.code() == CODE_LOCAL {
        return Err(failure);
    }
    eprintln!("Login failed, next attempt in {} s: {failure}", pause.as_secs().max(1));
    // Many agents do not come back in the same moment.
    tokio::time::sleep(pause.mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
    *pause = (*pause * 2).min(longest);
    Ok(())
}

async fn log_in(client: &Client, method: &Method, kept: &mut Kept) -> Result<Secret<String>, Failure> {
    if method.kind == "token_file" {
        let path = method.options.get("token_file_path").and_then(Value::as_str).map(str::to_owned);
        let token = Secret::new(read(&needed(path, "token_file_path")?)?);
        // A token that is not valid must not reach the sinks.
        client.with_token(&token)?.send(Request::get("auth/token/lookup-self")).await?;
        return Ok(token);
    }
    let answer = client.send(request(client, method, kept).await?).await?;
    factor::token_of(&answer)
}

/// The request that logs in.
async fn request(client: &Client, method: &Method, kept: &mut Kept) -> Result<Request, Failure> {
    let mut options = method.options.clone();
    let mut option = |name: &str| options.remove(name).and_then(|value| value.as_str().map(str::to_owned));
    let path = format!("{}/login", method.mount);
    let request = match method.kind.as_str() {
        "approle" => {
            let role_id = read(&needed(option("role_id_file_path"), "role_id_file_path")?)?;
            let secret_id = option("secret_id_file_path");
            let removes = is_true(option("remove_secret_id_file_after_reading"), true)?;
            let wrapping_path = option("secret_id_response_wrapping_path");
            if let Some(file) = secret_id.as_deref()
                && let Some(found) = taken(file, removes, kept.secret_id.is_some())?
            {
                let is_wrapped = wrapping_path.is_some();
                kept.secret_id =
                    Some(if is_wrapped { unwrapped(client, &found, wrapping_path).await? } else { found });
            }
            let mut body = Map::from_iter([("role_id".to_owned(), role_id.into())]);
            body.extend(kept.secret_id.clone().map(|secret_id| ("secret_id".to_owned(), secret_id.into())));
            Request::put(path, body.into())
        }
        "cert" => {
            Request::put(path, option("name").map_or_else(|| json!({}), |name| json!({ "name": name })))
        }
        "jwt" => {
            let file = needed(option("path"), "path")?;
            let removes = is_true(option("remove_jwt_after_reading"), true)?;
            kept.jwt = taken(&file, removes, kept.jwt.is_some())?.or(kept.jwt.take());
            Request::put(path, json!({ "role": needed(option("role"), "role")?, "jwt": kept.jwt }))
        }
        "kubernetes" => {
            let jwt = read(&option("token_path").unwrap_or_else(|| POD_TOKEN.to_owned()))?;
            Request::put(path, json!({ "role": needed(option("role"), "role")?, "jwt": jwt }))
        }
        "aws" => {
            if option("type").is_some_and(|kind| kind != "iam") {
                return Err(Failure::usage("auto_auth.method aws: only the type iam is supported"));
            }
            let names = [
                ("role", "role"),
                ("region", "region"),
                ("header_value", "header_value"),
                ("access_key", "aws_access_key_id"),
                ("secret_key", "aws_secret_access_key"),
                ("session_token", "aws_security_token"),
            ];
            let given = names
                .into_iter()
                .filter_map(|(ours, theirs)| Some((theirs.to_owned(), option(ours)?.into())));
            let mount = method.mount.strip_prefix("auth/").unwrap_or(&method.mount);
            aws::login_with_role(mount, Given::of(given.collect()), |name| std::env::var(name).ok()).await?
        }
        other => {
            return Err(Failure::usage(format!(
                "auto_auth.method {other:?} is not known: use approle, aws, cert, jwt, kubernetes or token_file"
            )));
        }
    };
    if let Some(unknown) = options.keys().next() {
        return Err(Failure::usage(format!(
            "auto_auth.method.config.{unknown} is not a key that {} knows",
            method.kind
        )));
    }
    Ok(request)
}

fn needed(option: Option<String>, name: &str) -> Result<String, Failure> {
    option.ok_or_else(|| Failure::usage(format!("auto_auth.method.config.{name} is missing")))
}

fn is_true(option: Option<String>, default: bool) -> Result<bool, Failure> {
    match option.as_deref() {
        None => Ok(default),
        Some("true") => Ok(true),
        Some("false") => Ok(false),
        Some(_) => Err(Failure::usage("a setting of auto_auth.method.config must be true or false")),
    }
}

/// Without the newline at its end. A file that is missing may come later.
fn read(path: &str) -> Result<String, Failure> {
    let text = std::fs::read_to_string(path)
        .map_err(|error| Failure::refused(format!("cannot read {path}: {error}")))?;
    match text.trim() {
        "" => Err(Failure::refused(format!("{path} is empty"))),
        text => Ok(text.to_owned()),
    }
}

/// As [`read`], and removes the file if that is asked for. `None`: there is none, and it was read before.
fn taken(path: &str, removes: bool, was_read: bool) -> Result<Option<String>, Failure> {
    if was_read && !Path::new(path).exists() {
        return Ok(None);
    }
    let text = read(path)?;
    if removes {
        std::fs::remove_file(path)
            .map_err(|error| Failure::local(format!("cannot remove {path} after reading it: {error}")))?;
    }
    Ok(Some(text))
}

/// The secret id in a wrapped response, which must have been made at the path that the configuration names.
async fn unwrapped(client: &Client, token: &str, made_at: Option<String>) -> Result<String, Failure> {
    let found = client.send(Request::post("sys/wrapping/lookup", json!({ "token": token }))).await?;
    let path = found.data()["creation_path"].as_str().unwrap_or_default();
    if made_at.as_deref().map(|path| path.trim_matches('/')) != Some(path.trim_matches('/')) {
        return Err(Failure::refused(
            "the wrapped secret id was not made at secret_id_response_wrapping_path: somebody may have replaced it",
        ));
    }
    let opened = client
        .with_token(&Secret::new(token.to_owned()))?
        .send(Request::post("sys/wrapping/unwrap", json!({})))
        .await?;
    opened.data()["secret_id"]
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| Failure::refused("the wrapped response has no secret id"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_removed_after_reading_is_needed_once() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret-id");
        let path = path.to_str().unwrap();
        assert!(taken(path, true, false).is_err(), "it may come later");
        std::fs::write(path, "id\n").unwrap();
        assert_eq!(taken(path, true, false).unwrap().as_deref(), Some("id"));
        assert_eq!(taken(path, true, true).unwrap(), None);
        std::fs::write(path, "new").unwrap();
        assert_eq!(taken(path, false, true).unwrap().as_deref(), Some("new"));
        assert!(Path::new(path).exists());
    }
}
