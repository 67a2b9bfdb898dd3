//! Loads that read through Google's and Azure's APIs. They use REST, because wrk cannot speak gRPC.

use anyhow::{Context as _, anyhow};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_keys::{pem, rsa};
use serde_json::json;

use crate::cluster::Cluster;
use crate::load::{KEYS, VALUE_BYTES};
use crate::say;

const WRITES_AT_ONCE: u64 = 16;
/// The mount of these secrets. Names in these APIs have no slash, so the secrets are at the top of a mount.
const MOUNT: &str = "bearer";
const POLICY: &str = "bench-bearer";

pub struct BearerReads {
    token: String,
    /// A JWT as an SDK signs it with the key of a service account.
    jwt: String,
}

impl BearerReads {
    pub async fn prepare(cluster: &Cluster) -> anyhow::Result<Self> {
        let leader = cluster.leader().await?;
        let api = cluster.api(leader);
        api.put(&format!("sys/mounts/{MOUNT}"), &json!({ "type": "kv-v2" })).await?;
        api.put("sys/config/cloud-apis", &json!({ "azure_mount": MOUNT })).await?;

        say(format_args!("{}: writing {KEYS} secrets for Google's and Azure's APIs", cluster.name));
        let body = json!({ "data": { "value": "x".repeat(VALUE_BYTES) } });
        let secret = move |number| (format!("{MOUNT}/data/{number}"), body.clone());
        cluster.put_many(leader, WRITES_AT_ONCE, KEYS.into(), secret).await?;

        let policy = format!(r#"path "{MOUNT}/data/*" {{ capabilities = ["read"] }}"#);
        api.put(&format!("sys/policies/acl/{POLICY}"), &json!({ "policy": policy })).await?;
        let made = api.put("auth/token/create", &json!({ "policies": [POLICY] })).await?.json()?;
        let token = made["auth"]["client_token"].as_str().context("no token in the answer")?.to_owned();

        let key = rsa::generate(2_048)?;
        let public_key = pem::write("PUBLIC KEY", &key.public);
        let made =
            api.put("sys/access-keys", &json!({ "policies": [POLICY], "public_key": public_key })).await?;
        let header = json!({ "alg": "RS256", "typ": "JWT", "kid": made.json()?["data"]["access_key_id"] });
        let (now_s, name) = (jiff::Timestamp::now().as_second(), "bench@conclave.invalid");
        let audience = "https://secretmanager.googleapis.com/";
        let claims = json!({ "iss": name, "sub": name, "aud": audience, "iat": now_s, "exp": now_s + 3_600 });

        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let pair = RsaKeyPair::from_pkcs8(&key.secret).map_err(|error| anyhow!("{error}"))?;
        let mut signature = vec![0; pair.public_modulus_len()];
        pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), signed.as_bytes(), &mut signature)
            .map_err(|_| anyhow!("cannot sign the JWT"))?;
        Ok(Self { token, jwt: format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)) })
    }

    pub fn google(&self, by_jwt: bool) -> (String, String) {
        let path = format!("\"/v1/projects/{MOUNT}/secrets/\" .. n .. \"/versions/latest:access\"");
        let (headers, request) = lua(if by_jwt { &self.jwt } else { &self.token }, &path);
        (headers + "wrk.headers[\"x-goog-api-client\"] = \"bench\"\n", request)
    }

    pub fn azure(&self) -> (String, String) {
        lua(&self.token, "\"/secrets/\" .. n .. \"/?api-version=7.4\"")
    }
}

/// Returns the script's preamble, and the expression for request number `n`. `path` is a Lua expression.
fn lua(bearer: &str, path: &str) -> (String, String) {
    let headers = format!(
        "wrk.headers[\"X-Vault-Token\"] = nil\nwrk.headers[\"Authorization\"] = \"Bearer {bearer}\"\n"
    );
    (headers, format!("wrk.format(\"GET\", {path})"))
}
