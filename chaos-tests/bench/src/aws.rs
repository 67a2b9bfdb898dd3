//! A client of AWS Secrets Manager's API: signed requests for wrk, and pages of `ListSecrets`.

use std::fmt::Write as _;

use anyhow::Context as _;
use conclave_proto::aws_signature::{self, Header, Key, Scope, Unsigned};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::http::Api;
use crate::load::KEYS;

pub struct AwsClient {
    id: String,
    secret: String,
    /// The node's host and port.
    host: String,
}

impl AwsClient {
    /// Creates a client with a new access key that has this policy.
    pub async fn new(cluster: &Cluster, node: usize, policy: &str) -> anyhow::Result<Self> {
        let made =
            cluster.api(node).put("sys/access-keys", &json!({ "policies": [policy] })).await?.json()?;
        let field =
            |name: &str| made["data"][name].as_str().map(str::to_owned).context("no key in the answer");
        let (_, host) = cluster.nodes[node].address.split_once("://").context("an address has a scheme")?;
        Ok(Self { id: field("access_key_id")?, secret: field("secret_access_key")?, host: host.to_owned() })
    }

    /// Returns the signed headers of a request. They are valid for five minutes.
    fn headers(&self, action: &str, body: &str) -> anyhow::Result<Vec<Header>> {
        let target = format!("secretsmanager.{action}");
        let headers = &[("content-type", "application/x-amz-json-1.1"), ("x-amz-target", target.as_str())];
        let body_sha256 = &aws_signature::hash(body.as_bytes());
        aws_signature::sign(
            &Key { id: &self.id, secret: &self.secret },
            Scope { service: "secretsmanager", region: "us-east-1", host: &self.host },
            Unsigned { method: "POST", path: "/", query: "", headers, body_sha256 },
            jiff::Timestamp::now().as_millisecond().try_into()?,
        )
        .context("the clock is wrong")
    }

    /// Returns the Lua for `GetSecretValue` of each secret, with a signature of its own: the script's
    /// preamble, and the expression for request number `n`.
    pub fn reads(&self) -> anyhow::Result<(String, String)> {
        let body = |number: &str| format!(r#"{{"SecretId":"bench/{number}"}}"#);
        // The signatures are one string, because a Lua function can have only a limited number of constants.
        let mut lines = String::new();
        for number in 0..KEYS {
            let headers = self.headers("GetSecretValue", &body(&number.to_string()))?;
            let value = |wanted: &str| {
                let found = headers.iter().find(|(name, _)| name == wanted);
                found.map(|(_, value)| value.as_str()).context("a header is missing")
            };
            writeln!(lines, "{}|{}", value("x-amz-date")?, value("authorization")?)?;
        }

        let before = format!(
            "local signed = {{}}\n\
             for date, authorization in string.gmatch([[{lines}]], \"([^|\\n]+)|([^\\n]+)\") do\n  \
               signed[#signed + 1] = {{[\"Host\"] = \"{}\", [\"Content-Type\"] = \"application/x-amz-json-1.1\", \
               [\"X-Amz-Target\"] = \"secretsmanager.GetSecretValue\", [\"X-Amz-Date\"] = date, \
               [\"Authorization\"] = authorization}}\nend\n",
            self.host
        );
        Ok((before, format!("wrk.format(\"POST\", \"/\", signed[n + 1], '{}')", body("' .. n .. '"))))
    }

    /// Pages through all secrets. Returns their number.
    pub async fn count_secrets(&self, api: &Api) -> anyhow::Result<u64> {
        let (mut count, mut asked) = (0, json!({ "MaxResults": 100 }));
        loop {
            let body = asked.to_string();
            let mut page: Value =
                api.post_to_root(&self.headers("ListSecrets", &body)?, body).await?.json()?;
            count +=
                page["SecretList"].as_array().with_context(|| format!("no list in {page}"))?.len() as u64;
            asked["NextToken"] = page["NextToken"].take();
            if asked["NextToken"].is_null() {
                return Ok(count);
            }
        }
    }
}
