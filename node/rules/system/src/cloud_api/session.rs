//! STS's temporary credentials. A session has no record of its own: the session token carries the secret key and
//! the token of the login in encrypted form.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::crypto::Carried;
use conclave_kernel::{Barrier, Error, Query, base62};
use rand::CryptoRng;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::access_key::{SECRET_CHARACTERS, new_id};

/// The prefix of AWS's temporary key IDs.
const ID_PREFIX: &str = "ASIA";
/// The durations that a session may have, in seconds. AWS has the same limits.
const DURATIONS_S: RangeInclusive<u64> = 900..=43_200;
const DURATION_S_DEFAULT: u64 = 3_600;
const ROLE_PATH_BYTES_MAX: usize = 512;
const PARAMETERS: [&str; 6] =
    ["Action", "Version", "RoleArn", "RoleSessionName", "WebIdentityToken", "DurationSeconds"];

#[derive(Serialize, Deserialize)]
pub struct Session {
    pub id: String,
    pub secret: Zeroizing<String>,
    pub token: Zeroizing<String>,
    /// Unix milliseconds of the cluster's time.
    pub expires_at_ms: u64,
    /// The last part of the role's ARN, and the name that the caller gave the session.
    pub role: String,
    pub name: String,
}

impl Session {
    pub fn new(token: &str, expires_at_ms: u64, role: &str, name: &str, rng: &mut dyn CryptoRng) -> Self {
        Self {
            id: new_id(ID_PREFIX, rng),
            secret: base62::random(SECRET_CHARACTERS, rng).into(),
            token: token.to_owned().into(),
            expires_at_ms,
            role: role.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Returns the session token. It is of no use without the secret key, which it does not reveal.
    pub fn seal(&self, barrier: &Barrier, rng: &mut dyn CryptoRng) -> String {
        let payload = Zeroizing::new(serde_json::to_vec(self).expect("text and numbers always become JSON"));
        BASE64.encode(barrier.seal_carried(Carried::AwsSession, &payload, rng))
    }

    /// Opens a session token. Returns `None` unless this cluster has issued it for the key `id`.
    pub fn open(barrier: &Barrier, id: &str, session_token: &[u8]) -> Option<Self> {
        Self::open_any(barrier, session_token).filter(|session| session.id == id)
    }

    /// Opens a session token without checking the ID of its key. This is for a token that has leaked without that ID.
    pub fn open_any(barrier: &Barrier, session_token: &[u8]) -> Option<Self> {
        let payload = barrier.open_carried(Carried::AwsSession, &BASE64.decode(session_token).ok()?)?;
        serde_json::from_slice(&payload).ok()
    }
}

/// The parameters of `AssumeRoleWithWebIdentity`.
pub struct WebIdentity<'a> {
    /// `auth/MOUNT/login`.
    pub login_path: String,
    pub role: &'a str,
    pub session_name: &'a str,
    pub jwt: &'a str,
    pub duration_s: u64,
}

impl<'a> WebIdentity<'a> {
    /// Parses the request's form. The role's ARN is `arn:aws:iam::ACCOUNT:role/ROLE`, or `…:role/MOUNT/ROLE`.
    pub fn parse(form: &'a Query, settings: &CloudApis) -> Result<Self, Error> {
        // Ignoring a session policy would give the session more rights than were asked for.
        let is_known = |name: &str| {
            PARAMETERS.contains(&name) && form.names().filter(|other| *other == name).count() == 1
        };
        if !form.names().all(is_known) {
            let known = PARAMETERS.join(", ");
            return Err(Error::invalid(format!("Only these parameters are supported, each once: {known}.")));
        }

        let prefix = format!("arn:aws:iam::{}:role/", settings.aws_account_id);
        let named = form.first("RoleArn").and_then(|arn| arn.strip_prefix(&prefix));
        let named = named.filter(|named| named.len() <= ROLE_PATH_BYTES_MAX && named.split('/').all(is_name));
        let named = named
            .ok_or_else(|| Error::invalid(format!("RoleArn must be {prefix}ROLE or {prefix}MOUNT/ROLE.")))?;
        let (mount, role) = match named.rsplit_once('/') {
            Some(both) => both,
            None => (settings.aws_web_identity_mount.trim_end_matches('/'), named),
        };

        let session_name =
            form.first("RoleSessionName").filter(|name| (2..=64).contains(&name.len()) && is_name(name));
        let session_name = session_name.ok_or_else(|| {
            Error::invalid("RoleSessionName must have 2 to 64 letters, digits and characters of _+=,.@-")
        })?;

        // Clients read the token from a file, and send its last line feed along.
        let jwt = form.first("WebIdentityToken").map(str::trim).filter(|jwt| !jwt.is_empty());
        let jwt = jwt.ok_or_else(|| Error::invalid("WebIdentityToken is missing."))?;

        let duration_s =
            form.first("DurationSeconds").map_or(Some(DURATION_S_DEFAULT), |text| text.parse().ok());
        let duration_s = duration_s.filter(|seconds| DURATIONS_S.contains(seconds)).ok_or_else(|| {
            Error::invalid(format!(
                "DurationSeconds must be from {} to {}.",
                DURATIONS_S.start(),
                DURATIONS_S.end()
            ))
        })?;
        Ok(Self { login_path: format!("auth/{mount}/login"), role, session_name, jwt, duration_s })
    }
}

/// Whether a name follows IAM's rule. `.` and `..` are refused too, because they would change a path.
fn is_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..")
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte))
}
