//! A service's credential in the environment, with which `conclave run` logs in by itself.

use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_client::{Client, OfflineCache, Request, Secret};
use conclave_proto::text_file;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::login::token_of;
use serde_json::{Value, json};

use crate::cache::{Cause, Fault, Partition, Persistence};
use crate::disk_cache::DiskCache;
use crate::login::{Method, Proof};

/// The environment variables that hold a credential. The command inherits none of them.
pub const VARIABLES: [&str; 6] = [
    "CONCLAVE_ROLE_ID",
    "CONCLAVE_SECRET_ID",
    "CONCLAVE_SECRET_ID_FILE",
    "CONCLAVE_ROLE",
    "CONCLAVE_JWT_FILE",
    "CONCLAVE_LOGIN_PATH",
];

/// How often the file of a secret ID is read again.
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct Credential {
    kind: &'static str,
    mount: String,
    /// The fields of the login request, except for a JWT. They must not change, because the cache's key is derived from them.
    fields: Value,
    secret_file: Option<PathBuf>,
    /// The file with the JWT, which is read at each login.
    jwt_file: Option<PathBuf>,
}

impl Credential {
    /// Reads the credential from the environment. Returns `None` if none is set.
    pub fn of_process() -> Result<Option<Self>, Failure> {
        let [role_id, secret_id, secret_file, role, jwt_file, mount] = VARIABLES
            .map(|name| Some(std::env::var(name).ok()?.trim().to_owned()).filter(|text| !text.is_empty()));
        let [secret_file, jwt_file] = [secret_file, jwt_file].map(|file| file.map(PathBuf::from));
        let (kind, fields) = match (role_id, secret_id, &secret_file, role, &jwt_file) {
            (None, None, None, _, None) => return Ok(None),
            (Some(role_id), None, None, _, None) => ("approle", json!({ "role_id": role_id })),
            (Some(role_id), Some(secret_id), None, _, None) => {
                ("approle", json!({ "role_id": role_id, "secret_id": secret_id }))
            }
            (Some(role_id), None, Some(file), _, None) => {
                ("approle", json!({ "role_id": role_id, "secret_id": read(file).map_err(Failure::usage)? }))
            }
            (None, None, None, Some(role), Some(_)) => ("kubernetes", json!({ "role": role })),
            _ => {
                return Err(Failure::usage(
                    "set CONCLAVE_ROLE_ID with either CONCLAVE_SECRET_ID or CONCLAVE_SECRET_ID_FILE, or else CONCLAVE_ROLE with CONCLAVE_JWT_FILE",
                ));
            }
        };

        // `project service add` prints the path with `/login` at its end.
        let path = Method::at(kind, mount.as_deref().unwrap_or(kind)).mount;
        let mount = path.strip_suffix("/login").filter(|mount| *mount != "auth").unwrap_or(&path).to_owned();

        let credential = Self { kind, mount, fields, secret_file, jwt_file };
        credential.body().map_err(Failure::usage)?;
        Ok(Some(credential))
    }

    /// Logs in once, for a short command that does not renew its token.
    pub async fn log_in(&self, client: &Client) -> Result<Secret<String>, Failure> {
        let body = self.body().map_err(Failure::usage)?;
        token_of(&client.send(Request::post(format!("{}/login", self.mount), body).unwrapped()).await?)
    }

    pub(super) fn secret_id(&self) -> Option<Secret<String>> {
        Some(Secret::new(self.fields["secret_id"].as_str()?.to_owned()))
    }

    fn body(&self) -> Result<Value, String> {
        let mut body = self.fields.clone();
        if let Some(file) = &self.jwt_file {
            body["jwt"] = read(file)?.into();
        }
        Ok(body)
    }

    /// Resolves with the new credential when the secret ID in the file has changed.
    pub(super) async fn replaced(&self) -> Self {
        let Some(file) = &self.secret_file else { return std::future::pending().await };
        let mut next = self.clone();
        while next.fields == self.fields {
            tokio::time::sleep(FILE_CHECK_INTERVAL).await;
            if let Ok(secret_id) = read(file) {
                next.fields["secret_id"] = secret_id.into();
            }
        }
        next
    }

    /// Opens the cache for this credential. With a secret ID, the cache's key is derived from that ID. A
    /// platform's token is short-lived, so without a secret ID the key is stored in the folder.
    pub(super) fn persistence(&self, folder: &Path, addresses: &[&str]) -> Result<Persistence, Failure> {
        let identity = json!([addresses, self.mount, self.fields]).to_string();
        if self.fields["secret_id"].is_null() {
            return Ok(DiskCache::open(folder)?.of_login(&identity));
        }

        let [login, answers] = ["login", "answers"].map(|purpose| {
            OfflineCache::new(folder, Duration::MAX).for_owner(Secret::new(format!("{purpose} {identity}")))
        });
        Ok(Persistence { login: Some(Partition::Disk(login)), ..Persistence::of_answers(Some(answers)) })
    }

    pub(super) fn into_login(self) -> (Method, Proof) {
        let method = Method::at(self.kind, &self.mount);
        let proof: Proof = Box::new(move || {
            let body = self.body().map_err(|reason| Fault::new(Cause::Other, reason));
            Box::pin(std::future::ready(body))
        });
        (method, proof)
    }
}

fn read(file: &Path) -> Result<String, String> {
    let text =
        text_file::read_with_line_feeds(file).map_err(|reason| format!("{}: {reason}", file.display()))?;
    match text.trim() {
        "" => Err(format!("{} is empty", file.display())),
        line => Ok(line.to_owned()),
    }
}
